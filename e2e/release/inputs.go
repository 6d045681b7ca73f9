package main

import (
	"crypto/sha256"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"rusd/e2e/step"
)

// This file ties the result of a check to what it depends on. A file that some checks list as their own concerns only
// them. Every other file, and the toolchain, concerns all: the server's sources, lock files, build scripts, the shared
// harness and etcd's versions.

// matches reports whether a pattern names the file or, if it ends with a slash, a directory above it. It may have one
// star, which stands for any text, slashes included.
func matches(pattern, path string) bool {
	before, after, hasStar := strings.Cut(pattern, "*")
	rest, begins := strings.CutPrefix(path, before)
	switch {
	case !begins:
		return false
	case strings.HasSuffix(pattern, "/"):
		return strings.Contains(rest, after)
	case hasStar:
		return strings.HasSuffix(rest, after)
	}
	return rest == ""
}

func (c check) lists(path string) bool {
	return slices.ContainsFunc(c.files, func(pattern string) bool { return matches(pattern, path) })
}

// isShared reports whether a change of the file voids every result.
func isShared(path string, all []check) bool {
	return !isPublished(path) && !slices.ContainsFunc(all, func(c check) bool { return c.lists(path) })
}

// inputs are digests of what the results depend on.
type inputs struct {
	shared string
	// ofCheck includes shared.
	ofCheck map[string]string
}

// readInputs digests the commit that is checked out.
func (r *runner) readInputs(all []check) inputs {
	entries := strings.Split(r.git("ls-tree", "-r", "-z", r.head), "\x00")
	digest := func(first string, includes func(path string) bool) string {
		hash := sha256.New()
		fmt.Fprintln(hash, first)
		for _, entry := range entries {
			if _, path, isFile := strings.Cut(entry, "\t"); isFile && !isPublished(path) && includes(path) {
				fmt.Fprintln(hash, entry)
			}
		}
		return fmt.Sprintf("%.8x", hash.Sum(nil))
	}
	found := inputs{digest(toolchain(), func(path string) bool { return isShared(path, all) }), map[string]string{}}
	for _, c := range all {
		found.ofCheck[c.name] = digest(found.shared+c.script, func(path string) bool { return c.readsAllFiles || c.lists(path) })
	}
	return found
}

// toolchain returns the versions of the compilers.
func toolchain() string {
	output, err := exec.Command("sh", "-c", "rustc --version && go env GOVERSION").Output()
	step.Mustf(err, "asking for the versions of Rust and Go")
	return string(output)
}
