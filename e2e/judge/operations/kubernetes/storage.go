package kubernetes

import (
	"os"
	"os/exec"
	"path/filepath"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// StorageCommand runs the tests of the module in e2e/k8sstorage.
var StorageCommand = harness.Command{
	Name:     "kubernetes-storage",
	Help:     "Kubernetes' own storage tests; the first run downloads and builds k8s.io/apiserver",
	Programs: []harness.Program{harness.Rusd},
	Run:      runStorage,
}

func runStorage(f *harness.Flags) {
	only := f.String("only", "", "only tests whose name contains this")
	f.Parse()
	test := exec.Command("go", "test", "-count=1", "-timeout=30m")
	test.Dir = filepath.Join(filepath.Dir(step.Get(os.Executable())), "..", "k8sstorage")
	test.Env = append(os.Environ(), "RUSD_BIN="+f.Rusd, "STORAGE_TESTS="+*only)
	test.Stdout, test.Stderr = os.Stdout, os.Stderr
	step.Mustf(test.Run(), "go test")
}
