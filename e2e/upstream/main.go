// Command upstream finds etcd's newest releases, reports what they have added, and tests rusd against each.
package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const serverModule = "go.etcd.io/etcd/server/v3"

// tests are commands of e2e/judge that compare rusd with an etcd, and their flags.
var tests = []string{"diff --seeds 3", "door --swaps 6", "mixed"}

func main() {
	harness.CleanupOnSignal()
	err := step.Try(run)
	harness.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "upstream:", err)
		os.Exit(1)
	}
}

func run() {
	root := flag.String("root", ".", "the repository")
	rusd := flag.String("rusd", "", "the server to test")
	only := flag.String("only", "", "only releases that begin with this, such as 3.7")
	flag.Parse()
	repository, server := step.Get(filepath.Abs(*root)), step.Get(filepath.Abs(*rusd))
	var failed []string
	ran := 0
	for _, release := range newestReleases(strings.Fields(goOutput("list", "-m", "-versions", serverModule))[1:]) {
		if !strings.HasPrefix(release, *only) {
			continue
		}
		ran++
		fmt.Printf("etcd %s\n", release)
		if err := step.Try(func() { examine(repository, server, release) }); err != nil {
			fmt.Printf("  FAILED: %v\n", err)
			failed = append(failed, release)
		}
	}
	if len(failed) > 0 || ran == 0 {
		step.Failf("of %d releases, these have failed: %v", ran, failed)
	}
}

var versionPattern = regexp.MustCompile(`^v(3\.(?:[5-9]|\d\d+))\.\d+(-.*)?$`)

func minorOf(release string) string { return versionPattern.FindStringSubmatch("v" + release)[1] }

// newestReleases returns the last version of each minor from 3.5 on, without its "v". Go lists them in ascending order.
func newestReleases(versions []string) (newest []string) {
	for _, version := range versions {
		match := versionPattern.FindStringSubmatch(version)
		if match == nil {
			continue
		}
		if last := len(newest) - 1; last >= 0 && minorOf(newest[last]) == match[1] {
			newest = newest[:last]
		}
		newest = append(newest, version[1:])
	}
	return newest
}

// goOutput runs Go outside of any module.
func goOutput(args ...string) string {
	command := exec.Command("go", args...)
	command.Dir, command.Stderr = os.TempDir(), os.Stderr
	output, err := command.Output()
	step.Mustf(err, "go %s", strings.Join(args, " "))
	return string(output)
}

func examine(root, rusd, release string) {
	bin := filepath.Join(root, "e2e", "bin")
	etcd := harness.BuildRelease(bin, release)
	known, isEmulated := harness.KnownRelease(minorOf(release))
	reportAdditions(harness.BuildRelease(bin, known), known, etcd, release)
	if !isEmulated {
		worksOrRefuses(rusd, etcd, minorOf(release), known)
		return
	}
	etcdutl := filepath.Join(bin, "etcdutl-"+release)
	harness.BuildProgram(etcdutl, "go.etcd.io/etcd/etcdutl/v3@v"+release, "")
	// rusd takes no name of a pre-release.
	emulated, _, _ := strings.Cut(release, "-")
	for _, test := range tests {
		args := strings.Fields(test)
		if args[0] == "door" {
			args = append(args, "--etcdutl", etcdutl)
		}
		command := exec.Command(filepath.Join(root, "scripts", "judge.sh"), args...)
		command.Env = append(os.Environ(), "RUSD_BIN="+rusd, "ETCD_BIN="+etcd, "RUSD_ETCD_VERSION="+emulated)
		output, err := command.CombinedOutput()
		step.Mustf(err, "%s:\n%s", test, output)
		fmt.Printf("  %s: passed\n", test)
	}
}
