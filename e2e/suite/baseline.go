//go:build linux

package main

import (
	"encoding/json"
	"os"

	"rusd/e2e/step"
)

// baseline is the outcome of each test on etcd itself, on this machine.
type baseline map[string]outcome

// readBaseline reads the report of a run with --against etcd, which must have every selected test.
func readBaseline(path, version string, selected []string) baseline {
	var r report
	step.Mustf(json.Unmarshal(step.Get(os.ReadFile(path)), &r), "--baseline %s", path)
	if r.Against != "etcd" || r.Versions["suite"] != version {
		step.Failf("--baseline %s is no report of suite %s with --against etcd", path, version)
	}
	outcomes := baseline{}
	for _, t := range r.Tests {
		outcomes[t.Test] = t.Result
	}
	for _, name := range selected {
		if outcomes[name] == "" {
			step.Failf("--baseline %s lacks %s", path, name)
		}
	}
	return outcomes
}

// split separates the results of the tests that etcd fails or skips. Of the others, one that was skipped has failed.
func (b baseline) split(results []result) (counted, apart []result) {
	if b == nil {
		return results, nil
	}
	for _, r := range results {
		if b[r.Test] != pass {
			apart = append(apart, r)
			continue
		}
		if r.Result == skip {
			r.Result, r.Why = fail, "skipped, although etcd passes it"
		}
		counted = append(counted, r)
	}
	return counted, apart
}
