package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"rusd/e2e/step"
)

// A mergedRun is a later run with --merge. Its rows replace those of the same names in earlier runs.
type mergedRun struct {
	runInfo
	Rows []string `json:"rows"`
}

// rowName is the row that a sample belongs to, also if it is of a further line.
func (s sample) rowName() string { return cmp.Or(s.Of, s.Row) }

var patchNumber = regexp.MustCompile(`(\d+\.\d+)\.\d+$`)

// withoutPatch turns "etcd 3.7.4" into "etcd 3.7".
func withoutPatch(reference string) string { return patchNumber.ReplaceAllString(reference, "$1") }

// referenceTitle names the other server of all runs: without its patch number, if they differ in it.
func (r results) referenceTitle() string {
	if slices.ContainsFunc(r.Merged, func(run mergedRun) bool { return run.Reference != r.Reference }) {
		return withoutPatch(r.Reference)
	}
	return r.Reference
}

// requireReference fails unless a run against this server may be merged: the page has one column, for one minor version.
func (r results) requireReference(reference string) {
	if withoutPatch(reference) != withoutPatch(r.Reference) {
		step.Failf("--merge: the page compares with %s, and this run with %s", r.Reference, reference)
	}
}

// merge returns r with the rows of a later run. A row is replaced whole, with both servers and all rounds and lines.
func (r results) merge(later results) results {
	r.requireReference(later.Reference)
	added := mergedRun{runInfo: later.runInfo}
	for _, s := range later.Samples {
		if !slices.Contains(added.Rows, s.rowName()) {
			added.Rows = append(added.Rows, s.rowName())
		}
	}
	isReplaced := func(row string) bool { return slices.Contains(added.Rows, row) }
	retained := slices.DeleteFunc(slices.Clone(r.Samples), func(s sample) bool { return isReplaced(s.rowName()) })
	if len(retained) == 0 {
		return later
	}
	var runs []mergedRun
	for _, run := range r.Merged {
		if run.Rows = slices.DeleteFunc(slices.Clone(run.Rows), isReplaced); len(run.Rows) > 0 {
			runs = append(runs, run)
		}
	}
	r.Samples, r.Merged = append(retained, later.Samples...), append(runs, added)
	// A first run without rows gives way to the next, or the page would still name its commit.
	if !slices.ContainsFunc(r.Samples, func(s sample) bool { return r.runIndex(s.rowName()) == 0 }) {
		r.runInfo, r.Merged, r.Provenance = r.Merged[0].runInfo, r.Merged[1:], ""
	}
	return r
}

// runs returns the full run and then the merged ones.
func (r results) runs() []runInfo {
	all := []runInfo{r.runInfo}
	for _, run := range r.Merged {
		all = append(all, run.runInfo)
	}
	return all
}

// runIndex returns the index in runs of the run that measured a row.
func (r results) runIndex(row string) int {
	return 1 + slices.IndexFunc(r.Merged, func(run mergedRun) bool { return slices.Contains(run.Rows, row) })
}

// runLabel names the commit and build that a row was measured with. It is empty if the page has only one run.
func (r results) runLabel(row string) string {
	if len(r.Merged) == 0 {
		return ""
	}
	run := r.runs()[r.runIndex(row)]
	return fmt.Sprintf("`%s`, %s", run.Commit, run.Build)
}

// tableLine is a line of the page's table. The last cell is left out if the page has only one run.
func (r results) tableLine(label, rusd, reference, run string) string {
	cells := []string{label, rusd, reference}
	if len(r.Merged) > 0 {
		cells = append(cells, run)
	}
	return "| " + strings.Join(cells, " | ") + " |\n"
}

func (r results) tableHead() string {
	return r.tableLine("Measure", rusdName, r.referenceTitle(), "Run") + r.tableLine("---", "--:", "--:", "--:")
}

// shownRuns returns the indexes of the runs that have a figure on the page, in order.
func (r results) shownRuns(groups []tableGroup) (shown []int) {
	for _, group := range groups {
		for _, c := range group.figures {
			shown = append(shown, r.runIndex(c.row))
		}
	}
	for _, s := range r.Samples {
		if s.Row == kubernetesOverhead || s.Row == putOverhead {
			shown = append(shown, r.runIndex(s.Row))
		}
	}
	slices.Sort(shown)
	return slices.Compact(shown)
}

// runNumber is the page's number of the run that measured a row.
func (r results) runNumber(shown []int, row string) int {
	return slices.Index(shown, r.runIndex(row)) + 1
}

func (r results) runList(shown []int) (text string) {
	for i, index := range shown {
		run := r.runs()[index]
		text += fmt.Sprintf("- **Run %d:** commit `%s`, built by %s, against %s. %s, %s, %s.\n  `%s`\n",
			i+1, run.Commit, run.Build, run.Reference, run.Hardware, run.Date, run.roundsText(), run.Command)
	}
	return text
}

func (run runInfo) roundsText() string {
	if run.Rounds == 1 {
		return "one round"
	}
	return fmt.Sprintf("%d rounds", run.Rounds)
}
