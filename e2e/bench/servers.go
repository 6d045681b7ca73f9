package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// A server is one of the two that are measured in turns. Its name is that of its samples.
type server struct {
	name, path string
	env        []string
}

const rusdName = "rusd"

// What --against takes beside a version of etcd: rusd, built with failpoints, which gives up each checkpoint at its
// first write.
const noCheckpoints = "no-checkpoints"

// servers are rusd, the program of --binary or one that is built now, and what it is measured beside.
func servers(o options) (rusd, reference server) {
	build := []string{"scripts/release.sh"}
	built := "optimised/rusd"
	if o.quick {
		build, built = []string{"cargo", "build", "--release", "--locked"}, "release/rusd"
	}
	target := os.Getenv("CARGO_TARGET_DIR")
	if target == "" {
		target = filepath.Join(o.root, "target")
	}
	if o.against == noCheckpoints {
		target = filepath.Join(target, "failpoints")
		build = []string{"cargo", "build", "--release", "--locked", "--target-dir", target, "--features", "fail/failpoints"}
		built = "release/rusd"
	}
	rusd = server{name: rusdName, path: filepath.Join(target, built)}
	if o.binary != "" {
		rusd.path = step.Get(filepath.Abs(o.binary))
	} else if !o.built {
		run(o.root, build...)
	}
	switch {
	case o.beside != "":
		path := step.Get(filepath.Abs(o.beside))
		step.Get(exec.LookPath(path))
		return rusd, server{name: "the other", path: path}
	case o.against == noCheckpoints:
		return rusd, server{"rusd without checkpoints", rusd.path, []string{"FAILPOINTS=checkpoint-write=return(EIO)"}}
	}
	return rusd, etcd(o)
}

// etcd is the one that the script has built, or the newer one, which is built only for who asks for it.
func etcd(o options) server {
	path := filepath.Join(o.root, "e2e", "bin", "etcd")
	if o.against != usualEtcd {
		path = harness.BuildEtcd(filepath.Dir(path), o.against)
	}
	out := step.Get(exec.Command(path, "--version").Output())
	found := regexp.MustCompile(`(?m)^etcd Version: (\S+)$`).FindSubmatch(out)
	if found == nil || !strings.HasPrefix(string(found[1]), o.against+".") {
		step.Failf("--against %s: the etcd that was built says %q", o.against, out)
	}
	return server{name: "etcd " + string(found[1]), path: path}
}

func run(dir string, command ...string) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, os.Stdout, os.Stderr
	step.Mustf(cmd.Run(), "%s", strings.Join(command, " "))
}
