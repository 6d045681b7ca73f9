package main

import (
	"path/filepath"
	"strings"
	"testing"

	"rusd/e2e/step"
)

// resultsAt has each row with rusd's CPU time as given, and etcd's at 9.
func resultsAt(commit string, cpu float64, rows ...string) results {
	r := results{runInfo: runInfo{Commit: commit, Build: "build of " + commit, Reference: "etcd"}}
	for _, row := range rows {
		r.Samples = append(r.Samples, sample{Row: row, Server: rusdName, CPU: cpu}, sample{Row: row, Server: "etcd", CPU: 9},
			sample{Row: "– line of " + commit, Of: row, Server: rusdName})
	}
	return r
}

func TestMergeReplacesWholeRowsAndLabelsEachFigure(t *testing.T) {
	merged := resultsAt("aaa", 1, lonePut, manyPuts, largeCluster138).merge(resultsAt("bbb", 2, manyPuts)).
		merge(resultsAt("ccc", 3, manyPuts, largeCluster138)).merge(resultsAt("ddd", 4, largeCluster138))
	if len(merged.Samples) != 9 || len(merged.Merged) != 2 {
		t.Errorf("%d samples and %d merged runs, want 9 and 2", len(merged.Samples), len(merged.Merged))
	}
	files := render(merged)
	for _, want := range []string{
		"1 client | 1 ms | 9 ms | 1 |", "1,000 clients | 3 ms | 9 ms | 2 |", "per call | 4 ms | 9 ms | 3 |",
		"**Run 1:** commit `aaa`, built by build of aaa", "**Run 2:** commit `ccc`", "**Run 3:** commit `ddd`",
	} {
		if !strings.Contains(files[pageFile], want) {
			t.Errorf("%q is not in:\n%s", want, files[pageFile])
		}
	}
	if chart := files[assetsDir+"/summary.svg"]; !strings.Contains(chart, "aaa") || !strings.Contains(chart, "ddd") {
		t.Errorf("the chart does not name its commits:\n%s", chart)
	}
}

func TestMergeOfAllRowsIsOneRun(t *testing.T) {
	if r := resultsAt("aaa", 1, lonePut).merge(resultsAt("bbb", 2, lonePut)); r.Commit != "bbb" || len(r.Merged) > 0 {
		t.Errorf("got %+v", r)
	}
}

func TestMergeForgetsARunWithoutRows(t *testing.T) {
	merged := resultsAt("aaa", 1, lonePut, manyPuts).merge(resultsAt("bbb", 2, lonePut)).merge(resultsAt("ccc", 3, manyPuts))
	page := render(merged)[pageFile]
	if strings.Contains(page, "aaa") || !strings.Contains(page, "1 client | 2 ms | 9 ms | 1 |") || !strings.Contains(page, "**Run 1:** commit `bbb`") {
		t.Errorf("got:\n%s", page)
	}
}

func TestMergePageKeepsTheOtherRows(t *testing.T) {
	o := options{root: t.TempDir(), mergePage: t.TempDir()}
	docs := filepath.Join(o.root, "docs")
	publish(docs, resultsAt("aaa", 1, lonePut, manyPuts))
	publish(o.mergePage, resultsAt("bbb", 2, manyPuts))
	bench(o)
	bench(o)
	if r := loadResults(docs); !strings.HasPrefix(r.runLabel(lonePut), "`aaa`") || !strings.HasPrefix(r.runLabel(manyPuts), "`bbb`") {
		t.Errorf("got %+v", r)
	}
}

func TestHeadlinesAndTheRestAreTheWholePage(t *testing.T) {
	for _, r := range rowsOf(options{nodes: defaultNodes}) {
		leads, follows := options{onlyHeadlines: true}.fullHas(r.name), options{skipHeadlines: true}.fullHas(r.name)
		if leads && follows || (leads || follows) != isOnPage(r.name) {
			t.Errorf("%s: among the headlines %t, among the rest %t", r.name, leads, follows)
		}
	}
}

func TestMergeRejectsAnotherReference(t *testing.T) {
	if step.Try(func() { resultsAt("aaa", 1, lonePut).merge(results{runInfo: runInfo{Reference: "etcd 3.5"}}) }) == nil {
		t.Error("it was merged")
	}
}

func TestMergeRejectsRunsThatCannotBePublished(t *testing.T) {
	for _, o := range []options{
		{}, {only: "put", quick: true}, {only: "put", beside: "old"}, {only: "put", render: true}, {only: "put", against: noCheckpoints},
		{only: "put", binary: "rusd", commit: "aaa"}, {only: "put", binary: "rusd", build: "make release"},
	} {
		if step.Try(o.checkMerge) == nil {
			t.Errorf("%+v was accepted", o)
		}
	}
	step.Must(step.Try(options{only: "put", binary: "rusd", commit: "aaa", build: "make release"}.checkMerge))
}

func TestReportMergesIntoTheDataFile(t *testing.T) {
	o := options{root: t.TempDir(), merge: true, only: "put", binary: "rusd", commit: "bbb", build: "make release"}
	docs := filepath.Join(o.root, "docs")
	publish(docs, resultsAt("aaa", 1, lonePut, manyPuts))
	report(o, "etcd", resultsAt("", 2, manyPuts).Samples)
	r := loadResults(docs)
	if r.runLabel(lonePut) != "`aaa`, build of aaa" || r.runLabel(manyPuts) != "`bbb`, `make release`" {
		t.Errorf("got %+v", r)
	}
}

func TestMakeCommandQuotesArgumentsAndHidesPaths(t *testing.T) {
	got := makeCommand([]string{"--root", "/a", "--binary", "/b/rusd", "-out=/c", "--run", "5,000 nodes$|fsync", "--merge"})
	if want := `make bench ARGS="--binary PROGRAM -out=FILE --run '5,000 nodes\$\$|fsync' --merge"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMergeTakesANewerPatchReleaseOfEtcd(t *testing.T) {
	against := func(reference string, r results) results {
		r.Reference, r.Samples[1].Server = reference, reference
		return r
	}
	older := against("etcd 3.7.4", resultsAt("aaa", 1, lonePut))
	page := render(older.merge(against("etcd 3.7.5", resultsAt("bbb", 2, manyPuts))))[pageFile]
	for _, want := range []string{
		"| Measure | rusd | etcd 3.7 |", "| 1 ms | 9 ms | 1 |", "| 2 ms | 9 ms | 2 |",
		"against etcd 3.7.4", "against etcd 3.7.5",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q:\n%s", want, page)
		}
	}
	if step.Try(func() { older.requireReference("etcd 3.6.18") }) == nil {
		t.Error("another minor version was accepted")
	}
}
