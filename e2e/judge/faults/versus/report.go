package versus

import (
	"fmt"
	"slices"
	"strings"
)

// Columns of the summary besides those of single faults.
const (
	combinedFaults faultGroup = "Pairs"
	allFaults      faultGroup = "All"
)

var summaryColumns = []faultGroup{diskFaults, fileFaults, networkFaults, processFaults, operatorFaults, combinedFaults, allFaults}

// summary adds up runs by the group of their fault.
type summary map[faultGroup]*groupTotal

type groupTotal struct {
	schedules  int
	etcd, rusd counts
}

func (t summary) add(s schedule, r run) {
	groups := []faultGroup{allFaults}
	if len(s.faults) == 1 {
		groups = append(groups, s.faults[0].group)
	} else if len(s.faults) > 1 {
		groups = append(groups, combinedFaults)
	}
	for _, group := range groups {
		if t[group] == nil {
			t[group] = &groupTotal{etcd: counts{}, rusd: counts{}}
		}
		t[group].schedules++
		t[group].etcd.add(r.etcd.Counts)
		t[group].rusd.add(r.rusd.Counts)
	}
}

// String returns a Markdown table.
func (t summary) String() string {
	var table strings.Builder
	row := func(title string, cell func(faultGroup) string) {
		table.WriteString("| " + title + " |")
		for _, group := range summaryColumns {
			if t[group] != nil {
				table.WriteString(" " + cell(group) + " |")
			}
		}
		table.WriteString("\n")
	}
	row("etcd / rusd", func(group faultGroup) string { return string(group) })
	row("---", func(faultGroup) string { return "--:" })
	row("Schedules", func(group faultGroup) string { return fmt.Sprint(t[group].schedules) })
	for _, c := range slices.Concat(volumeCounts, wrongResultCounts, availabilityCounts) {
		row(string(c), func(group faultGroup) string { return versusCell(c, t[group].etcd, t[group].rusd) })
	}
	return table.String()
}

func versusCell(c count, etcd, rusd counts) string {
	return c.format(etcd[c]) + " / " + c.format(rusd[c])
}

// describe returns the lines that tell what happened in a run: the counts that are not zero, etcd's wrong results, the
// most frequent error of each server, and the steps that were left out.
func (r run) describe() (lines []string) {
	var cells []string
	for _, c := range availabilityCounts {
		if r.etcd.Counts[c]+r.rusd.Counts[c] > 0 {
			cells = append(cells, fmt.Sprintf("%s: %s", c, versusCell(c, r.etcd.Counts, r.rusd.Counts)))
		}
	}
	lines = []string{"etcd / rusd: " + strings.Join(cells, "; ")}
	if r.isVoid() {
		lines = append(lines, "void: "+r.whyVoid())
	}
	for _, c := range wrongResultCounts {
		if wrong := r.etcd.Counts[c]; wrong > 0 {
			lines = append(lines, fmt.Sprintf("etcd: %s: %.0f: %.200s", c, wrong, r.etcd.Examples[c]))
		}
	}
	return slices.Concat(lines, r.etcd.remarks("etcd"), r.rusd.remarks("rusd"))
}

func (o outcome) remarks(server string) (lines []string) {
	for _, note := range o.Notes {
		lines = append(lines, server+": "+note)
	}
	mostFrequent := ""
	for text, times := range o.Errors {
		if times > o.Errors[mostFrequent] {
			mostFrequent = text
		}
	}
	if mostFrequent != "" {
		lines = append(lines, fmt.Sprintf("%s: %d times %.200s", server, o.Errors[mostFrequent], mostFrequent))
	}
	return lines
}
