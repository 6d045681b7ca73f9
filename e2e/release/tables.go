package main

import (
	"fmt"
	"path/filepath"

	"rusd/e2e/markdown"
	"rusd/e2e/step"
)

// tieredSuite is the suite whose tiers the README shows. Its last tier is all of it.
const tieredSuite = "3.5"

// publish copies a complete result into docs, and writes the tables of the README and the testing page from it.
func publish(root string, r *record, all []check) {
	if pending := r.pending(all); len(pending) > 0 {
		step.Failf("not published, since these have not passed: %v", pending)
	}
	markdown.ReplaceBlock(filepath.Join(root, "README.md"), "tiers", suiteTable(r, all))
	markdown.ReplaceBlock(filepath.Join(root, "docs", "testing.md"), "release", checkTable(r, all))
	r.write(filepath.Join(root, "docs", "release.json"))
}

func suiteTable(r *record, all []check) string {
	text := fmt.Sprintf("etcd's end-to-end suites on the packaged build of `%.10s`, by [`make release-check`](docs/testing.md#releases) "+
		"on %d cores:\n\n| Suite | Tests | etcd passes | rusd passes of those |\n|---|--:|--:|--:|\n", r.Commit, r.Cores)
	for _, c := range all {
		suite := r.Checks[c.name].Suite
		if suite == nil {
			continue
		}
		counted := suite.Passed + suite.Failed
		text += fmt.Sprintf("| **%s** | %d | %d | %d |\n", suite.Versions.Suite, counted+len(suite.Apart), counted, suite.Passed)
		if c.suite == tieredSuite {
			for _, tier := range suite.Tiers[:len(suite.Tiers)-1] {
				text += fmt.Sprintf("| Tier %d: %s | %d | %d | %d |\n", tier.Tier, tier.Name, tier.Tests, tier.Run, tier.Passed)
			}
		}
	}
	return text
}

func checkTable(r *record, all []check) string {
	text := fmt.Sprintf("All checks have passed on `%.10s`, on %d cores. [release.json](release.json) also names the tests that "+
		"etcd fails or skips.\n\n| Check | Seconds | Failed runs before |\n|---|--:|--:|\n", r.Commit, r.Cores)
	for _, c := range all {
		text += fmt.Sprintf("| `%s` | %d | %d |\n", c.name, r.Checks[c.name].Seconds, r.Checks[c.name].Failures)
	}
	return text
}
