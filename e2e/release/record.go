package main

import (
	"encoding/json"
	"os"

	"rusd/e2e/step"
)

// record is the result file. It is rewritten after each check, so a run that was stopped goes on from it.
type record struct {
	Commit string `json:"commit"`
	// ProgramSHA256 identifies the packaged server.
	ProgramSHA256 string             `json:"program_sha256"`
	Cores         int                `json:"cores"`
	Checks        map[string]outcome `json:"checks"`
}

// outcome is the last run of a check.
type outcome struct {
	Passed  bool `json:"passed"`
	Seconds int  `json:"seconds"`
	// Failures counts all failed runs on this commit, so that repeating a check hides nothing.
	Failures int          `json:"failures,omitempty"`
	Suite    *suiteReport `json:"suite,omitempty"`
}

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

func readJSON(path string, into any) {
	step.Mustf(json.Unmarshal(step.Get(os.ReadFile(path)), into), "%s", path)
}

// write replaces the file at once.
func (r *record) write(path string) {
	step.Must(os.WriteFile(path+".new", append(step.Get(json.MarshalIndent(r, "", "  ")), '\n'), 0o644))
	step.Must(os.Rename(path+".new", path))
}
