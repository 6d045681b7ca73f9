package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// baselines are parts of the names of lines that measure the machine or the client, and no server.
var baselines = []string{bareLine, theClient, plainCopy, besideCopy, oomKilled, "syncs of a file", "reads of 4 KiB from the file"}

// margin is the share by which rusd must beat the other server to count as better.
const margin = 0.05

// A comparison is one figure of both servers. It is zero for a server that no container was large enough for.
type comparison struct {
	label, column   string
	rusd, reference float64
	// row is the name of the row, and run its results.runLabel.
	row, run string
}

func (c comparison) better() bool {
	if c.rusd == 0 || c.reference == 0 {
		return c.rusd > 0
	}
	if c.column == requestsPerSecond {
		return c.rusd >= c.reference*(1+margin)
	}
	return c.rusd <= c.reference*(1-margin)
}

// texts formats both values in the same unit.
func (c comparison) texts() (rusd, reference string) {
	unit, divisor := " ms", 1.0 // Also CPU seconds per 1,000 requests, which are milliseconds per request.
	switch {
	case c.column == requestsPerSecond:
		unit = "/s"
	case slices.Contains([]string{peakMemory, anonymousMemory, groupMemory, onDisk}, c.column):
		unit = " MiB"
	case c.column == writtenPerThousand || c.column == devicePerThousand:
		unit, divisor = " KiB", 1000.0/1024 // Per request.
	case c.column == contextSwitches:
		unit = ""
	case min(c.rusd, c.reference) >= 1000:
		unit, divisor = " s", 1000
	}
	text := func(value float64) string {
		if value == 0 {
			return "over " + rounded(float64(slices.Max(containerSizes))) + unit
		}
		return rounded(value/divisor) + unit
	}
	return text(c.rusd), text(c.reference)
}

// rounded has three significant digits below 100, and none after the point from there on.
func rounded(value float64) string {
	if value < 100 {
		return strconv.FormatFloat(value, 'g', 3, 64)
	}
	text := strconv.Itoa(int(math.Round(value)))
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// compare reports false unless both servers have the figure.
func (r results) compare(label string, line sample, c column) (comparison, bool) {
	row := line.rowName()
	reference := r.runs()[r.runIndex(row)].Reference
	both := comparison{label, c.head, c.figure(r.Samples, line, rusdName), c.figure(r.Samples, line, reference), row, r.runLabel(row)}
	return both, both.rusd > 0 && both.reference > 0
}

// selected has those of the figures that were measured.
func (r results) selected(figures []selection) (found []comparison) {
	for _, f := range figures {
		i := slices.IndexFunc(r.Samples, func(s sample) bool { return s.is(f.row, f.line) })
		if i < 0 {
			continue
		}
		if both, ok := r.compare(f.label, r.Samples[i], columnNamed(f.column)); ok || f.row == smallestContainer {
			found = append(found, both)
		}
	}
	return found
}

// tally counts all figures of the servers, so that the page's selection cannot hide how often rusd is no better.
func (r results) tally() (all, noBetter int) {
	for _, line := range lines(r.Samples) {
		if slices.ContainsFunc(baselines, func(name string) bool { return strings.Contains(line.Row, name) }) {
			continue
		}
		for _, c := range columns {
			if both, ok := r.compare("", line, c); ok {
				all++
				if !both.better() {
					noBetter++
				}
			}
		}
	}
	return all, noBetter
}

// render returns the pages and the README's chart, by their paths.
func render(r results) map[string]string {
	groups := r.tableGroups()
	runs := r.shownRuns(groups)
	page := pageHead + r.tableHead()
	for _, group := range groups {
		page += r.tableLine("**"+group.title+"**", "", "", "")
		for _, c := range group.figures {
			rusd, reference := c.texts()
			page += r.tableLine(c.label, rusd, reference, strconv.Itoa(r.runNumber(runs, c.row)))
		}
	}
	all, count := r.tally()
	page += fmt.Sprintf("\n## Where rusd is no better\n\nrusd is worse, or less than %.0f%% better, in %d of the %d figures in the data file. "+
		"The table has those that matter most.\n", margin*100, count, all)
	page += r.overhead(runs) + pageMethod + r.runList(runs)
	return map[string]string{
		pageFile: page, casesFile: casesPage(), assetsDir + "/summary.svg": chart(r.referenceTitle(), r.selected(headlines)),
	}
}

// A tableGroup is a heading of the page's table, and the lines below it.
type tableGroup struct {
	title   string
	figures []comparison
}

// tableGroups returns those of pageGroups that were measured, and then the other figures in which rusd is no better.
func (r results) tableGroups() (groups []tableGroup) {
	var shown, noBetter []comparison
	for _, group := range pageGroups {
		figures := r.selected(group.figures)
		groups = append(groups, tableGroup{strings.Replace(group.title, "OBJECTS", rounded(float64(r.objects())), 1), figures})
		shown = append(shown, figures...)
	}
	for _, s := range sections {
		noBetter = append(noBetter, slices.DeleteFunc(r.selected(s.figures), func(c comparison) bool {
			return c.better() || slices.ContainsFunc(shown, c.isSameFigure)
		})...)
	}
	groups = append(groups, tableGroup{"Also no better", noBetter})
	return slices.DeleteFunc(groups, func(group tableGroup) bool { return len(group.figures) == 0 })
}

func (c comparison) isSameFigure(other comparison) bool {
	c.label = other.label
	return c == other
}

// objects returns the size of the store in the row of EKS, or 0.
func (r results) objects() int {
	if i := slices.IndexFunc(r.Samples, func(s sample) bool { return s.is(eksRow, objectsLine) }); i >= 0 {
		return r.Samples[i].Objects
	}
	return 0
}

const generatedNote = `<!-- Written by "make bench". Edit e2e/bench/figures.go or page.go, then run: make bench ARGS=--render -->`

const pageHead = "# Benchmarks\n\n" + generatedNote + `

Lower is better, except for rates. [results.json](` + resultsFile + `) has all cases and rounds.

`

const pageMethod = `
## Method

The servers take turns, each [case](` + casesFile + `) on a fresh data directory, and a figure is the median of its rounds. The
servers and the load generator share the machine. A p99 of a few milliseconds can halve or double between runs.

Memory is summed over the members. Anonymous memory is what the kernel cannot reclaim. RSS, in the data file, overstates
what rusd saves: it counts etcd's mapped database file, but not the page cache that rusd reads through.

`

// casesPage describes the groups of cases.
func casesPage() string {
	text := "# The benchmark's cases\n\n" + generatedNote + "\n\nThese are the cases behind the [benchmarks](../" + pageFile + "). " +
		"They have one member unless stated. The load comes from etcd's own benchmark tool where that can generate it.\n"
	for _, s := range sections {
		text += fmt.Sprintf("\n## %s\n\n%s\n", s.title, s.text)
	}
	return text
}
