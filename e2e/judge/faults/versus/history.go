package versus

import (
	"fmt"
	"log"
	"sync"
	"time"
)

// instant is the time since the start of a run. Zero means never.
type instant = time.Duration

// history is everything that the clients of one cluster have seen.
type history struct {
	// The load runs from before faultsBegan until after faultsEnded.
	faultsBegan, faultsEnded, loadEnded instant
	filesDeleted                        instant

	// writes are the acknowledged puts, in the order of their acknowledgement. Each has a key of its own.
	writes   []write
	reads    []read
	watches  []*watchLog
	leases   map[int64]*leaseLog
	holdings []lockHolding
	backups  []backup
	// stores are the keys of each member that served at the end.
	stores []memberStore

	calls int
	// errors counts the failed calls by operation and error text.
	errors                                        map[string]int
	failedBackups, lostSessions, cancelledWatches int
	// violations are those that need no check of the history.
	violations []violation
	// notes are the steps of faults that could not be taken.
	notes []string
}

// keyVersion is a key as of one revision.
type keyVersion struct {
	key, value string
	revision   int64
}

type write struct {
	keyVersion
	sent, acknowledged instant
}

// read is a linearizable read of a key whose put had been acknowledged before.
type read struct {
	// got has no revision if the key was missing.
	want, got keyVersion
	at        instant
}

// watchLog is the events of one watcher of all keys. It resumes after the last of them whenever its watch ends.
type watchLog struct {
	startRevision int64
	events        []event
}

type event struct {
	keyVersion
	deleted  bool
	received instant
}

// leaseLog is the life of a lease that has one key, leaseKey, and that nobody revokes.
type leaseLog struct {
	// promised is the end of the latest TTL that the cluster has confirmed, counted from when the request was sent.
	promised instant
	// lastUsed is the time of the last request or response, after which the lease should last for ttl.
	lastUsed instant
	ttl      time.Duration
	// hasKey is whether the put of its key was acknowledged.
	hasKey bool
	// isSession marks the lease of a lock's session, which may still be renewed when the run ends.
	isSession bool
}

// lockHolding is the time from when Lock returned until the holder began to unlock, or saw its session end.
type lockHolding struct {
	lease              int64
	acquired, released instant
}

type backup struct {
	requested, received instant
	// revision is the newest in the file.
	revision int64
}

type memberStore struct {
	member string
	keys   map[string]keyVersion
}

// recorder guards a history that concurrent clients add to.
type recorder struct {
	began   time.Time
	mu      sync.Mutex
	history history
}

func newRecorder() *recorder {
	return &recorder{began: time.Now(), history: history{leases: map[int64]*leaseLog{}, errors: map[string]int{}}}
}

func (r *recorder) now() instant { return time.Since(r.began) }

// record gives a function sole access to the history.
func (r *recorder) record(access func(*history)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	access(&r.history)
}

// call counts a call, and reports whether it succeeded.
func (r *recorder) call(operation string, err error) bool {
	r.record(func(h *history) {
		h.calls++
		if err != nil {
			log.Printf("%s: %v", operation, err)
			h.errors[fmt.Sprintf("%s: %v", operation, err)]++
		}
	})
	return err == nil
}

func (r *recorder) violate(kind count, format string, args ...any) {
	r.record(func(h *history) { h.violations = append(h.violations, violationf(kind, format, args...)) })
}

func (r *recorder) note(format string, args ...any) {
	r.record(func(h *history) { h.notes = append(h.notes, fmt.Sprintf(format, args...)) })
}

// lease returns the log of a lease, which it creates if need be.
func (h *history) lease(id int64) *leaseLog {
	if h.leases[id] == nil {
		h.leases[id] = &leaseLog{}
	}
	return h.leases[id]
}

// confirm records that a grant or a renewal has been confirmed with a TTL.
func (l *leaseLog) confirm(sent, received instant, ttl time.Duration) {
	l.promised, l.lastUsed, l.ttl = max(l.promised, sent+ttl), received, ttl
}

// request records a renewal that the cluster may apply without confirming it.
func (l *leaseLog) request(sent instant) { l.lastUsed = sent }

// revision returns the revision up to which the watcher has all events.
func (w *watchLog) revision() int64 {
	if len(w.events) == 0 {
		return w.startRevision - 1
	}
	return w.events[len(w.events)-1].revision
}

// deletions returns when any watcher first saw each key deleted.
func (h *history) deletions() map[string]instant {
	first := map[string]instant{}
	for _, w := range h.watches {
		for _, e := range w.events {
			if earlier, seen := first[e.key]; e.deleted && (!seen || e.received < earlier) {
				first[e.key] = e.received
			}
		}
	}
	return first
}
