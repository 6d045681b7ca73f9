package main

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"time"

	"rusd/e2e/harness"
)

// quantile by nearest rank.
func quantile(v []float64, q float64) float64 {
	if len(v) == 0 {
		return 0
	}
	sorted := slices.Clone(v)
	slices.Sort(sorted)
	return sorted[max(int(math.Ceil(q*float64(len(sorted))))-1, 0)]
}

type column struct {
	head, format string
	of           func(sample) float64
	quantile     float64 // of what was Took
}

// The heads of the columns.
const (
	requestsPerSecond  = "Requests/s"
	p50                = "p50 ms"
	p99                = "p99 ms"
	cpuPerThousand     = "CPU s per 1,000"
	peakMemory         = "Peak RSS MiB"
	writtenPerThousand = "MiB written per 1,000"
	devicePerThousand  = "MiB to the device per 1,000"
	contextSwitches    = "Context switches each"
	anonymousMemory    = "Anonymous MiB at the end"
	groupMemory        = "Control group MiB"
	longest            = "Longest ms"
	onDisk             = "MiB on disk"
)

var columns = []column{
	{requestsPerSecond, "%.0f", func(s sample) float64 { return s.Rate }, 0},
	{p50, "%.2f", func(s sample) float64 { return s.P50 }, 0.5},
	{p99, "%.2f", func(s sample) float64 { return s.P99 }, 0.99},
	{cpuPerThousand, "%.3g", func(s sample) float64 { return s.CPU }, 0},
	{peakMemory, "%.0f", func(s sample) float64 { return s.RSS }, 0},
	{anonymousMemory, "%.0f", func(s sample) float64 { return s.Anonymous }, 0},
	{groupMemory, "%.0f", func(s sample) float64 { return s.Group }, 0},
	{longest, "%.0f", func(s sample) float64 { return s.Longest }, 0},
	{writtenPerThousand, "%.2f", func(s sample) float64 { return s.Written }, 0},
	{devicePerThousand, "%.2f", func(s sample) float64 { return s.Device }, 0},
	{contextSwitches, "%.2f", func(s sample) float64 { return s.Switches }, 0},
	{onDisk, "%.0f", func(s sample) float64 { return s.Disk }, 0},
}

func columnNamed(head string) column {
	return columns[slices.IndexFunc(columns, func(c column) bool { return c.head == head })]
}

// is reports whether the sample belongs to a row, or to its further line whose name ends with line.
func (s sample) is(row, line string) bool {
	return line == "" && s.Row == row || line != "" && s.Of == row && strings.HasSuffix(s.Row, line)
}

// lines has the first sample of each line of the table.
func lines(samples []sample) (all []sample) {
	for _, s := range samples {
		if !slices.ContainsFunc(all, func(line sample) bool { return line.Of == s.Of && line.Row == s.Row }) {
			all = append(all, s)
		}
	}
	return all
}

// figure is what a server has in a column of a line, over all rounds.
func (c column) figure(samples []sample, line sample, server string) float64 {
	var each, took []float64
	for _, s := range samples {
		if s.Of == line.Of && s.Row == line.Row && s.Server == server {
			each, took = append(each, c.of(s)), append(took, s.Took...)
		}
	}
	if c.quantile > 0 && len(took) > 0 {
		return quantile(took, c.quantile)
	}
	return harness.Median(each)
}

func table(o options, reference string, samples []sample) string {
	var t strings.Builder
	fmt.Fprintf(&t, "# rusd beside %s\n\n", reference)
	fmt.Fprintf(&t, "Written by `make bench`: medians of %d alternating rounds on %d cores, %s. Each cell is rusd / %s = **ratio**. ", o.rounds, runtime.NumCPU(), time.Now().UTC().Format("2006-01-02"), reference)
	t.WriteString("Above 1 is better for requests/s, below 1 for the others; a watch's requests are the events that its clients get, and what a range beside writers costs is spread over the requests of both. etcd's own `benchmark` tool (what it cannot do, the bench itself) runs on the same machine and shares its cores; fresh data directories for each row; values of 256 bytes, except in the Kubernetes rows, whose latencies are those of writes; CPU, memory and writes are the sums over the members. ")
	t.WriteString("The raw samples go to `e2e/out/bench.json`.\n\n")
	if o.quick {
		t.WriteString("**A `--quick` run: these numbers mean nothing.**\n\n")
	}
	t.WriteString("| Row |")
	for _, c := range columns {
		t.WriteString(" " + c.head + " |")
	}
	t.WriteString("\n|" + strings.Repeat("---|", len(columns)+1) + "\n")
	for _, line := range lines(samples) {
		t.WriteString("| " + line.Row + " |")
		for _, c := range columns {
			switch a, b := c.figure(samples, line, rusdName), c.figure(samples, line, reference); {
			case a == 0 && b == 0:
				t.WriteString(" – |")
			case b == 0:
				fmt.Fprintf(&t, " "+c.format+" / – |", a)
			default:
				fmt.Fprintf(&t, " "+c.format+" / "+c.format+" = **%.2f** |", a, b, a/b)
			}
		}
		t.WriteString("\n")
	}
	return t.String()
}
