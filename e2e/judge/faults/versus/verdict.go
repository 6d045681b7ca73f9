package versus

import (
	"fmt"
	"slices"
	"time"
)

const (
	// runsToConfirm is the number of runs in a row in which rusd must be clearly worse in the same count. A busy machine
	// and Raft's random timeouts can make either server lose one run.
	runsToConfirm = 3
	// toleratedRatio is the factor by which rusd's count may exceed etcd's, before the margin is added.
	toleratedRatio = 1.5
	// overloadDelay is the scheduling delay from which a run measures the machine and not the servers. A commit takes
	// dozens of wakeups, so Raft's timeouts then expire without any fault.
	overloadDelay = 10 * time.Millisecond
)

// margin is the difference in a count that chance explains.
func margin(c count, s schedule) float64 {
	// An election begins at a random time, within a span of one election timeout. The second is for a busy machine.
	electionJitter := s.electionTimeout + time.Second
	switch c {
	case longestWriteGap, longestSilence:
		return electionJitter.Seconds()
	case failedCalls:
		// The puts and reads of one second, which may be in flight when a member fails.
		return float64(2 * time.Second / callInterval)
	case lateLeases:
		return float64(electionJitter / leaseInterval)
	case staleBackups, failedBackups:
		return float64(electionJitter / backupInterval)
	case lostSessions:
		// The session at the member that fails.
		return 1
	default:
		return 0
	}
}

// isComparable reports whether rusd is meant to match etcd in a count. It is not where etcd stays available by giving
// wrong results.
func isComparable(c count, s schedule) bool {
	switch {
	case s.has(deletesFiles) && !s.sparesQuorum():
		// etcd goes on acknowledging writes into deleted files.
		return false
	case s.has(scripted):
		// The script depends on what each server does, so the two may not get the same faults.
		return false
	case s.has(corruptsFiles) && s.members == 1:
		// etcd puts the corrupt page into its backups.
		return c != failedBackups
	default:
		return true
	}
}

// run is one schedule, played on both servers at the same time.
type run struct{ etcd, rusd outcome }

// whyVoid returns why the run says nothing about availability, or "".
func (r run) whyVoid() string {
	switch delay := max(r.etcd.SchedulingDelay, r.rusd.SchedulingDelay); {
	case r.rusd.Aborted != "":
		return "rusd: " + r.rusd.Aborted
	case r.etcd.Aborted != "":
		return "etcd: " + r.etcd.Aborted
	case delay >= overloadDelay:
		return fmt.Sprintf("the machine is overloaded, with timers %v late on average; lower --jobs", delay.Round(time.Millisecond))
	default:
		return ""
	}
}

func (r run) isVoid() bool { return r.whyVoid() != "" }

// worseCounts returns the counts in which rusd is clearly worse than etcd.
func (r run) worseCounts(s schedule) (worse []count) {
	for _, c := range availabilityCounts {
		reference := r.etcd.Counts[c]
		if c == lateLeases {
			// A cluster that is down grants no leases, so it is their shares that are compared.
			reference *= max(1, r.rusd.Counts[allLeases]/max(1, r.etcd.Counts[allLeases]))
		}
		if isComparable(c, s) && r.rusd.Counts[c] > toleratedRatio*reference+margin(c, s) {
			worse = append(worse, c)
		}
	}
	return worse
}

// judge returns the reasons why rusd fails a schedule, given its runs so far, or that it takes another run to tell.
// One wrong result is enough. A void run is repeated, and runsToConfirm of them fail the schedule.
func judge(s schedule, runs []run) (failures []string, needsRun bool) {
	if len(runs) == 0 {
		return nil, true
	}
	last := runs[len(runs)-1]
	for _, c := range wrongResultCounts {
		if wrong := last.rusd.Counts[c]; wrong > 0 && (c != failedToRecover || !last.isVoid()) {
			failures = append(failures, fmt.Sprintf("%s: %.0f (etcd %.0f): %s", c, wrong, last.etcd.Counts[c], last.rusd.Examples[c]))
		}
	}
	if len(failures) > 0 {
		return failures, false
	}
	complete := slices.DeleteFunc(slices.Clone(runs), run.isVoid)
	if len(runs)-len(complete) >= runsToConfirm {
		return []string{"No verdict: " + last.whyVoid()}, false
	}
	suspects := slices.Clone(availabilityCounts)
	for _, r := range complete {
		worse := r.worseCounts(s)
		suspects = slices.DeleteFunc(suspects, func(c count) bool { return !slices.Contains(worse, c) })
	}
	if len(complete) < runsToConfirm {
		return nil, len(suspects) > 0
	}
	for _, c := range suspects {
		failure := string(c) + ": etcd / rusd"
		for _, r := range complete {
			failure += ", " + versusCell(c, r.etcd.Counts, r.rusd.Counts)
		}
		failures = append(failures, failure)
	}
	return failures, false
}
