package check

import (
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"testing"
	"time"

	"github.com/gogo/protobuf/proto"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/robustness/history"
	"rusd/e2e/robustness/objects"
)

const (
	prefix     = "/r0001/"
	client     = history.AllEndpoints
	lease      = 7
	tick       = 100 * time.Millisecond
	soundCalls = 300
)

// record plays a correct store under overlapping calls, one in each tick. Some fail, and half of those take effect. A
// lease with a key, a lock and a backup go with them.
func record(seed int64) *history.History {
	random, end := rand.New(rand.NewSource(seed)), soundCalls*tick
	h := &history.History{Prefix: prefix, FaultsEnded: end, LoadEnded: end, LogEnd: 1, Calls: map[string]map[string]int{client: {"": soundCalls}}}
	keys, watch := map[string]history.Version{}, &history.Watch{Client: client, After: 1}
	commit := func(key, value string, at history.Instant) {
		h.LogEnd++
		h.Log, watch.Received = append(h.Log, history.Event{Key: key, Value: value, Revision: h.LogEnd, Deleted: value == ""}), append(watch.Received, at)
		if keys[key] = (history.Version{Value: value, ModRevision: h.LogEnd}); value == "" {
			delete(keys, key)
		}
	}
	commit(history.LeaseKey(prefix, lease), "v", 1)
	commit(fmt.Sprintf("%s/%x", history.LockName(prefix), lease), "v", 1)
	for at := tick; at < end; at += tick {
		op := history.Op{
			Client: client, Key: fmt.Sprint(history.OpPrefix(prefix), random.Intn(3)), Sent: at - tick, Returned: at + tick*time.Duration(random.Intn(3)),
			Kind: []history.OpKind{history.Put, history.Put, history.CompareAndSwap, history.Delete, history.Get, history.SerializableGet}[random.Intn(6)],
		}
		current, fails := keys[op.Key], random.Intn(12) == 0
		switch op.Kind {
		case history.Put:
			op.Value, op.Changed = at.String(), true
		case history.CompareAndSwap:
			op.Value, op.Expected = at.String(), current.ModRevision+random.Int63n(2)
			op.Changed = op.Expected == current.ModRevision
		case history.Delete:
			op.Changed = current.ModRevision != 0
		}
		if !op.Changed {
			op.Found = current
		} else if !fails || random.Intn(2) == 0 {
			commit(op.Key, op.Value, at)
		}
		if op.Revision = h.LogEnd; fails {
			op.Revision, op.Changed, op.Found = 0, false, history.Version{}
		}
		h.Ops = append(h.Ops, op)
	}
	last := history.Op{Client: client, Kind: history.Put, Key: history.OpPrefix(prefix) + "once", Value: "v", Sent: end, Returned: end, Changed: true}
	commit(last.Key, last.Value, end)
	last.Revision = h.LogEnd
	commit(history.LeaseKey(prefix, lease), "", end)
	watch.Events, watch.Through = slices.Clone(h.Log), h.LogEnd
	h.Ops, h.Watches = append(h.Ops, last), []*history.Watch{watch}
	h.Stores = []history.Store{{Revision: h.LogEnd, AsOf: end, Keys: keys}, {Revision: h.LogEnd, AsOf: end, Keys: maps.Clone(keys)}}
	h.Leases = map[int64]*history.Lease{lease: {Promised: end, LastUsed: end - time.Second, TTL: time.Second, HasKey: true, Abandoned: true}}
	h.Locks = []history.LockAttempt{{Client: client, Lease: lease, Acquired: tick, Released: 2 * tick}, {Lease: lease, Acquired: 2 * tick, Released: 3 * tick}}
	h.Backups = []history.Backup{{Requested: end / 2, Received: end / 2, Revision: h.LogEnd}}
	return h
}

var rules = Rules{ElectionTimeout: 2 * time.Second}

// find returns an acknowledged call from the second half of a history.
func find(h *history.History, kind history.OpKind, changed bool) *history.Op {
	ops := h.Ops[soundCalls/2:]
	return &ops[slices.IndexFunc(ops, func(op history.Op) bool { return op.Kind == kind && op.Revision != 0 && op.Changed == changed })]
}

