// Package markdown rewrites the generated parts of documents.
package markdown

import (
	"os"
	"regexp"

	"rusd/e2e/step"
)

// ReplaceBlock replaces the lines between <!-- NAME:begin … --> and <!-- NAME:end -->.
func ReplaceBlock(path, name, text string) {
	page := string(step.Get(os.ReadFile(path)))
	found := regexp.MustCompile(`(?s)<!-- ` + name + `:begin.*?-->\n(.*?)<!-- ` + name + `:end -->`).FindStringSubmatchIndex(page)
	if found == nil {
		step.Failf("%s has no block %q", path, name)
	}
	step.Must(os.WriteFile(path, []byte(page[:found[2]]+text+page[found[3]:]), 0o644))
}
