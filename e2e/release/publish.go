package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"rusd/e2e/markdown"
	"rusd/e2e/step"
)

// The files that publishing writes, relative to the repository.
const (
	publishedRecord = "docs/release.json"
	readmePage      = "README.md"
	testingPage     = "docs/testing.md"
	benchmarkPage   = "docs/benchmarks.md"
	benchmarkAssets = "docs/benchmarks/"
)

// isPublished reports whether publishing writes the file.
func isPublished(path string) bool {
	return slices.Contains([]string{publishedRecord, readmePage, testingPage, benchmarkPage}, path) || strings.HasPrefix(path, benchmarkAssets)
}

// publishComplete publishes the result, and fails instead unless all checks have passed.
func (r *runner) publishComplete(all []check) {
	if pending := r.record.pending(all); len(pending) > 0 {
		step.Failf("not published, since these have not passed: %v", pending)
	}
	r.publish(all)
}

// publish copies the result into docs, writes the tables of the README and the testing page from it, and merges the
// benchmarks that ran on this machine into their page. Those of another machine were published there.
func (r *runner) publish(all []check) {
	// The previous table names its own commit, and tells a reader more than one in which no suite has run.
	if slices.ContainsFunc(all, func(c check) bool { return r.record.Checks[c.name].Suite != nil }) {
		markdown.ReplaceBlock(filepath.Join(r.root, readmePage), "tiers", suiteTable(&r.record, all))
	}
	markdown.ReplaceBlock(filepath.Join(r.root, readmePage), "checks", checkSummary(&r.record, all))
	markdown.ReplaceBlock(filepath.Join(r.root, testingPage), "release", checkTable(&r.record, all))
	r.record.write(filepath.Join(r.root, publishedRecord))
	for _, c := range all {
		page := filepath.Join(r.out, c.name)
		if _, err := os.Stat(page); err != nil || !c.benchmarks || !r.record.Checks[c.name].Passed {
			continue
		}
		output, err := exec.Command(filepath.Join(r.root, "scripts", "bench.sh"), "--merge-page", page).CombinedOutput()
		step.Mustf(err, "publishing %s: %s", c.name, output)
	}
}