func loseLastWrite(h *history.History) {
	for _, store := range h.Stores {
		delete(store.Keys, h.Ops[len(h.Ops)-1].Key)
	}
}

func readFromThePast(kind history.OpKind) func(*history.History) {
	return func(h *history.History) {
		op := find(h, kind, false)
		op.Revision -= 20
		op.Found = versionsOf(h.Log).at(op.Key, op.Revision)
	}
}

func TestEachCheckerFindsItsDamage(t *testing.T) {
	type H = history.History
	for want, damages := range map[history.Property]map[string]func(h *H){
		"": {
			"nothing":                        func(*H) {},
			"no member replayed the log":     func(h *H) { h.Log, h.LogEnd = nil, 1 },
			"stale serializable read":        readFromThePast(history.SerializableGet),
			"write from before the deletion": func(h *H) { loseLastWrite(h); h.OnlyCopyDeleted = h.LoadEnded - time.Second },
			"lock held past its TTL":         func(h *H) { h.Locks[0].Lease, h.Locks[0].Released = lease+1, 3*tick },
			"stale backup without a quorum": func(h *H) {
				h.FaultsEnded, h.Backups[0] = time.Hour, history.Backup{Requested: time.Minute, Received: time.Minute}
			},
		},
		history.LostWrite: {
			"missing in the stores":    loseLastWrite,
			"missing after a restore":  func(h *H) { loseLastWrite(h); h.Restored, h.Ops = h.Ops, nil },
			"written to deleted files": func(h *H) { loseLastWrite(h); h.OnlyCopyDeleted = tick },
			"deleted key is back": func(h *H) {
				h.Stores[0].Keys[find(h, history.Delete, true).Key] = history.Version{Value: "old", ModRevision: 2}
			},
			"missing in the log":  func(h *H) { h.Log[find(h, history.Put, true).Revision-2].Key = "other" },
			"at another revision": func(h *H) { find(h, history.Put, true).Revision++ },
		},
		history.NotLinearizable: {
			"stale read":                  readFromThePast(history.Get),
			"value that nobody wrote":     func(h *H) { find(h, history.SerializableGet, false).Found.Value = "x" },
			"effect of a call never sent": func(h *H) { find(h, history.Put, true).NeverSent = true },
			"swap that should fail":       func(h *H) { find(h, history.CompareAndSwap, true).Expected++ },
			"swap that should succeed":    func(h *H) { find(h, history.CompareAndSwap, false).Expected-- },
			"effect before the call":      func(h *H) { op := find(h, history.Put, true); op.Sent, op.Returned = time.Hour, time.Hour },
			"deletion by nobody":          func(h *H) { h.Log[len(h.Log)-1].Key = history.OpPrefix(prefix) + "once" },
			"lease that is never missing": func(h *H) {
				leases, _ := objects.Families(1)
				for random := rand.New(rand.NewSource(1)); len(h.Objects) < soundCalls; {
					ops, _ := leases.ChangeAndRead(random, history.Now, func(proto.Message) (proto.Message, error) { return nil, rpctypes.ErrGRPCLeaseExist })
					h.Objects = append(h.Objects, ops...)
				}
			},
		},
		history.WrongEvent: {
			"missed":            func(h *H) { h.Watches[0].Events[9] = h.Watches[0].Events[10] },
			"repeated":          func(h *H) { h.Watches[0].Events = slices.Insert(h.Watches[0].Events, 9, h.Log[9]) },
			"reordered":         func(h *H) { slices.Reverse(h.Watches[0].Events[8:10]) },
			"changed":           func(h *H) { h.Watches[0].Events[9].Value += "x" },
			"falsely compacted": func(h *H) { h.Watches[0].CompactedAt = 5 },
			"put applied twice": func(h *H) {
				again := h.Log[len(h.Log)-2]
				again.Revision = h.LogEnd + 1
				h.Log = append(h.Log, again)
			},
		},
		history.LockHeldTwice: {"overlap": func(h *H) { h.Locks[0].Released++ }},
		history.EarlyExpiry:   {"within its TTL": func(h *H) { h.Leases[lease].Promised++ }},
		history.StaleBackup:   {"while the cluster commits": func(h *H) { h.Backups[0].Revision = 2 }},
		history.WrongData: {
			"members differ": func(h *H) { h.Stores[1].Keys["other"] = history.Version{} },
			"corrupt backup": func(h *H) { h.Backups[0].Corruption = errors.New("digest") },
		},
	} {
		for name, damage := range damages {
			for seed := range int64(10) {
				h := record(seed)
				damage(h)
				found, counts := History(h, rules)
				if want == "" && len(found) > 0 || counts[AnyClient][shortened] > 0 ||
					want != "" && !slices.ContainsFunc(found, func(v history.Violation) bool { return v.Property == want }) {
					t.Fatalf("%s, seed %d: want %q, got %v", name, seed, want, found)
				}
			}
		}
	}
}

