package robustness

import (
	"fmt"
	"math"
	"slices"
	"time"

	"rusd/e2e/robustness/check"
	"rusd/e2e/robustness/clients"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/robustness/history"
)

const (
	// runsToConfirm is the number of runs in a row in which rusd must be clearly worse in the same figure. A busy machine
	// and Raft's random timeouts can make either server lose one run.
	runsToConfirm = 3
	// runsToExcludeChance is the most runs of a scenario in which rusd lost more sessions in the first runsToConfirm.
	// Sessions have no margin, and Raft's random timeout decides whether one outlasts a fault. At even odds, a server
	// that equals etcd loses three runs once in 64 scenarios; it then wins none of the next nine once in 13.
	runsToExcludeChance = 12
	// toleratedRatio is the factor by which rusd's figure may exceed etcd's, before the margin is added.
	toleratedRatio = 1.5
	// overloadDelay is the scheduling delay from which a run measures the machine and not the servers. A commit takes
	// dozens of wakeups, so Raft's timeouts then expire without any fault.
	overloadDelay = 10 * time.Millisecond
)

// run is one scenario, played on the cluster under test, and perhaps at the same time on one of etcd.
type run struct {
	rusd outcome
	etcd *outcome
}

// figure is one metric of one kind of client.
type figure struct {
	client string
	metric check.Metric
}

// limit returns the highest value of a figure that is not clearly worse than etcd's.
func (r run) limit(f figure, s faults.Scenario) float64 {
	etcd := r.etcd.Counts[f.client][f.metric]
	// An election begins at a random time, within a span of one election timeout. The second is for a busy machine.
	electionJitter := s.Model().ElectionTimeout + time.Second
	var margin float64
	switch f.metric {
	case check.LostSessions:
		if !r.mayLoseSessions(f.client, s) {
			return 0
		}
		return etcd
	case check.OrphanedLockKeys:
		// Where a fault makes etcd leave keys too, their number only says how many calls happened to wait.
		if r.etcd.Counts[check.AnyClient][f.metric] > 0 {
			return math.Inf(1)
		}
	case check.WriteGap:
		margin = electionJitter.Seconds()
	case check.WatchSilence:
		// A member that waits for its disk has no events either, although it can still refuse to give a stale backup.
		margin = electionJitter.Seconds() + r.lagSeconds(s, faults.Isolating|faults.DelaysFsyncs)
	case check.FailedCalls:
		// The calls of one second, which may be in flight when a member fails.
		margin = float64(max(1, s.Load().Callers)) / s.Load().Pause.Seconds()
	case check.LateLeases:
		// Only leases that both clusters have granted are compared. Otherwise one that refuses them would look better.
		// Kinds of client that abandon no leases have none to take off.
		etcd = max(0, etcd-r.etcd.lateLeasesUnknownTo(r.rusd))
		margin = float64(electionJitter/clients.LeaseInterval) + r.rusd.lateLeasesUnknownTo(*r.etcd)
	case check.StaleBackups:
		// The members take turns.
		perMember := clients.BackupInterval.Seconds() * float64(s.Model().Count(cluster.IsMember))
		margin = float64(electionJitter/clients.BackupInterval) + r.lagSeconds(s, faults.Isolating)/perMember
	case check.FailedBackups:
		margin = float64(electionJitter / clients.BackupInterval)
	}
	return toleratedRatio*etcd + margin
}

// lagSeconds returns for how much longer rusd's cluster took writes than etcd's, if the scenario has one of these faults,
// which keep a member behind. On both servers that member then stands still, which counts only while the others go on.
func (r run) lagSeconds(s faults.Scenario, causes faults.Trait) float64 {
	if !s.Has(causes) {
		return 0
	}
	etcd, rusd := r.etcd.Counts[history.AllEndpoints], r.rusd.Counts[history.AllEndpoints]
	// The longest gap misses several outages. The sum misses writes that all succeed, but take seconds each.
	return max(0, etcd[check.WriteGap]-rusd[check.WriteGap], etcd[check.OutageTime]-rusd[check.OutageTime])
}

// mayLoseSessions reports whether the fault can explain why a client of rusd lost a session. Whatever etcd does, a cluster
// that serves all of a client's other calls can renew its leases too. A Lock fails with its session, so it is no excuse.
// Slow links are one: a stream's renewals each take a round trip, in turn.
func (r run) mayLoseSessions(client string, s faults.Scenario) bool {
	counts := r.rusd.Counts[client]
	return counts[check.FailedCalls] != counts[check.FailedLocks] || s.Has(faults.DelaysLinks)
}

// lateLeasesUnknownTo counts the leases that ended late, and whose grant failed in the other outcome.
func (o outcome) lateLeasesUnknownTo(other outcome) (count float64) {
	for serial, isLate := range o.EndedLate {
		if _, isKnown := other.EndedLate[serial]; isLate && !isKnown {
			count++
		}
	}
	return count
}

