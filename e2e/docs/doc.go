// Package docs checks the repository's Markdown: links and anchors resolve, and the flags, variables and metrics that
// it names exist. It reads only files, so it needs no rusd binary and no network.
package docs
