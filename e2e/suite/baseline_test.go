package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"rusd/e2e/step"
)

func TestBaselineCountsOnlyWhatEtcdPasses(t *testing.T) {
	etcd := baseline{"A": pass, "B": pass, "C": fail, "D": skip}
	counted, apart := etcd.split([]result{{Test: "A", Result: pass}, {Test: "B", Result: skip}, {Test: "C", Result: pass}, {Test: "D", Result: fail}})
	if len(counted) != 2 || counted[0].Result != pass || counted[1].Result != fail || len(apart) != 2 {
		t.Errorf("counted %v, apart %v", counted, apart)
	}
}

func TestBaselineMustBeACompleteRunOnEtcd(t *testing.T) {
	path := filepath.Join(t.TempDir(), "report.json")
	for fields, valid := range map[[3]string]bool{
		{"etcd", "3.7.4", "A"}: true, {"rusd", "3.7.4", "A"}: false, {"etcd", "3.6.17", "A"}: false, {"etcd", "3.7.4", "B"}: false,
	} {
		const format = `{"against": %q, "versions": {"suite": %q}, "tests": [{"test": %q, "result": "pass"}]}`
		step.Must(os.WriteFile(path, fmt.Appendf(nil, format, fields[0], fields[1], fields[2]), 0o644))
		if err := step.Try(func() { readBaseline(path, "3.7.4", []string{"A"}) }); (err == nil) != valid {
			t.Errorf("%v: %v", fields, err)
		}
	}
}

func TestSplitTimedIgnoresThePackage(t *testing.T) {
	shared, timed := splitTimed([]string{"TestWatchDelayForEvent", "TestCtlV3Watch", "e2e/TestWatchDelayForEvent"})
	if len(shared) != 1 || shared[0] != "TestCtlV3Watch" || len(timed) != 2 {
		t.Errorf("shared %v, timed %v", shared, timed)
	}
}
