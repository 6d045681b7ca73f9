package main

import (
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
	resultsFile = assetsDir + "/results.json"
)

// results is one run, with all that the page says about it.
type results struct {
	Commit    string `json:"commit"`
	Build     string `json:"build"`
	Reference string `json:"reference"`
	Command   string `json:"command"`
	Hardware  string `json:"hardware"`
	Date      string `json:"date"`
	Rounds    int    `json:"rounds"`
	// Provenance explains results that this program did not write itself.
	Provenance string   `json:"provenance,omitempty"`
	Samples    []sample `json:"samples"`
}

// describeRun records how the samples were measured.
func describeRun(o options, reference string, samples []sample) results {
	r := results{
		Commit: "unknown", Build: "the binary given with `--binary`", Reference: reference, Command: makeCommand(os.Args[1:]),
		Hardware: hardware(), Date: time.Now().UTC().Format(time.DateOnly), Rounds: o.rounds, Samples: samples,
	}
	if o.binary != "" {
		return r
	}
	r.Build = "`make release`"
	if o.quick {
		r.Build = "`cargo build --release`; a `--quick` run, whose numbers mean nothing"
	}
	if out, err := exec.Command("git", "-C", o.root, "describe", "--always", "--dirty", "--exclude=*").Output(); err == nil {
		r.Commit = strings.TrimSpace(string(out))
	}
	return r
}

// makeCommand turns this program's arguments back into the command that a user types.
func makeCommand(args []string) string {
	if i := slices.Index(args, "--root"); i >= 0 {
		args = slices.Concat(args[:i], args[i+2:])
	}
	if len(args) == 0 {
		return "make bench"
	}
	return fmt.Sprintf("make bench ARGS=%q", strings.Join(args, " "))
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