// isComparable reports whether rusd is meant to match etcd in a figure. It is not where etcd stays available by giving
// wrong results, or where the fault does not reach etcd.
func isComparable(f figure, s faults.Scenario) bool {
	switch {
	case s.Has(faults.DeletesFiles):
		// etcd goes on acknowledging writes into deleted files, where rusd exits and so ends the calls that wait there.
		return s.SparesQuorum() && !clients.KindNamed(f.client).Pinned && f.metric != check.OrphanedLockKeys
	case s.Has(faults.CorruptsFiles) && s.Model().Count(cluster.IsMember) == 1:
		// etcd puts the corrupt page into its backups.
		return f.metric != check.FailedBackups
	case s.Has(faults.Sidelining) && s.Has(faults.Isolating):
		// A member that is gone and sees no quorum gives its snapshot, to rescue the cluster. An etcd gives none.
		return f.metric != check.StaleBackups
	case s.Has(faults.FailsLookups) && s.Has(faults.FailsFsyncs):
		// An etcd that DNS has cut off gets no entry to sync, so it stays up and calls wait there. rusd stays connected,
		// and exits like the others, so grpcio's calls fail at once. The length of the outage is still compared.
		return f != figure{clients.Grpcio, check.FailedCalls}
	}
	return true
}

// worse returns the figures in which rusd is clearly worse than etcd.
func (r run) worse(s faults.Scenario) (worse []figure) {
	// A race then left etcd with a healthy quorum, and rusd with none. Wrong results still count.
	if r.etcd.EscapedRollBack && !r.rusd.EscapedRollBack {
		return nil
	}
	for _, client := range clients.KindNames() {
		for _, metric := range check.Availability {
			if f := (figure{client, metric}); isComparable(f, s) && r.rusd.Counts[client][metric] > r.limit(f, s) {
				worse = append(worse, f)
			}
		}
	}
	return worse
}

// whyVoid returns why the run says nothing about availability, or "".
func (r run) whyVoid() string {
	if r.etcd == nil || r.rusd.Aborted != "" {
		return r.rusd.Aborted
	} else if r.etcd.Aborted != "" {
		return "etcd: " + r.etcd.Aborted
	} else if r.etcd.Played < r.rusd.Played {
		return "etcd: " + r.etcd.Violations[r.etcd.violated()]
	} else if delay := max(r.etcd.SchedulingDelay, r.rusd.SchedulingDelay); delay >= overloadDelay {
		return fmt.Sprintf("the machine is overloaded, with timers %v late on average", delay.Round(time.Millisecond))
	}
	return ""
}

func (r run) isVoid() bool { return r.whyVoid() != "" }

// worseFigures returns the figures in which rusd is clearly worse in each of the first runsToConfirm runs, or that it
// takes another run to tell. Lost sessions are put down to chance only if a later run shows etcd losing more than rusd.
// There must be a run, and none may be void.
func worseFigures(s faults.Scenario, runs []run) (suspects []figure, needsRun bool) {
	first := runs[:min(len(runs), runsToConfirm)]
	suspects = first[0].worse(s)
	for _, r := range first[1:] {
		suspects = slices.DeleteFunc(suspects, func(f figure) bool { return !slices.Contains(r.worse(s), f) })
	}
	if len(runs) < runsToConfirm {
		return suspects, len(suspects) > 0
	}
	mayBeChance := func(f figure) bool {
		return f.metric == check.LostSessions && !slices.ContainsFunc(first, func(r run) bool { return !r.mayLoseSessions(f.client, s) })
	}
	for _, r := range runs[runsToConfirm:] {
		suspects = slices.DeleteFunc(suspects, func(f figure) bool {
			return mayBeChance(f) && r.etcd.Counts[f.client][f.metric] > r.rusd.Counts[f.client][f.metric]
		})
	}
	return suspects, len(runs) < runsToExcludeChance && slices.ContainsFunc(suspects, mayBeChance)
}

// verdict returns the reasons why rusd fails a scenario, given its runs so far, or that it takes another run to tell.
// One wrong result is enough to fail, but hides no comparison. A void comparison is repeated, and runsToConfirm of them
// fail the scenario.
func verdict(s faults.Scenario, runs []run) (failures []string, needsRun bool) {
	last := runs[len(runs)-1]
	for _, property := range history.Properties {
		isTimeout := property == history.Unavailable || property == history.FailedAction
		has := func(r run) bool { return r.rusd.Violations[property] != "" && !(isTimeout && r.isVoid()) }
		if i := slices.IndexFunc(runs, has); i >= 0 {
			failures = append(failures, fmt.Sprintf("%s: %s", property, runs[i].rusd.Violations[property]))
		}
	}
	complete := slices.DeleteFunc(slices.Clone(runs), run.isVoid)
	if last.isVoid() && (last.etcd == nil || len(runs)-len(complete) >= runsToConfirm) {
		failures = append(failures, "No verdict: "+last.whyVoid())
	}
	if len(failures) > 0 && last.isVoid() || last.etcd == nil {
		return failures, false
	} else if len(complete) == 0 {
		return nil, true
	}
	suspects, needsRun := worseFigures(s, complete)
	if needsRun {
		return failures, true
	}
	for _, f := range suspects {
		failures = append(failures, f.across(complete))
	}
	return failures, false
}
