package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"rusd/e2e/step"
)

// Paths below the directory of the page.
const (
	pageFile    = "benchmarks.md"
	assetsDir   = "benchmarks"
	casesFile   = assetsDir + "/cases.md"
	resultsFile = assetsDir + "/results.json"
)

// runInfo describes how a run was measured.
type runInfo struct {
	Commit   string `json:"commit"`
	Build    string `json:"build"`
	Command  string `json:"command"`
	Hardware string `json:"hardware"`
	Date     string `json:"date"`
	Rounds   int    `json:"rounds"`
	// Reference is the name of the other server's samples, such as "etcd 3.7.4".
	Reference string `json:"reference"`
}

// results is the data file: one run, and the later runs that were merged into it.
type results struct {
	// runInfo describes the rows that no merged run lists.
	runInfo
	Merged []mergedRun `json:"merged,omitempty"`
	// Provenance explains results that this program did not write itself.
	Provenance string   `json:"provenance,omitempty"`
	Samples    []sample `json:"samples"`
}

// describeRun records how the samples were measured.
func describeRun(o options, reference string, samples []sample) results {
	build := "`make release`"
	switch {
	case o.build != "":
		build = "`" + o.build + "`"
	case o.binary != "":
		build = "the binary given with `--binary`"
	case o.quick:
		build = "`cargo build --release`; a `--quick` run, whose numbers mean nothing"
	}
	return results{Samples: samples, runInfo: runInfo{
		Commit: cmp.Or(o.commit, "unknown"), Build: build, Command: makeCommand(os.Args[1:]),
		Hardware: hardware(), Date: time.Now().UTC().Format(time.DateOnly), Rounds: o.rounds, Reference: reference,
	}}
}

// checkedOutCommit is empty outside a Git repository.
func checkedOutCommit(root string) string {
	out, _ := exec.Command("git", "-C", root, "describe", "--always", "--dirty", "--exclude=*").Output()
	return strings.TrimSpace(string(out))
}

// makeCommand turns this program's arguments back into the command that a user types, without the machine's paths.
func makeCommand(args []string) string {
	if i := slices.Index(args, "--root"); i >= 0 {
		args = slices.Concat(args[:i], args[i+2:])
	}
	if len(args) == 0 {
		return "make bench"
	}
	placeholders := map[string]string{"binary": "PROGRAM", "beside": "PROGRAM", "out": "FILE", "page": "DIRECTORY"}
	plain := regexp.MustCompile(`^[\w.,:=/+-]+$`)
	// The argument passes through the user's double quotes, make, and the single quotes of the recipe's shell.
	escaper := strings.NewReplacer(`$`, `\$\$`, `\`, `\\`, `"`, `\"`, `'`, `'\\''`)
	args = slices.Clone(args)
	for i, arg := range args {
		name, _, hasValue := strings.Cut(arg, "=")
		switch placeholder := placeholders[strings.TrimLeft(name, "-")]; {
		case !strings.HasPrefix(arg, "-") || placeholder == "":
			if !plain.MatchString(arg) {
				args[i] = "'" + escaper.Replace(arg) + "'"
			}
		case hasValue:
			args[i] = name + "=" + placeholder
		case i+1 < len(args):
			args[i+1] = placeholder
		}
	}
	return `make bench ARGS="` + strings.Join(args, " ") + `"`
}

func hardware() string {
	cores := fmt.Sprintf("%d cores", runtime.NumCPU())
	info, _ := os.ReadFile("/proc/cpuinfo") // The model is optional.
	if model := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); model != nil {
		return fmt.Sprintf("%s, %s", cores, model[1])
	}
	return cores
}

func loadResults(dir string) (r results) {
	step.Mustf(json.Unmarshal(step.Get(fs.ReadFile(os.DirFS(dir), resultsFile)), &r), "%s", resultsFile)
	for i, run := range r.Merged {
		// Older files name one reference for all runs.
		r.Merged[i].Reference = cmp.Or(run.Reference, r.Reference)
	}
	return r
}

// publish writes the data file, the page and its charts, and removes the charts of an earlier run.
func publish(dir string, r results) {
	for _, old := range step.Get(filepath.Glob(filepath.Join(dir, assetsDir, "*.svg"))) {
		step.Must(os.Remove(old))
	}
	writeJSON(filepath.Join(dir, resultsFile), r)
	for name, content := range render(r) {
		writeFile(filepath.Join(dir, name), content)
	}
	fmt.Println("page:", filepath.Join(dir, pageFile))
}

func writeJSON(path string, value any) {
	writeFile(path, string(step.Get(json.MarshalIndent(value, "", "  ")))+"\n")
}

func writeFile(path, content string) {
	step.Must(os.MkdirAll(filepath.Dir(path), 0o755))
	step.Must(os.WriteFile(path, []byte(content), 0o644))
}
