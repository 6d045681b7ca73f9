package versus

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

const (
	soundWrites = 20
	soundLease  = 7
	soundTTL    = 3 * time.Second
)

func seconds(s float64) instant { return instant(s * float64(time.Second)) }

// soundHistory has a put in each second, as the revision of that number, which a watcher and two members have. A lease
// that was renewed at 17 s ends in the revision after the last put.
func soundHistory() *history {
	h := &history{faultsBegan: seconds(1), faultsEnded: seconds(18), loadEnded: seconds(21), leases: map[int64]*leaseLog{}}
	watcher, keys := &watchLog{startRevision: 1}, map[string]keyVersion{}
	for i := 1; i <= soundWrites; i++ {
		put, at := keyVersion{fmt.Sprint("k", i), "v", int64(i)}, seconds(float64(i))
		h.writes = append(h.writes, write{put, at - seconds(0.1), at})
		h.reads = append(h.reads, read{put, put, at})
		watcher.events, keys[put.key] = append(watcher.events, event{put, false, at}), put
	}
	h.lease(soundLease).confirm(seconds(17), seconds(17.1), soundTTL)
	h.lease(soundLease).hasKey = true
	watcher.events = append(watcher.events,
		event{keyVersion{leaseKey(soundLease), "", soundWrites + 1}, true, seconds(20.5)},
		event{keyVersion{lockName, "", soundWrites + 1}, true, seconds(20.5)})
	h.watches, h.stores = []*watchLog{watcher}, []memberStore{{"m1", keys}, {"m2", maps.Clone(keys)}}
	h.holdings = []lockHolding{{soundLease, seconds(2), seconds(3)}, {soundLease, seconds(3), seconds(4)}}
	h.backups = []backup{{seconds(10.2), seconds(10.3), 9}}
	return h
}

func TestEvaluateCountsExactlyThePlantedFault(t *testing.T) {
	staleBackup := func(h *history) { h.backups[0].revision = 2 }
	loseWrite := func(key string) func(*history) {
		return func(h *history) {
			for _, store := range h.stores {
				delete(store.keys, key)
			}
		}
	}
	for _, test := range []struct {
		name, schedule string
		plant          func(h *history)
		want           counts
	}{
		{"nothing", "", func(*history) {}, counts{}},
		{"lost write", "", loseWrite("k3"), counts{lostWrites: 1}},
		{"write lost at one member", "", func(h *history) { delete(h.stores[1].keys, "k3") }, counts{lostWrites: 1, wrongData: 1}},
		{"write from before a deletion", "members=1; delete-wal", func(h *history) {
			h.filesDeleted = seconds(2)
			loseWrite("k6")(h)
		}, counts{}},
		{"writes into deleted files", "members=1; delete-wal", func(h *history) {
			h.filesDeleted, h.stores = seconds(12), nil
		}, counts{lostWrites: 3}},
		{"stale read", "", func(h *history) { h.reads[4].got = keyVersion{} }, counts{staleReads: 1}},
		{"missed event", "", func(h *history) {
			h.watches[0].events = slices.Delete(h.watches[0].events, 18, 19)
		}, counts{wrongEvents: 1, longestSilence: 2}},
		{"repeated event", "", func(h *history) {
			h.watches[0].events = slices.Insert(h.watches[0].events, 5, h.watches[0].events[5])
		}, counts{wrongEvents: 1}},
		{"reordered events", "", func(h *history) {
			events := h.watches[0].events
			events[5], events[6] = events[6], events[5]
		}, counts{wrongEvents: 3}},
		{"wrong event", "", func(h *history) { h.watches[0].events[5].value = "w" }, counts{wrongEvents: 1}},
		{"slow watcher", "", func(h *history) { h.watches[0].events[5].received += seconds(4) }, counts{longestSilence: 4}},
		{"lock held twice", "", func(h *history) { h.holdings[0].released = seconds(3.5) }, counts{locksHeldTwice: 1}},
		{"lock held past its TTL", "", func(h *history) {
			h.holdings[0] = lockHolding{soundLease + 1, seconds(2), seconds(3.5)}
			h.lease(soundLease + 1).promised = seconds(2.9)
		}, counts{}},
		{"early lease", "", func(h *history) {
			h.lease(soundLease).confirm(seconds(18), seconds(18.1), soundTTL)
		}, counts{earlyLeases: 1}},
		{"unconfirmed renewal", "", func(h *history) { h.lease(soundLease).request(seconds(18)) }, counts{}},
		{"late lease", "", func(h *history) { h.lease(soundLease).lastUsed = seconds(15) }, counts{lateLeases: 1}},
		{"stale backup", "full-disk", staleBackup, counts{staleBackups: 1, avoidablyStale: 1}},
		{"stale backup of an isolated member", "drop-links", staleBackup, counts{staleBackups: 1}},
		{"stale backup without a quorum", "full-disk", func(h *history) {
			staleBackup(h)
			h.writes = slices.Delete(h.writes, 10, 15)
		}, counts{staleBackups: 1, longestWriteGap: 6}},
		{"no write until the end", "", func(h *history) { h.writes = h.writes[:12] }, counts{longestWriteGap: 9}},
		{"failed calls", "", func(h *history) { h.errors = map[string]int{"put": 2, "get": 3} }, counts{failedCalls: 5}},
	} {
		h := soundHistory()
		test.plant(h)
		result, want := evaluate(mustParse(t, test.schedule), h), counts{longestWriteGap: 1}
		maps.Copy(want, test.want)
		for _, c := range slices.Concat(wrongResultCounts, availabilityCounts) {
			if result.Counts[c] != want[c] {
				t.Errorf("%s: %s: want %v, got %v (%s)", test.name, c, want[c], result.Counts[c], result.Examples[c])
			}
		}
	}
}

func TestSilenceLeavesOutOutages(t *testing.T) {
	h := soundHistory()
	h.writes = slices.Delete(h.writes, 6, 11)
	h.watches[0].events[5].received += seconds(9)
	if got := h.longestSilence(); got != 3*time.Second {
		t.Errorf("got %v", got)
	}
}

func TestRemainingLeasesAreShortOnesWithAKey(t *testing.T) {
	h := soundHistory()
	h.leases[1], h.leases[2], h.leases[3] = &leaseLog{hasKey: true}, &leaseLog{hasKey: true, isSession: true}, &leaseLog{}
	if got := h.remainingLeases(); got != 1 {
		t.Errorf("got %d", got)
	}
}
