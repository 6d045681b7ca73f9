package main

import (
	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const bareLine = "– a bare server, which only syncs and answers"

// inTurns measures a row of one caller. Its figures are mostly the time that processors take to wake, which on a shared
// host doubles and halves within seconds. So both servers stay up and take short turns, and the bare server with them.
// Its line is also beside the reference.
func inTurns(r row, rusd, reference server, tools string) (ofRusd, ofReference sample) {
	clusters := []*cluster{start(rusd, tools, r), start(reference, tools, r), startBare(tools)}
	taken := make([][]sample, len(clusters))
	for _, c := range clusters {
		defer harness.Discard(c.nodes)
	}
	for turn := range r.turns * len(clusters) {
		// Each round of turns begins with another.
		i := (turn + turn/len(clusters)) % len(clusters)
		step.Must(clusters[i].explained(step.Try(func() { taken[i] = append(taken[i], clusters[i].tool(r)) })))
	}
	line := func(of []sample) []sample {
		s := median(of)
		return []sample{{Row: bareLine, Rate: s.Rate, P50: s.P50, P99: s.P99, CPU: s.CPU}}
	}
	ofRusd, ofReference = median(taken[0]), median(taken[1])
	ofRusd.more, ofReference.more = line(taken[2]), line(taken[1])
	return ofRusd, ofReference
}

// median has that of each figure that the tool's rows have, and the last peak of memory.
func median(all []sample) sample {
	of := func(figure func(sample) float64) float64 {
		var each []float64
		for _, s := range all {
			each = append(each, figure(s))
		}
		return harness.Median(each)
	}
	return sample{
		Rate:    of(func(s sample) float64 { return s.Rate }),
		P50:     of(func(s sample) float64 { return s.P50 }),
		P99:     of(func(s sample) float64 { return s.P99 }),
		CPU:     of(func(s sample) float64 { return s.CPU }),
		Written: of(func(s sample) float64 { return s.Written }),
		RSS:     all[len(all)-1].RSS,
	}
}
