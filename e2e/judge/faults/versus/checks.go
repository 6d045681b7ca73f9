package versus

import (
	"maps"
	"slices"
	"time"
)

// deletionGrace is the time in which a member has to notice that its files are gone.
const deletionGrace = 5 * time.Second

// backupLagLimit is the age of a write that a backup must contain. It lets a member notice that it has fallen behind,
// which may take as long as an election.
func (s schedule) backupLagLimit() time.Duration { return 3*time.Second + 2*s.electionTimeout }

// leaseOverrunLimit is the time by which a lease may outlast its TTL before it counts as late. Servers look for expired
// leases twice a second, and the revocation takes a commit.
func (s schedule) leaseOverrunLimit() time.Duration { return time.Second + s.electionTimeout }

// evaluate checks a history and takes its counts.
func evaluate(s schedule, h *history) outcome {
	result := outcome{Examples: map[count]string{}, Errors: maps.Clone(h.errors), Notes: h.notes, Counts: counts{
		longestWriteGap:  h.longestWriteGap().Seconds(),
		longestSilence:   h.longestSilence().Seconds(),
		cancelledWatches: float64(h.cancelledWatches),
		lateLeases:       float64(h.lateLeases(s.leaseOverrunLimit())),
		lostSessions:     float64(h.lostSessions),
		staleBackups:     float64(len(h.staleBackups(s.backupLagLimit()))),
		failedBackups:    float64(h.failedBackups),
		allCalls:         float64(h.calls),
		allLeases:        float64(len(h.leases)),
		allLockHolders:   float64(len(h.holdings)),
		allBackups:       float64(len(h.backups)),
	}}
	for _, failed := range h.errors {
		result.Counts[failedCalls] += float64(failed)
	}
	for _, v := range slices.Concat(h.violations, h.checkWrites(s), h.checkStores(), h.checkReads(), h.checkEvents(),
		h.checkLocks(), h.checkLeases(), h.checkBackups(s)) {
		if result.Counts[v.Kind]++; result.Examples[v.Kind] == "" {
			result.Examples[v.Kind] = v.Detail
		}
	}
	return result
}

// checkWrites requires each acknowledged write at each member that served at the end. If the only copy was deleted, it
// requires just the writes that were sent after deletionGrace, but those even if the member no longer starts.
func (h *history) checkWrites(s schedule) (found []violation) {
	stores := h.stores
	if s.losesOnlyCopy() && len(stores) == 0 {
		stores = []memberStore{{member: "the member, which does not start"}}
	}
	for _, w := range h.writes {
		if s.losesOnlyCopy() && w.sent < h.filesDeleted+deletionGrace {
			continue
		}
		if i := slices.IndexFunc(stores, func(store memberStore) bool { return store.keys[w.key] != w.keyVersion }); i >= 0 {
			found = append(found, violationf(lostWrites, "%s, acknowledged at %v as revision %d, is not at %s",
				w.key, rounded(w.acknowledged), w.revision, stores[i].member))
		}
	}
	return found
}

// checkStores requires the same keys at all members.
func (h *history) checkStores() (found []violation) {
	for _, store := range h.stores {
		if !maps.Equal(store.keys, h.stores[0].keys) {
			found = append(found, violationf(wrongData, "%s and %s differ at one revision", h.stores[0].member, store.member))
		}
	}
	return found
}

func (h *history) checkReads() (found []violation) {
	for _, r := range h.reads {
		if r.got != r.want {
			found = append(found, violationf(staleReads, "a read at %v returned %+v, after the acknowledged put %+v", rounded(r.at), r.got, r.want))
		}
	}
	return found
}

// checkEvents relies on watchers that see all keys: every revision has an event, and those of one revision have
// different keys. The revision of an acknowledged put has that put alone.
func (h *history) checkEvents() (found []violation) {
	puts := map[int64]keyVersion{}
	for _, w := range h.writes {
		puts[w.revision] = w.keyVersion
	}
	for _, w := range h.watches {
		revision, keys := w.startRevision-1, map[string]bool{}
		for _, e := range w.events {
			put, isPut := puts[e.revision]
			switch {
			case e.revision != revision+1 && (e.revision != revision || keys[e.key] || len(keys) == 0):
				found = append(found, violationf(wrongEvents, "revision %d followed %d at %v", e.revision, revision, rounded(e.received)))
			case isPut && (e.deleted || e.keyVersion != put):
				found = append(found, violationf(wrongEvents, "the event %+v at %v is not the put %+v", e.keyVersion, rounded(e.received), put))
			}
			if e.revision != revision {
				clear(keys)
			}
			revision, keys[e.key] = e.revision, true
		}
	}
	return found
}

