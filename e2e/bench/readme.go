package main

import (
	"fmt"
	"path/filepath"

	"rusd/e2e/markdown"
)

// readmeHeadline is the README's paragraph of figures; empty if the results lack one of them.
func (r results) readmeHeadline() string {
	figures := r.selected([]selection{
		{row: largeCluster, column: cpuPerThousand}, {row: largeCluster, column: p99},
	})
	if len(figures) < 2 {
		return ""
	}
	both := func(c comparison) string {
		rusd, reference := c.texts()
		return rusd + " instead of " + reference
	}
	run := r.runs()[r.runIndex(largeCluster)]
	return fmt.Sprintf("Under the synthetic load of 5,000 Kubernetes nodes, with three compactions, three members need %s\n"+
		"of CPU time per call. The p99 of writes is %s.\n"+
		"These are medians of %d rounds of `%s` (%s) in turns with %s, on %s; see the\n[method](docs/benchmarks.md#method).\n",
		both(figures[0]), both(figures[1]), run.Rounds, run.Commit, run.Build, r.Reference, run.Hardware)
}

// publishInRepository writes the page in docs, and the README's figures.
func publishInRepository(root string, r results) {
	publish(filepath.Join(root, "docs"), r)
	if text := r.readmeHeadline(); text != "" {
		markdown.ReplaceBlock(filepath.Join(root, "README.md"), "figures", text)
	}
}
