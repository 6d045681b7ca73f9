package k8s

import (
	"fmt"
	"slices"
	"time"
)

// A SlowCall is a call that took longer than Config.SlowCallThreshold.
type SlowCall struct {
	// Start is when the call was due. Latency counts from then.
	Start        time.Time
	Member, Kind string
	Latency      time.Duration
	// Queued is the part of the latency that passed in the generator, before a caller took the call.
	Queued time.Duration
}

func (c SlowCall) String() string {
	return fmt.Sprintf("%s %s %-7s %.2f ms (queued %.2f ms)",
		c.Start.UTC().Format("2006-01-02T15:04:05.000000Z"), c.Member, c.Kind, c.Latency.Seconds()*1000, c.Queued.Seconds()*1000)
}

// A latencyLog has the latencies of one caller.
type latencyLog struct {
	writes, reads []time.Duration
	slow          []SlowCall
}

// record leaves lists out of the reads: they are 2% of them, and would be the p99.
func (l *latencyLog) record(kind callKind, call SlowCall, threshold time.Duration) {
	switch kind {
	case read:
		l.reads = append(l.reads, call.Latency)
	case list:
	default:
		l.writes = append(l.writes, call.Latency)
	}
	if threshold > 0 && call.Latency > threshold {
		call.Kind = callKindNames[kind]
		l.slow = append(l.slow, call)
	}
}

// summarize fills in the latencies from the logs of all callers.
func (s *Stats) summarize(logs []latencyLog) {
	var writes, reads []time.Duration
	for _, l := range logs {
		writes, reads, s.SlowCalls = append(writes, l.writes...), append(reads, l.reads...), append(s.SlowCalls, l.slow...)
	}
	s.WriteP50, s.WriteP99 = medianAndP99(writes)
	s.ReadP50, s.ReadP99 = medianAndP99(reads)
	slices.SortFunc(s.SlowCalls, func(a, b SlowCall) int { return a.Start.Compare(b.Start) })
}

func medianAndP99(latencies []time.Duration) (median, p99 time.Duration) {
	if len(latencies) == 0 {
		return 0, 0
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2], latencies[len(latencies)*99/100]
}