// checkLocks requires that no two clients hold the lock at once. A client may rely on its lock until it releases it or
// the TTL that it was promised ends.
func (h *history) checkLocks() (found []violation) {
	end := func(holding lockHolding) instant { return min(holding.released, h.lease(holding.lease).promised) }
	for i, a := range h.holdings {
		for _, b := range h.holdings[:i] {
			if from, until := max(a.acquired, b.acquired), min(end(a), end(b)); from < until {
				found = append(found, violationf(locksHeldTwice, "by the leases %x and %x, from %v to %v", a.lease, b.lease, rounded(from), rounded(until)))
			}
		}
	}
	return found
}

// checkLeases requires that no lease ends before its promised TTL. A slow watcher can hide a violation but not cause one.
func (h *history) checkLeases() (found []violation) {
	deletions := h.deletions()
	for id, lease := range h.leases {
		if ended, seen := deletions[leaseKey(id)]; seen && ended < lease.promised {
			found = append(found, violationf(earlyLeases, "lease %x was gone at %v, %v before its promised TTL ended",
				id, rounded(ended), rounded(lease.promised-ended)))
		}
	}
	return found
}

// checkBackups forbids a stale backup during faults that leave the member in touch with the others. An isolated member
// cannot tell whether they have a quorum, and has to hand out what it has in case they have none.
func (h *history) checkBackups(s schedule) (found []violation) {
	if s.has(isolating) {
		return nil
	}
	for _, b := range h.staleBackups(s.backupLagLimit()) {
		if b.received < h.faultsEnded && h.hadQuorum(b.requested, b.received, s.electionTimeout) {
			found = append(found, violationf(avoidablyStale, "the backup of %v ends at revision %d, and the cluster had reached %d",
				rounded(b.requested), b.revision, h.revisionAt(b.requested)))
		}
	}
	return found
}

// hadQuorum reports whether puts were acknowledged shortly before a span of time, and sent and acknowledged shortly after.
func (h *history) hadQuorum(from, until instant, shortly time.Duration) bool {
	return slices.ContainsFunc(h.writes, func(w write) bool { return from-shortly < w.acknowledged && w.acknowledged <= from }) &&
		slices.ContainsFunc(h.writes, func(w write) bool { return until <= w.sent && w.acknowledged < until+shortly })
}

// revisionAt returns the newest revision that had been acknowledged at a time.
func (h *history) revisionAt(t instant) (revision int64) {
	for _, w := range h.writes {
		if w.acknowledged <= t {
			revision = max(revision, w.revision)
		}
	}
	return revision
}

func (h *history) staleBackups(lagLimit time.Duration) (stale []backup) {
	for _, b := range h.backups {
		if b.revision < h.revisionAt(b.requested-lagLimit) {
			stale = append(stale, b)
		}
	}
	return stale
}

// longestWriteGap returns the longest time without an acknowledged put, from the first fault to the end of the load.
func (h *history) longestWriteGap() (longest time.Duration) {
	previous := h.faultsBegan
	for _, w := range h.writes {
		if w.acknowledged > previous {
			longest, previous = max(longest, w.acknowledged-previous), w.acknowledged
		}
	}
	return max(longest, h.loadEnded-previous)
}

// outageMin is the gap between acknowledged puts above which the cluster is taken to have had no quorum.
const outageMin = 2 * time.Second

// outageBetween returns how much of a period lay in such gaps.
func (h *history) outageBetween(from, to instant) (outage time.Duration) {
	for i := 1; i < len(h.writes); i++ {
		if began, ended := h.writes[i-1].acknowledged, h.writes[i].acknowledged; ended-began > outageMin {
			outage += max(0, min(ended, to)-max(began, from))
		}
	}
	return outage
}

// longestSilence returns the longest time for which a watcher lacked the event of an acknowledged put. Outages, which
// have their own count, are left out: clientv3 logs in before it resumes a watch, and that needs a quorum.
func (h *history) longestSilence() (longest time.Duration) {
	for _, w := range h.watches {
		received := map[int64]instant{}
		for _, e := range w.events {
			received[e.revision] = e.received
		}
		for _, put := range h.writes {
			at, arrived := received[put.revision]
			if !arrived {
				at = h.loadEnded
			}
			if put.revision >= w.startRevision {
				longest = max(longest, at-put.acknowledged-h.outageBetween(put.acknowledged, at))
			}
		}
	}
	return longest
}

func (h *history) lateLeases(overrunLimit time.Duration) (late int) {
	deletions := h.deletions()
	for id, lease := range h.leases {
		ended, seen := deletions[leaseKey(id)]
		if !seen {
			ended = h.loadEnded
		}
		if lease.hasKey && ended > lease.lastUsed+lease.ttl+overrunLimit {
			late++
		}
	}
	return late
}

// remainingLeases counts the short leases whose end no watcher has seen.
func (h *history) remainingLeases() (remaining int) {
	deletions := h.deletions()
	for id, lease := range h.leases {
		if _, seen := deletions[leaseKey(id)]; lease.hasKey && !lease.isSession && !seen {
			remaining++
		}
	}
	return remaining
}
