package main

import (
	"strings"
	"testing"
)

func TestAMissedGoalIsTold(t *testing.T) {
	rows := []row{{name: "reads", goals: []goal{{"", requestsPerSecond, 1.5, ofEtcd}, {"beside it", p99, 0.5, ofEtcd}}}}
	samples := func(rate, p99 float64) []sample {
		return []sample{
			{Row: "reads", Server: rusdName, Rate: rate}, {Row: "– puts beside it", Of: "reads", Server: rusdName, P99: p99},
			{Row: "reads", Server: "etcd", Rate: 100}, {Row: "– puts beside it", Of: "reads", Server: "etcd", P99: 10},
		}
	}
	if got := missed(rows, samples(150, 5), "etcd"); len(got) > 0 {
		t.Errorf("both are reached: %q", got)
	}
	if got := missed(rows, samples(149, 5.1), "etcd"); len(got) != 2 || !strings.Contains(got[0], "1.49") || !strings.Contains(got[1], "0.51") {
		t.Errorf("both are missed: %q", got)
	}
}

func TestGoalsThatAreNoPartOfEtcds(t *testing.T) {
	rows := []row{{name: "lists", goals: []goal{{"", peakMemory, 500, absolute}, {besideIt, p99, 3, beforeIt}}}}
	for p99, want := range map[float64]int{6: 0, 7: 2} {
		samples := []sample{
			{Row: "lists", Server: rusdName, RSS: 494 + p99},
			{Row: "– puts " + beforeIt, Of: "lists", Server: rusdName, P99: 2},
			{Row: "– puts " + besideIt, Of: "lists", Server: rusdName, P99: p99},
		}
		if got := missed(rows, samples, "etcd"); len(got) != want {
			t.Errorf("with a p99 of %v: %q", p99, got)
		}
	}
}

func TestGoalRelativeToAnotherRow(t *testing.T) {
	rows := []row{{name: "large", goals: []goal{{"", cpuPerThousand, 1.1, "small"}}}}
	large := sample{Row: "large", Server: rusdName, CPU: 3}
	for cpu, want := range map[float64]int{3: 0, 2: 1} {
		if got := missed(rows, []sample{{Row: "small", Server: rusdName, CPU: cpu}, large}, "etcd"); len(got) != want {
			t.Errorf("with %v in the other row: %q", cpu, got)
		}
	}
	if got := missed(rows, []sample{large}, "etcd"); len(got) != 1 || !strings.Contains(got[0], "not measured") {
		t.Errorf("without the other row: %q", got)
	}
}
