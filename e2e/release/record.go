package main

import (
	"encoding/json"
	"os"

	"rusd/e2e/step"
)

// record is the result file. It is rewritten after each check, so a run that was stopped goes on from it.
type record struct {
	// Commit is that of the packaged server. Later ones may have changed the files of single checks.
	Commit string `json:"commit"`
	// Inputs is the digest of what all checks depend on.
	Inputs string `json:"inputs"`
	// ProgramSHA256 and Cores describe the packaged server and the machine of the latest run.
	ProgramSHA256 string             `json:"program_sha256"`
	Cores         int                `json:"cores"`
	Checks        map[string]outcome `json:"checks"`
}

// outcome is the last run of a check.
type outcome struct {
	Passed  bool `json:"passed"`
	Seconds int  `json:"seconds"`
	// Inputs is the digest of what this run depended on.
	Inputs string `json:"inputs"`
	// Failures counts all failed runs on this server, so that repeating a check hides nothing.
	Failures int `json:"failures,omitempty"`
	// ProgramSHA256 and Cores are those of this run. They can differ between checks after --continue, since a
	// profile-guided build is not reproducible.
	ProgramSHA256 string       `json:"program_sha256"`
	Cores         int          `json:"cores"`
	Suite         *suiteReport `json:"suite,omitempty"`
}

// hasFailed reports whether the last run failed, and nothing that it depended on has changed since.
func (o outcome) hasFailed() bool { return !o.Passed && o.Inputs != "" }

// suiteReport is a part of the report of e2e/suite. Its counts are of the tests that etcd passes.
type suiteReport struct {
	Versions struct {
		Suite string `json:"suite"`
	} `json:"versions"`
	Passed int `json:"passed"`
	Failed int `json:"failed"`
	Tiers  []struct {
		Tier   int    `json:"tier"`
		Name   string `json:"name"`
		Tests  int    `json:"tests"`
		Run    int    `json:"run"`
		Passed int    `json:"passed"`
	} `json:"tiers"`
	// Apart has rusd's results in the tests that etcd fails or skips.
	Apart []struct {
		Test   string `json:"test"`
		Result string `json:"result"`
	} `json:"apart"`
}

// pending returns the names of the checks that have not passed.
func (r *record) pending(all []check) (names []string) {
	for _, c := range all {
		if !r.Checks[c.name].Passed {
			names = append(names, c.name)
		}
	}
	return names
}

// void marks the checks whose inputs have changed as not passed.
func (r *record) void(current inputs) {
	for name, last := range r.Checks {
		if last.Inputs != current.ofCheck[name] {
			r.Checks[name] = outcome{Failures: last.Failures}
		}
	}
}

// adopt takes from a published record of the same server the outcomes of the checks that have not passed here.
func (r *record) adopt(published record) {
	for name, theirs := range published.Checks {
		kept := r.Checks[name]
		failures := max(kept.Failures, theirs.Failures)
		if !kept.Passed && theirs.Failures >= kept.Failures {
			kept = theirs
		}
		kept.Failures = failures
		r.Checks[name] = kept
	}
}

func readJSON(path string, into any) {
	step.Mustf(json.Unmarshal(step.Get(os.ReadFile(path)), into), "%s", path)
}

// write replaces the file at once.
func (r *record) write(path string) {
	step.Must(os.WriteFile(path+".new", append(step.Get(json.MarshalIndent(r, "", "  ")), '\n'), 0o644))
	step.Must(os.Rename(path+".new", path))
}
