package check

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"rusd/e2e/robustness/history"
)

// Metric names a figure of a run.
type Metric string

// These measure availability, and less is better.
const (
	FailedCalls      Metric = "Failed calls"
	WriteGap         Metric = "Longest gap between writes, s"
	WatchSilence     Metric = "Longest silence of a watch, s"
	CancelledWatches Metric = "Cancelled watches"
	LostSessions     Metric = "Lost sessions"
	OrphanedLockKeys Metric = "Keys left by a failed Lock"
	LateLeases       Metric = "Leases that ended late"
	StaleBackups     Metric = "Stale backups"
	FailedBackups    Metric = "Failed backups"
)

// FailedLocks is the part of FailedCalls that were calls of Lock.
const FailedLocks Metric = "Failed Locks"

// OutageTime is the sum of the long gaps between all clients' writes. It is counted for history.AllEndpoints.
const OutageTime Metric = "Time without writes, s"

// These show how much the checkers had to go on.
const (
	allCalls       Metric = "Calls"
	allEvents      Metric = "Events watched"
	allLeases      Metric = "Leases abandoned"
	allLocks       Metric = "Locks acquired"
	allBackups     Metric = "Backups"
	objectCalls    Metric = "Calls to leases, users and roles"
	exemptReads    Metric = "Lease reads exempt around elections"
	shortened      Metric = "Keys and objects whose check timed out"
	CopiesServed   Metric = "Copies served"
	CopiesUnusable Metric = "Copies that neither server could use"
)

var (
	Availability = []Metric{FailedCalls, WriteGap, WatchSilence, CancelledWatches, LostSessions, OrphanedLockKeys, LateLeases, StaleBackups, FailedBackups}
	Volume       = []Metric{allCalls, allEvents, allLeases, allLocks, allBackups, objectCalls, exemptReads, shortened, CopiesServed, CopiesUnusable}
)

// IsDuration reports whether the metric is a maximum in seconds, and not a sum.
func (m Metric) IsDuration() bool { return m == WriteGap || m == WatchSilence }

// AnyClient stands for all kinds of client together.
const AnyClient = "all"

// Counts are the figures of each kind of client, and of AnyClient.
type Counts map[string]map[Metric]float64

func (c Counts) put(client string, metric Metric, value float64) {
	if c[client] == nil {
		c[client] = map[Metric]float64{}
	}
	if metric.IsDuration() {
		c[client][metric] = max(c[client][metric], value)
	} else {
		c[client][metric] += value
	}
}

// Add adds to a figure of one kind of client, and of AnyClient.
func (c Counts) Add(client string, metric Metric, value float64) {
	if c.put(client, metric, value); client != AnyClient {
		c.put(AnyClient, metric, value)
	}
}

// Merge adds the figures of another round or run.
func (c Counts) Merge(other Counts) {
	for client, figures := range other {
		for metric, value := range figures {
			c.put(client, metric, value)
		}
	}
}

func (c *checker) countIf(condition bool, client string, metric Metric) {
	if condition {
		c.counts.Add(client, metric, 1)
	}
}

func (c *checker) measure() {
	for client, results := range c.Calls {
		for failure, times := range results {
			if c.counts.Add(client, allCalls, float64(times)); failure != "" {
				c.counts.Add(client, FailedCalls, float64(times))
			}
			if strings.HasPrefix(failure, "Lock: ") {
				c.counts.Add(client, FailedLocks, float64(times))
			}
		}
		for _, gap := range c.writeGaps(client) {
			c.counts.Add(client, WriteGap, (gap.until - gap.from).Seconds())
		}
	}
	c.measureWatches()
	c.measureLeases()
	for _, b := range c.Backups {
		c.countIf(!b.Failed, history.AllEndpoints, allBackups)
		c.countIf(b.Failed, history.AllEndpoints, FailedBackups)
		c.countIf(c.isStale(b), history.AllEndpoints, StaleBackups)
	}
}

type period struct{ from, until history.Instant }

