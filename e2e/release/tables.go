package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// tieredSuite is the suite whose tiers the README shows. Its last tier is all of it.
const tieredSuite = "3.5"

// suiteTable is the README's table of etcd's suites.
func suiteTable(r *record, all []check) string {
	text := fmt.Sprintf("etcd's own end-to-end suites, on the packaged build of `%.10s` and on etcd, with %s cores:\n\n"+
		"| Suite | Tests | etcd passes | rusd passes of those |\n|---|--:|--:|--:|\n", r.Commit, r.cores())
	for _, c := range all {
		suite := r.Checks[c.name].Suite
		if suite == nil {
			if c.suite != "" {
				text += fmt.Sprintf("| **%s** | | | not run |\n", c.suite)
			}
			continue
		}
		counted := suite.Passed + suite.Failed
		text += fmt.Sprintf("| **%s** | %d | %d | %d |\n", suite.Versions.Suite, counted+len(suite.Apart), counted, suite.Passed)
		if c.suite == tieredSuite {
			for _, tier := range suite.Tiers[:len(suite.Tiers)-1] {
				text += fmt.Sprintf("| Tier %d: %s | %d | %d | %d |\n", tier.Tier, tier.Name, tier.Tests, tier.Run, tier.Passed)
			}
			last := suite.Tiers[len(suite.Tiers)-1].Tier
			text += fmt.Sprintf("| Tier %d: these and all others | %d | %d | %d |\n", last, counted+len(suite.Apart), counted, suite.Passed)
		}
	}
	return text
}

// checkSummary is the README's count of the checks that have passed, with the names of those that have failed.
func checkSummary(r *record, all []check) string {
	text := fmt.Sprintf("%s checks of [`make release-check`](docs/testing.md#releases) have passed on `%.10s`.\n", r.share(all), r.Commit)
	if failed := slices.DeleteFunc(r.pending(all), func(name string) bool { return !r.Checks[name].hasFailed() }); len(failed) > 0 {
		text += "Failed: `" + strings.Join(failed, "`, `") + "`.\n"
	}
	return text
}

// checkTable is the testing page's part of the result.
func checkTable(r *record, all []check) string {
	text := fmt.Sprintf("%s checks have passed on `%.10s`, with %s cores. [release.json](release.json) has each one's time and failed\n"+
		"runs, and the tests that etcd fails or skips.", r.share(all), r.Commit, r.cores())
	if builds := len(r.distinct(func(o outcome) string { return o.ProgramSHA256 })); builds > 1 {
		text += fmt.Sprintf(" The checks ran on %d builds of that commit.", builds)
	}
	text += "\n"
	var failed, notRun []string
	for _, c := range all {
		if o := r.Checks[c.name]; o.hasFailed() {
			failed = append(failed, "`"+c.name+"`")
		} else if !o.Passed {
			notRun = append(notRun, "`"+c.name+"`")
		}
	}
	if len(failed) > 0 {
		text += "\n**Failed:** " + strings.Join(failed, ", ") + ".\n"
	}
	if len(notRun) > 0 {
		text += "\nNot run on that commit: " + strings.Join(notRun, ", ") + ".\n"
	}
	return text
}

// share says how many of the checks have passed: "All 30" or "12 of the 30".
func (r *record) share(all []check) string {
	if pending := len(r.pending(all)); pending > 0 {
		return fmt.Sprintf("%d of the %d", len(all)-pending, len(all))
	}
	return fmt.Sprintf("All %d", len(all))
}

// cores names the sizes of the machines that ran checks: "2" or "2 or 4".
func (r *record) cores() string {
	return strings.Join(r.distinct(func(o outcome) string { return strconv.Itoa(o.Cores) }), " or ")
}

// distinct returns the values of a field in the checks that have run, sorted and each once.
func (r *record) distinct(field func(outcome) string) (values []string) {
	for _, o := range r.Checks {
		if o.Inputs != "" && field(o) != "" {
			values = append(values, field(o))
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}
