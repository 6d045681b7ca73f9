package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"rusd/e2e/step"
)

// newest are the releases of etcd that stand for their minor versions.
var newest = map[string]string{"3.5": "3.5.37", "3.6": "3.6.18", "3.7": "3.7.5"}

// BuildEtcd builds the newest etcd of a minor version into a directory, unless it is there.
func BuildEtcd(bin, minor string) (path string) {
	version, known := newest[minor]
	if !known {
		step.Failf("no release of etcd %s is known", minor)
	}
	return BuildRelease(bin, version)
}

// BuildRelease builds a release of etcd, such as 3.7.1, into a directory, unless it is there.
func BuildRelease(bin, release string) (path string) {
	path = filepath.Join(bin, "etcd-"+release)
	// A pre-release may require older versions of etcd's other modules, and would report theirs.
	var goMod string
	if strings.Contains(release, "-") {
		for _, module := range []string{"api", "client/pkg", "client", "pkg"} {
			goMod += "require go.etcd.io/etcd/" + module + "/v3 v" + release + "\n"
		}
	}
	BuildProgram(path, "go.etcd.io/etcd/server/v3@v"+release, goMod)
	return path
}

// KnownRelease returns the newest release of a minor version that rusd knows. If it does not emulate that minor version,
// it returns the newest of all.
func KnownRelease(minor string) (release string, isEmulated bool) {
	if release, isEmulated = newest[minor]; !isEmulated {
		for _, known := range newest {
			release = max(release, known)
		}
	}
	return release, isEmulated
}

// BuildProgram builds a package of a Go module into path, unless it is there. Each has a module of its own, since one
// module cannot have two versions of etcd: goMod is what that module's file says besides its name.
func BuildProgram(path, pkgAtVersion, goMod string, flags ...string) {
	if _, err := exec.LookPath(path); err == nil {
		return
	}
	module := step.Get(os.MkdirTemp("", "build-"))
	defer os.RemoveAll(module)
	step.Must(os.WriteFile(filepath.Join(module, "go.mod"), []byte("module build\n"+goMod), 0o644))
	pkg, _, _ := strings.Cut(pkgAtVersion, "@")
	build := append(append([]string{"go", "build", "-o", path}, flags...), pkg)
	for _, command := range [][]string{{"go", "get", pkgAtVersion}, build} {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Dir, cmd.Stdout, cmd.Stderr = module, os.Stderr, os.Stderr
		step.Mustf(cmd.Run(), "%s", strings.Join(command, " "))
	}
}