func TestEachMetricGrowsWithItsDamage(t *testing.T) {
	type H = history.History
	damages := map[Metric]func(h *H){
		FailedCalls:      func(h *H) { h.Calls[client]["Put: timeout"]++ },
		WriteGap:         func(h *H) { h.LoadEnded += time.Minute },
		WatchSilence:     func(h *H) { h.Watches[0].Received[find(h, history.Put, true).Revision-2] += time.Minute },
		CancelledWatches: func(h *H) { h.Watches[0].Cancellations++ },
		LostSessions:     func(h *H) { h.Leases[lease].LostBy = client },
		OrphanedLockKeys: func(h *H) { h.Locks[0].Failed = tick },
		LateLeases:       func(h *H) { h.Leases[lease].LastUsed = 0 },
		StaleBackups:     func(h *H) { h.Backups[0].Revision = 2 },
		FailedBackups:    func(h *H) { h.Backups[0].Failed = true },
	}
	_, sound := History(record(1), rules)
	for _, damaged := range Availability {
		h := record(1)
		damages[damaged](h)
		_, counts := History(h, rules)
		for _, metric := range Availability {
			if grew := counts[client][metric] > sound[client][metric]; grew != (metric == damaged) {
				t.Errorf("with more of %q, %q goes from %v to %v", damaged, metric, sound[client][metric], counts[client][metric])
			}
		}
	}
}

// The round's first keys are written before a leader is chosen and the watchers are created.
func TestAWatchIsSilentOnlyFromTheBeginningOfTheFaults(t *testing.T) {
	const faults = 10 * time.Second
	for received, want := range map[time.Duration]float64{faults - time.Second: 0, faults + time.Second: 1} {
		h := record(1)
		first := h.Ops[slices.IndexFunc(h.Ops, func(op history.Op) bool { return op.Changed })]
		h.FaultsBegan, h.Watches[0].Received[first.Revision-2] = faults, received
		if _, counts := History(h, rules); counts[client][WatchSilence] != want {
			t.Errorf("an early write received at %v: silent for %v s, want %v", received, counts[client][WatchSilence], want)
		}
	}
}

func TestALockThatFailsAfterItsLeaseHasEndedLeavesNoKey(t *testing.T) {
	for sinceLeaseEnd, want := range map[time.Duration]float64{-tick: 1, tick: 0} {
		h := record(1)
		h.Locks[0].Failed = h.Deletions()[history.LeaseKey(prefix, lease)] + sinceLeaseEnd
		if _, counts := History(h, rules); counts[client][OrphanedLockKeys] != want {
			t.Errorf("failed %v after the lease's end: %v keys left, want %v", sinceLeaseEnd, counts[client][OrphanedLockKeys], want)
		}
	}
}

// A member without a quorum gives its snapshot, and a leader's restart can take less than a long election timeout.
func TestWritesAroundAnOutageProveNoQuorumWithinIt(t *testing.T) {
	const backup = time.Minute
	for distance, want := range map[time.Duration]bool{500 * time.Millisecond: true, 2 * time.Second: false} {
		c := &checker{History: &history.History{}, Rules: Rules{ElectionTimeout: 3 * time.Second}}
		for _, at := range []history.Instant{backup - distance, backup + distance} {
			c.Ops = append(c.Ops, history.Op{Sent: at, Returned: at, Changed: true})
		}
		if c.hadQuorum(backup, backup) != want {
			t.Errorf("with writes %v before and after, hadQuorum is not %t", distance, want)
		}
	}
}
