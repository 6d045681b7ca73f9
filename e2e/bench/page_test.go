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
	for _, s := range slices.Concat([]section{{title: "chart", figures: headlines}}, sections, pageGroups) {
		for _, f := range s.figures {
			if !slices.ContainsFunc(rows, func(r row) bool { return r.name == f.row }) {
				t.Errorf("%s: there is no row %q", f.label, f.row)
			}
			if !isOnPage(f.row) {
				t.Errorf("%s: --full does not measure %q", f.label, f.row)
			}
			if s.title == "chart" && f.column == requestsPerSecond {
				t.Errorf("%s: a rate in a chart where shorter is better", f.label)
			}
		}
	}
}

func TestPageMovesLossesAndTiesToTheirOwnSection(t *testing.T) {
	page := render(results{runInfo: runInfo{Reference: "etcd"}, Samples: []sample{
		{Row: lonePut, Server: rusdName, Rate: 1020, P99: 3, CPU: 0.2},
		{Row: lonePut, Server: "etcd", Rate: 1000, P99: 2, CPU: 0.4},
	}})[pageFile]
	wins, losses, _ := strings.Cut(page, "**Also no better**")
	if !strings.Contains(wins, "| 0.2 ms | 0.4 ms |") || strings.Contains(wins, "Failures") {
		t.Errorf("wrong wins:\n%s", wins)
	}
	for _, want := range []string{"2 of the 3 figures", "| 1,020/s | 1,000/s |", "| 3 ms | 2 ms |"} {
		if !strings.Contains(losses, want) {
			t.Errorf("%q is not in:\n%s", want, losses)
		}
	}
}

func TestPageHasOneTableAndTheChartTenFigures(t *testing.T) {
	r := loadResults(step.Get(os.Getwd()) + "/../../docs")
	if page := render(r)[pageFile]; strings.Count(page, "| --- |") != 1 {
		t.Errorf("got:\n%s", page)
	}
	if figures := r.selected(headlines); len(figures) != 10 {
		t.Errorf("the chart has %+v", figures)
	}
}

func TestPageDescribesOnlyTheRunsThatItShows(t *testing.T) {
	page := render(resultsAt("aaa", 1, lonePut).merge(resultsAt("bbb", 2, clusterPuts)))[pageFile]
	if !strings.Contains(page, "`aaa`") || strings.Contains(page, "`bbb`") {
		t.Errorf("got:\n%s", page)
	}
}

func TestLargestStoreFitsThreeTimes(t *testing.T) {
	for _, c := range []struct {
		wanted    int
		freeBytes int64
		want      int
	}{{eksObjects, 1e12, eksObjects}, {eksObjects, 64e9, 4e6}, {eksObjects, 63e9, 4e6}, {eksObjects, 1536e6, 1e5}, {5000, 64e9, 5000}} {
		if got := objectsThatFit(c.wanted, c.freeBytes); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestReportUpdatesDocsOnlyAfterAnUnfilteredRun(t *testing.T) {
	samples := []sample{{Row: lonePut, Server: rusdName, Rate: 2}, {Row: lonePut, Server: "etcd", Rate: 1}}
	for want, runs := range map[bool][]options{
		true:  {{}, {full: true}},
		false: {{quick: true}, {only: "put"}, {beside: "old"}, {against: noCheckpoints}, {full: true, page: t.TempDir()}},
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

func TestReadmeHasTheHeadlineOfTheDataFile(t *testing.T) {
	root := step.Get(os.Getwd()) + "/../../"
	want := loadResults(root + "docs").readmeHeadline()
	if want == "" || !strings.Contains(string(step.Get(os.ReadFile(root+"README.md"))), want) {
		t.Errorf("README.md lacks %q: run make bench ARGS=--render", want)
	}
}

func TestPageSaysWhenNoContainerIsLargeEnough(t *testing.T) {
	page := render(results{runInfo: runInfo{Reference: "etcd"}, Samples: []sample{
		{Row: smallestContainer, Server: rusdName, Group: 64}, {Row: smallestContainer, Server: "etcd"},
	}})[pageFile]
	if strings.Count(page, "smallest container for a member | 64 MiB | over 1,024 MiB |") != 1 {
		t.Errorf("the figure must stand once:\n%s", page)
	}
}
