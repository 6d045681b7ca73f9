package versus

import (
	"fmt"
	"time"
)

// count names a figure of a run, in which less is better.
type count string

// These count wrong results. rusd may have none.
const (
	lostWrites     count = "Lost writes"
	staleReads     count = "Stale reads"
	wrongEvents    count = "Missed, repeated or wrong events"
	locksHeldTwice count = "Locks held twice"
	earlyLeases    count = "Leases that ended early"
	avoidablyStale count = "Stale backups from a member that could reach a quorum"
	wrongData      count = "Corrupt or diverged data"
	failedStarts   count = "Members that panicked or cannot start"
	// failedToRecover is the only one that an overloaded machine can cause.
	failedToRecover count = "Failures to recover"
)

// These measure availability. rusd may not be clearly worse than etcd.
const (
	failedCalls      count = "Failed calls"
	longestWriteGap  count = "Longest gap between writes, s"
	longestSilence   count = "Longest silence of a watch, s"
	cancelledWatches count = "Cancelled watches"
	lateLeases       count = "Leases that ended late"
	lostSessions     count = "Lost sessions"
	staleBackups     count = "Stale backups"
	failedBackups    count = "Failed backups"
)

// These show how much the checks had to go on.
const (
	allCalls       count = "Calls"
	allLeases      count = "Leases"
	allLockHolders count = "Locks acquired"
	allBackups     count = "Backups"
)

var (
	wrongResultCounts = []count{
		lostWrites, staleReads, wrongEvents, locksHeldTwice, earlyLeases, avoidablyStale, wrongData, failedStarts, failedToRecover,
	}
	availabilityCounts = []count{
		failedCalls, longestWriteGap, longestSilence, cancelledWatches, lateLeases, lostSessions, staleBackups, failedBackups,
	}
	volumeCounts = []count{allCalls, allLeases, allLockHolders, allBackups}
)

// isDuration reports whether the count is a maximum in seconds, and not a sum.
func (c count) isDuration() bool { return c == longestWriteGap || c == longestSilence }

func (c count) format(value float64) string {
	if c.isDuration() {
		return fmt.Sprintf("%.1f", value)
	}
	return fmt.Sprintf("%.0f", value)
}

// counts are the figures of one run or of several.
type counts map[count]float64

func (total counts) add(other counts) {
	for c, value := range other {
		if c.isDuration() {
			total[c] = max(total[c], value)
		} else {
			total[c] += value
		}
	}
}

// violation is one wrong result.
type violation struct {
	Kind   count
	Detail string
}

func violationf(kind count, format string, args ...any) violation {
	return violation{kind, fmt.Sprintf(format, args...)}
}

// outcome is the result of playing a schedule on one server.
type outcome struct {
	Counts counts
	// Examples has the first violation of each kind.
	Examples map[count]string
	// Errors counts the failed calls by operation and error text.
	Errors map[string]int
	// Notes are the steps of faults that could not be taken.
	Notes []string
	// SchedulingDelay is the mean time by which the clients' timers were late.
	SchedulingDelay time.Duration
	// Aborted is why the schedule could not be played to its end, if so.
	Aborted string
}

func rounded(d time.Duration) time.Duration { return d.Round(10 * time.Millisecond) }
