// Package check finds the wrong results in a history, and measures its availability. It does no I/O.
package check

import (
	"slices"
	"time"

	"rusd/e2e/robustness/history"
	"rusd/e2e/robustness/objects"
)

// Rules are what the checkers need to know of a scenario.
type Rules struct {
	ElectionTimeout time.Duration
	// Isolating is set if a fault may keep a running member from learning whether the others have a quorum.
	Isolating bool
}

// checker is one pass over a history.
type checker struct {
	*history.History
	Rules
	// log has the events up to the revision logEnd.
	log    []history.Event
	logEnd int64

	violations []history.Violation
	counts     Counts
}

var checkers = []func(*checker){
	(*checker).checkKeys,
	(*checker).checkObjects,
	(*checker).checkStores,
	(*checker).checkWatches,
	(*checker).checkLeases,
	(*checker).checkLocks,
	(*checker).checkBackups,
	(*checker).measure,
}

// History runs all checkers on a round whose clients have stopped.
func History(h *history.History, rules Rules) ([]history.Violation, Counts) {
	c := &checker{History: h, Rules: rules, log: h.Log, logEnd: h.LogEnd, violations: slices.Clone(h.Violations), counts: Counts{}}
	// If no member was left to replay the log, the watcher that got furthest stands in.
	for _, w := range h.Watches {
		if len(h.Log) == 0 && w.After == h.LogEnd && w.Through > c.logEnd {
			c.log, c.logEnd = w.Events, w.Through
		}
	}
	for _, run := range checkers {
		run(c)
	}
	return c.violations, c.counts
}

func (c *checker) violate(property history.Property, format string, args ...any) {
	c.violations = append(c.violations, history.Violationf(property, format, args...))
}

func (c *checker) checkObjects() {
	result := objects.Check(c.Objects, orderTimeout)
	for _, detail := range result.Violations {
		c.violate(history.NotLinearizable, "%s", detail)
	}
	for _, object := range result.Undecided {
		c.violate(history.NoVerdict, "the search for an order of the calls to %s timed out", object)
	}
	c.counts.Add(AnyClient, objectCalls, float64(len(c.Objects)))
	c.counts.Add(AnyClient, exemptReads, float64(result.Exempt))
	c.counts.Add(AnyClient, shortened, float64(result.Shortened))
}

// checkWatches requires of each watcher exactly the events of the log, in order.
func (c *checker) checkWatches() {
	for _, w := range c.Watches {
		want := slices.DeleteFunc(slices.Clone(c.log), func(e history.Event) bool { return e.Revision <= w.After || e.Revision > w.Through })
		got := slices.DeleteFunc(slices.Clone(w.Events), func(e history.Event) bool { return e.Revision > c.logEnd })
		for len(got) > 0 && len(want) > 0 && got[0] == want[0] {
			got, want = got[1:], want[1:]
		}
		if len(got)+len(want) > 0 {
			c.violate(history.WrongEvent, "%s has %+v where the log has %+v", w.Name, got[:min(1, len(got))], want[:min(1, len(want))])
		}
		if w.CompactedAt != 0 && (w.CompactedAt > c.Compacted || w.CompactedAt <= w.Through+1) {
			c.violate(history.WrongEvent, "%s, at revision %d, was ended by a compaction at %d", w.Name, w.Through, w.CompactedAt)
		}
	}
}

// checkLeases requires that no lease ends before its promised TTL. A slow watcher can hide a violation but not cause one.
func (c *checker) checkLeases() {
	deletions := c.Deletions()
	for id, lease := range c.Leases {
		if ended, seen := deletions[history.LeaseKey(c.Prefix, id)]; seen && ended < lease.Promised {
			c.violate(history.EarlyExpiry, "lease %x was gone at %v, %v before its promised TTL ended", id, ended, lease.Promised-ended)
		}
	}
}

// checkLocks requires that no two clients hold the lock at once. A client may rely on its lock until it releases it or
// the TTL that it was promised ends.
func (c *checker) checkLocks() {
	end := func(attempt history.LockAttempt) history.Instant {
		return min(attempt.Released, c.Lease(attempt.Lease).Promised)
	}
	for i, a := range c.Locks {
		for _, b := range c.Locks[:i] {
			if from, until := max(a.Acquired, b.Acquired), min(end(a), end(b)); from < until {
				c.violate(history.LockHeldTwice, "by the leases %x (%s) and %x (%s), from %v to %v", a.Lease, a.Client, b.Lease, b.Client, from, until)
			}
		}
	}
}

// checkBackups forbids a stale backup during faults that leave the member in touch with the others. An isolated member
// cannot tell whether they have a quorum, and has to hand out what it has in case they have none.
func (c *checker) checkBackups() {
	for _, b := range c.Backups {
		if b.Corruption != nil {
			c.violate(history.WrongData, "the backup of %v is unusable: %v", b.Requested, b.Corruption)
		} else if c.isStale(b) && !c.Isolating && b.Received < c.FaultsEnded && c.hadQuorum(b.Requested, b.Received) {
			c.violate(history.StaleBackup, "the backup of %v ends at revision %d", b.Requested, b.Revision)
		}
	}
}

// isStale reports whether a backup lacks an old write. A member may need an election to notice that it is behind.
func (c *checker) isStale(b history.Backup) bool {
	lagLimit := 3*time.Second + 2*c.ElectionTimeout
	return !b.Failed && c.hasWrite(func(op history.Op) bool { return op.Revision > b.Revision && op.Returned <= b.Requested-lagLimit })
}

// hadQuorum reports whether writes were acknowledged shortly before a span of time, and sent and acknowledged shortly after.
func (c *checker) hadQuorum(from, until history.Instant) bool {
	// A wider window would hide the outage of a restart, which does not grow with the election timeout.
	const restartTime = time.Second
	window := min(c.ElectionTimeout, restartTime)
	return c.hasWrite(func(op history.Op) bool { return from-window < op.Returned && op.Returned <= from }) &&
		c.hasWrite(func(op history.Op) bool { return until <= op.Sent && op.Returned < until+window })
}

func (c *checker) hasWrite(condition func(history.Op) bool) bool {
	return slices.ContainsFunc(c.Ops, func(op history.Op) bool { return op.Changed && condition(op) })
}
