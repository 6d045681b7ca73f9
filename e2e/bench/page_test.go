package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"rusd/e2e/step"
)

func TestPageMatchesItsDataFile(t *testing.T) {
	// Not cleaned on purpose: go test invalidates a cached result only for paths that begin inside the module.
	docs := step.Get(os.Getwd()) + "/../../docs/"
	for name, want := range render(loadResults(docs)) {
		if got, err := os.ReadFile(docs + name); err != nil || string(got) != want {
			t.Errorf("docs/%s is out of date (%v): run make bench ARGS=--render", name, err)
		}
	}
}

func TestPageSelectsExistingRowsAndChartsOnlyCosts(t *testing.T) {
	rows := rowsOf(options{keys: 1_000_000, nodes: defaultNodes})
	for _, s := range append([]section{{chart: "summary", figures: headlines}}, sections...) {
		for _, f := range s.figures {
			if !slices.ContainsFunc(rows, func(r row) bool { return r.name == f.row }) {
				t.Errorf("%s: there is no row %q", f.label, f.row)
			}
			if s.chart != "" && f.column == requestsPerSecond {
				t.Errorf("%s: a rate in a chart where shorter is better", f.label)
			}
		}
	}
}

func TestPageMovesLossesAndTiesToTheirOwnSection(t *testing.T) {
	page := render(results{Reference: "etcd", Samples: []sample{
		{Row: lonePut, Server: rusdName, Rate: 1020, P99: 3, CPU: 0.2},
		{Row: lonePut, Server: "etcd", Rate: 1000, P99: 2, CPU: 0.4},
	}})[pageFile]
	wins, losses, _ := strings.Cut(page, "## Where rusd is no better")
	if !strings.Contains(wins, "| 0.2 ms | 0.4 ms |") || strings.Contains(wins, "Large stores") {
		t.Errorf("wrong wins:\n%s", wins)
	}
	for _, want := range []string{"2 of the 3 figures", "| 1,020/s | 1,000/s |", "| 3 ms | 2 ms |"} {
		if !strings.Contains(losses, want) {
			t.Errorf("%q is not in:\n%s", want, losses)
		}
	}
}

func TestPageStartsWithAllKubernetesFigures(t *testing.T) {
	page := render(results{Reference: "etcd", Samples: []sample{
		{Row: lonePut, Server: rusdName, Rate: 2000},
		{Row: lonePut, Server: "etcd", Rate: 1000},
		{Row: largeCluster, Server: rusdName, Written: 40 * 1000.0 / 1024, Switches: 3},
		{Row: largeCluster, Server: "etcd", Written: 20 * 1000.0 / 1024, Switches: 9},
	}})[pageFile]
	first := strings.Split(page, "\n## ")[1]
	for _, want := range []string{"Kubernetes workload\n", "| 40 KiB | 20 KiB |", "| 3 | 9 |"} {
		if !strings.Contains(first, want) {
			t.Errorf("%q is not in:\n%s", want, first)
		}
	}
}

func TestReportUpdatesDocsOnlyAfterAnUnfilteredRun(t *testing.T) {
	samples := []sample{{Row: lonePut, Server: rusdName, Rate: 2}, {Row: lonePut, Server: "etcd", Rate: 1}}
	for want, runs := range map[bool][]options{
		true:  {{}, {full: true}},
		false: {{quick: true}, {only: "put"}, {beside: "old"}, {against: noCheckpoints}},
	} {
		for _, o := range runs {
			o.root = t.TempDir()
			report(o, "etcd", samples)
			if _, err := os.Stat(filepath.Join(o.root, "docs", resultsFile)); (err == nil) != want {
				t.Errorf("%+v: want a data file: %v, got %v", o, want, err)
			}
		}
	}
}

func TestPageShowsTheLowerBoundAndDelayedReads(t *testing.T) {
	page := render(results{Reference: "etcd", Samples: []sample{
		{Row: largeCluster, Server: rusdName, Device: 30 * 1000.0 / 1024},
		{Row: largeCluster, Server: "etcd", Device: 20 * 1000.0 / 1024},
		{Row: lowerBoundName(defaultNodes), Server: rusdName, CPU: 0.2, Switches: 12},
		{Row: readsLine, Of: distantCluster, Server: rusdName, P99: 65},
		{Row: readsLine, Of: distantCluster, Server: "etcd", P99: 130},
	}})[pageFile]
	for _, want := range []string{"device per call | 30 KiB | 20 KiB |", "0.2 ms of CPU time and 12 context switches", "read p99 | 65 ms | 130 ms |"} {
		if !strings.Contains(page, want) {
			t.Errorf("%q is not in:\n%s", want, page)
		}
	}
}