// writeGaps returns the times between the responses to a client's writes, from the first fault to the end of the load.
func (c *checker) writeGaps(client string) (gaps []period) {
	times := []history.Instant{c.FaultsBegan, c.LoadEnded}
	for _, op := range c.Ops {
		isWrite := op.Kind != history.Get && op.Kind != history.SerializableGet
		if isWrite && op.Revision != 0 && (client == op.Client || client == AnyClient) && op.Returned > c.FaultsBegan {
			times = append(times, op.Returned)
		}
	}
	slices.Sort(times)
	for i := 1; i < len(times); i++ {
		gaps = append(gaps, period{times[i-1], times[i]})
	}
	return gaps
}

// measureWatches finds the longest time for which a watcher lacked the event of an acknowledged write. Outages, which have
// their own figure, are left out: clientv3 logs in before it resumes a watch, and that needs a quorum.
func (c *checker) measureWatches() {
	const shortestOutage = 2 * time.Second
	outages := slices.DeleteFunc(c.writeGaps(AnyClient), func(gap period) bool { return gap.until-gap.from <= shortestOutage })
	for _, outage := range outages {
		c.counts.Add(history.AllEndpoints, OutageTime, (outage.until - outage.from).Seconds())
	}
	for _, w := range c.Watches {
		if w.Client == "" {
			continue
		}
		c.counts.Add(w.Client, allEvents, float64(len(w.Events)))
		c.counts.Add(w.Client, CancelledWatches, float64(w.Cancellations))
		received := map[int64]history.Instant{}
		for i, at := range w.Received {
			received[w.Events[i].Revision] = at
		}
		for _, op := range c.Ops {
			if op.Changed && op.Revision > w.After && (w.CompactedAt == 0 || op.Revision <= w.Through) {
				// The round's first keys are written seconds before its watchers are created.
				since, at := max(op.Returned, c.FaultsBegan), cmp.Or(received[op.Revision], c.LoadEnded)
				silence := at - since
				for _, outage := range outages {
					silence -= max(0, min(outage.until, at)-max(outage.from, since))
				}
				c.counts.Add(w.Client, WatchSilence, silence.Seconds())
			}
		}
	}
}

// EndedLate returns for each abandoned lease with a key, by its serial number, whether it outlasted its TTL for too long.
func EndedLate(h *history.History, electionTimeout time.Duration) map[int]bool {
	// Servers look for expired leases twice a second, and the revocation takes a commit.
	overrunLimit := time.Second + electionTimeout
	isLate, deletions := map[int]bool{}, h.Deletions()
	for id, lease := range h.Leases {
		if lease.Abandoned && lease.HasKey {
			isLate[lease.Serial] = cmp.Or(deletions[history.LeaseKey(h.Prefix, id)], h.LoadEnded) > lease.LastUsed+lease.TTL+overrunLimit
		}
	}
	return isLate
}

func (c *checker) measureLeases() {
	for _, lease := range c.Leases {
		c.countIf(lease.LostBy != "", lease.LostBy, LostSessions)
	}
	for _, isLate := range EndedLate(c.History, c.ElectionTimeout) {
		c.counts.Add(history.AllEndpoints, allLeases, 1)
		c.countIf(isLate, history.AllEndpoints, LateLeases)
	}
	versions, deletions := versionsOf(c.log), c.Deletions()
	for _, attempt := range c.Locks {
		c.countIf(attempt.Acquired != 0, attempt.Client, allLocks)
		if leaseEnd := deletions[history.LeaseKey(c.Prefix, attempt.Lease)]; leaseEnd != 0 && leaseEnd <= attempt.Failed {
			// The key went with its lease while the call still waited.
			continue
		}
		// The client has abandoned the lease. A key that stays as long would have held the lock for a client that goes on.
		lastRevision := c.logEnd
		if events := versions[history.LeaseKey(c.Prefix, attempt.Lease)]; len(events) > 1 {
			lastRevision = events[len(events)-1].Revision - 1
		}
		key := fmt.Sprintf("%s/%x", history.LockName(c.Prefix), attempt.Lease)
		c.countIf(attempt.Failed != 0 && versions.at(key, lastRevision).ModRevision != 0, attempt.Client, OrphanedLockKeys)
	}
}
