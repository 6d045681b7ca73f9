// Package powercut cuts the power of a real file system under a cluster that is taking writes, and checks that every
// acknowledged write survives.
package powercut

import (
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "power-cut",
	Help:     "shuts down ext4 and XFS on a loop device without a flush; no acknowledged write may be lost (as root)",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

const (
	// diskBytes is the size of a disk. The image is sparse and on a tmpfs, so only written blocks take memory.
	diskBytes = 4 << 30
	// cutsPerDisk is the number of cuts after which the test continues with a new disk and a new cluster. It bounds the
	// data that has to be verified after each cut.
	cutsPerDisk = 25
)

// mkfsPackages maps each supported file system to the Debian package that has its mkfs.
var mkfsPackages = map[string]string{"ext4": "e2fsprogs", "xfs": "xfsprogs"}

// options are the settings of a run.
type options struct {
	rusd, etcd  string
	rusdFlags   []string
	members     int
	etcdPercent int
}

// totals counts what a run has done.
type totals struct{ cuts, startupCuts, etcdRecoveries, writes int }

func (t totals) String() string {
	return fmt.Sprintf("%d cuts under load, %d more during startup, %d recoveries by etcd, %d acknowledged writes",
		t.cuts, t.startupCuts, t.etcdRecoveries, t.writes)
}

func run(f *harness.Flags) {
	cuts := f.Int("cuts", 20, "power cuts under load, divided among the file systems")
	fileSystemList := f.String("file-systems", "ext4,xfs", "file systems, separated by commas")
	members := f.Int("members", 1, "members of the cluster; they share the disk and lose power together")
	etcdPercent := f.Int("etcd-percent", 30, "percentage of cuts after which etcd starts first")
	rusdFlags := f.String("flags", "", "further flags of rusd, separated by spaces; --unsafe-no-fsync must make the test fail")
	seed := f.Int64("seed", 1, "seed of the load and of the timing of the cuts")
	f.Parse()
	fileSystems := strings.Split(*fileSystemList, ",")
	if *members < 1 || *cuts < len(fileSystems) {
		step.Failf("at least one member, and one cut for each file system, are needed")
	}
	checkPrerequisites(fileSystems)
	harness.InNamespaces("--mount", "true", "POWER_CUT_NAMESPACE")

	images := filepath.Join(harness.TempDir(), "images")
	unmount := step.Get(harness.MountTmpfs(images, diskBytes))
	defer unmount()
	opts := options{rusd: f.Rusd, etcd: f.Etcd, rusdFlags: strings.Fields(*rusdFlags), members: *members, etcdPercent: *etcdPercent}
	random := rand.New(rand.NewSource(*seed))
	began := time.Now()
	var total totals
	for i, fileSystem := range fileSystems {
		for goal := *cuts * (i + 1) / len(fileSystems); total.cuts < goal; {
			step.During(fmt.Sprintf("seed %d, %s", *seed, fileSystem), func() {
				disk := step.Get(newLoopDisk(fileSystem, filepath.Join(images, "image"), filepath.Join(harness.TempDir(), "disk"), diskBytes))
				defer disk.close()
				runTrial(opts, disk, random, min(cutsPerDisk, goal-total.cuts), &total)
			})
			fmt.Printf("%s, at %v: %v\n", fileSystem, time.Since(began).Round(time.Second), total)
		}
	}
	fmt.Printf("seed %d, %d member(s): %v; none lost\n", *seed, *members, total)
}

func checkPrerequisites(fileSystems []string) {
	if os.Geteuid() != 0 {
		step.Failf("loop devices need root")
	}
	for _, fileSystem := range fileSystems {
		debianPackage, supported := mkfsPackages[fileSystem]
		if !supported {
			step.Failf("--file-systems: %q is neither ext4 nor xfs", fileSystem)
		}
		if _, err := exec.LookPath("mkfs." + fileSystem); err != nil {
			step.Failf("mkfs.%s is needed (Debian: apt-get install %s)", fileSystem, debianPackage)
		}
	}
}
