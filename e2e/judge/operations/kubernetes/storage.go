package kubernetes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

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

// storageReleases has what go test needs for each release of Kubernetes. Go downloads a toolchain that it lacks.
var storageReleases = []struct {
	name      string
	args, env []string
}{
	{name: "1.37"},
	{"1.38", []string{"-modfile=go-1.38.mod", "-tags=k8s138"}, []string{"GOTOOLCHAIN=go1.27.0"}},
}

func runStorage(f *harness.Flags) {
	only := f.String("only", "", "only tests whose name contains this")
	wanted := f.String("release", "", "only this release of Kubernetes: 1.37 or 1.38")
	f.Parse()
	hasRun := false
	for _, release := range storageReleases {
		if *wanted != "" && *wanted != release.name {
			continue
		}
		fmt.Println("Kubernetes", release.name)
		test := exec.Command("go", append([]string{"test", "-count=1", "-timeout=30m"}, release.args...)...)
		test.Dir = filepath.Join(filepath.Dir(step.Get(os.Executable())), "..", "k8sstorage")
		test.Env = slices.Concat(os.Environ(), release.env, []string{"RUSD_BIN=" + f.Rusd, "STORAGE_TESTS=" + *only})
		test.Stdout, test.Stderr = os.Stdout, os.Stderr
		step.Mustf(test.Run(), "go test")
		hasRun = true
	}
	if !hasRun {
		step.Failf("--release %s: there are no tests of that release", *wanted)
	}
}
