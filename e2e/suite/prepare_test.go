package main

import (
	"os"
	"path/filepath"
	"testing"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// rusd learns a patch release before the suite moves to it.
func TestASuiteRunsAgainstItsOwnReleaseOfEtcd(t *testing.T) {
	for _, suite := range editions[1:] {
		o := options{e2e: t.TempDir(), suite: suite, against: "etcd"}
		bin := filepath.Join(o.e2e, "bin")
		step.Must(os.Mkdir(bin, 0o755))
		newest, _ := harness.KnownRelease(suite.minor)
		for _, release := range []string{suite.version, newest} {
			step.Must(os.WriteFile(filepath.Join(bin, "etcd-"+release), nil, 0o755))
		}
		var server string
		if err := step.Try(func() { server = serverBinary(o) }); err != nil || filepath.Base(server) != "etcd-"+suite.version {
			t.Errorf("suite %s runs against %q: %v", suite.version, server, err)
		}
	}
}
