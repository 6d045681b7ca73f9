package main

import (
	"fmt"
	"path/filepath"

	"rusd/e2e/markdown"
)

// readmeHeadline is the README's paragraph of figures; empty if the results lack one of them. Both servers keep up
// with its load, so that the latency is not that of a saturated machine.
func (r results) readmeHeadline() string {
	figures := r.selected([]selection{
		{row: slowDiskCluster138, column: p50}, readmeCPU,
	})
	if len(figures) < 2 {
		return ""
	}
	both := func(c comparison) string {
		rusd, reference := c.texts()
		return rusd + " instead of " + reference
	}
	run, rounds := r.runs()[r.runIndex(slowDiskCluster138)], "one round"
	if run.Rounds > 1 {
		rounds = fmt.Sprintf("the median of %d rounds", run.Rounds)
	}
	return fmt.Sprintf("Under the synthetic load of 2,000 Kubernetes 1.38 nodes, with 8 ms added to each fsync, the median write takes\n"+
		"%s, and three members together need %s of CPU time per call.\n"+
		"That is %s of `%s` (%s) against %s, on %s, which also run the load; see the\n[method](docs/benchmarks.md#method).\n",
		both(figures[0]), both(figures[1]), rounds, run.Commit, run.Build, run.Reference, run.Hardware)
}

// publishInRepository writes the page in docs, and the README's figures.
func publishInRepository(root string, r results) {
	publish(filepath.Join(root, "docs"), r)
	if text := r.readmeHeadline(); text != "" {
		markdown.ReplaceBlock(filepath.Join(root, "README.md"), "figures", text)
	}
}
