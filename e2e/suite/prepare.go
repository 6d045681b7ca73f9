//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// suite is the work tree as etcd's tests expect it, and the test binaries that run in it.
type suite struct {
	tree, server string
	// binaries has the test binary of each package.
	binaries map[string]string
	versions map[string]string
}

func (s *suite) cwd(pkg string) string { return filepath.Join(s.tree, "tests", pkg) }

func (s *suite) command(pkg string, args ...string) *exec.Cmd {
	cmd := exec.Command(s.binaries[pkg], args...)
	cmd.Dir = s.cwd(pkg)
	return cmd
}

// another is the same suite with a work tree of its own.
func (s *suite) another(o options, number int) *suite {
	other := *s
	other.tree = fmt.Sprintf("%s%d", s.tree, number)
	layOut(o, &other)
	return &other
}

// A product is one binary built from etcd's modules: where it lies in a checkout and as a package.
type product struct {
	name, dir, pkg string
	test           bool
}

var products = []product{
	{"etcd", "server", "go.etcd.io/etcd/server/v3", false},
	{"etcdctl", "etcdctl", "go.etcd.io/etcd/etcdctl/v3", false},
	{"etcdutl", "etcdutl", "go.etcd.io/etcd/etcdutl/v3", false},
	{"benchmark", ".", "go.etcd.io/etcd/v3/tools/benchmark", false},
	{"e2e.test", "tests", "go.etcd.io/etcd/tests/v3/e2e", true},
}

// The suite that puts proxies before its members, and the tag that it is built with.
const proxySuite, proxyTag = "e2e-proxy.test", "cluster_proxy"

func prepare(o options) *suite {
	for _, tool := range []string{"curl", "awk"} {
		if _, err := exec.LookPath(tool); err != nil {
			step.Failf("the suite needs %s (Debian: apt-get install %s)", tool, tool)
		}
	}
	if o.suite.minor == first {
		buildTools(o)
	} else {
		buildEdition(o)
	}
	if o.buildOnly {
		return nil
	}
	server := serverBinary(o)
	s := &suite{tree: filepath.Join(o.out(), "tree"), server: server, binaries: map[string]string{}}
	for _, pkg := range o.suite.packages {
		s.binaries[pkg] = filepath.Join(o.tools(), pkg+".test")
	}
	if o.proxy {
		s.binaries["e2e"] = buildProxySuite(o)
	}
	layOut(o, s)
	adoptOrphans()
	defer endLeftovers("")
	s.versions = map[string]string{"go": goVersion(), "suite": o.suite.version}
	for name, argv := range map[string][]string{
		"server":  {filepath.Join(s.tree, "bin", "etcd"), "--version"},
		"etcdctl": {filepath.Join(o.tools(), "etcdctl"), "version"},
		"curl":    {"curl", "--version"},
		"cargo":   {"cargo", "--version"},
	} {
		if out, err := firstWords(argv); err == nil {
			first, _, _ := strings.Cut(string(out), "\n")
			s.versions[name] = strings.TrimSpace(first)
		}
	}
	return s
}

// firstWords is what a command prints; one that does not end is given up after ten seconds.
func firstWords(argv []string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd.Output()
}

// buildTools builds etcd, its tools and its suite into e2e/bin unless what is there was built from
// the same versions by the same Go.
func buildTools(o options) {
	bin := filepath.Join(o.e2e, "bin")
	step.Must(os.MkdirAll(bin, 0o755))
	stamp := stampOf(o)
	stampFile := filepath.Join(bin, "stamp")
	if old, err := os.ReadFile(stampFile); err == nil && string(old) == stamp && o.etcdSrc == "" && allThere(bin) {
		return
	}
	os.Remove(stampFile)
	for i, p := range products {
		fmt.Printf("building %s (%d/%d)\n", p.name, i+1, len(products))
		verb := []string{"build"}
		if p.test {
			verb = []string{"test", "-c"}
		}
		args := append(verb, "-o", filepath.Join(bin, p.name))
		cmd := exec.Command("go", append(args, p.pkg)...)
		cmd.Dir = o.e2e
		if o.etcdSrc != "" {
			cmd.Dir = filepath.Join(o.etcdSrc, p.dir)
		}
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		step.Mustf(cmd.Run(), "building %s", p.name)
	}
	step.Must(os.WriteFile(stampFile, []byte(stamp), 0o644))
}

// tools is where the suite's test binaries lie, and the tools of etcd that it starts.
func (o options) tools() string {
	if o.suite.minor == first {
		return filepath.Join(o.e2e, "bin")
	}
	return filepath.Join(o.e2e, "bin", "suite-"+o.suite.minor)
}

// buildEdition builds tools and suite of a version that go.mod does not pin, in a module of their
// own, unless they are there.
func buildEdition(o options) {
	stamp := fmt.Sprintf("etcd %s, go %s\n", o.suite.version, goVersion())
	stampFile := filepath.Join(o.tools(), "stamp")
	if old, err := os.ReadFile(stampFile); err == nil && string(old) == stamp {
		return
	}
	fmt.Printf("building the suite of etcd %s and its tools\n", o.suite.version)
	step.Must(os.RemoveAll(o.tools()))
	step.Must(os.MkdirAll(o.tools(), 0o755))
	step.Must(os.WriteFile(filepath.Join(o.tools(), "go.mod"), []byte("module suite\n"), 0o644))
	tools := []string{"go.etcd.io/etcd/etcdctl/v3", "go.etcd.io/etcd/etcdutl/v3"}
	get := []string{"get", "-t", "-tags", "e2e"}
	compile := []string{"test", "-c", "-tags", "e2e", "-o", "./"}
	for _, tool := range tools {
		get = append(get, tool+"@v"+o.suite.version)
	}
	for _, pkg := range o.suite.packages {
		pkg = "go.etcd.io/etcd/tests/v3/" + pkg
		get = append(get, pkg+"@v"+o.suite.version)
		compile = append(compile, pkg)
	}
	for _, args := range [][]string{get, append([]string{"build", "-o", "./"}, tools...), compile} {
		cmd := exec.Command("go", args...)
		cmd.Dir = o.tools()
		out, err := cmd.CombinedOutput()
		step.Mustf(err, "go %s: %s", strings.Join(args, " "), out)
	}
	step.Must(os.WriteFile(stampFile, []byte(stamp), 0o644))
}

// buildProxySuite is quick when nothing has changed: Go keeps what it has built.
func buildProxySuite(o options) string {
	binary := filepath.Join(o.e2e, "bin", proxySuite)
	cmd := exec.Command("go", "test", "-c", "-tags", proxyTag, "-o", binary, "go.etcd.io/etcd/tests/v3/e2e")
	cmd.Dir = o.e2e
	if o.etcdSrc != "" {
		cmd.Dir = filepath.Join(o.etcdSrc, "tests")
	}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	step.Mustf(cmd.Run(), "building %s", proxySuite)
	return binary
}

// serverOfVersion starts rusd as the suite's version. The suite hands on no variable but its own
// to what it starts, so it cannot come from the environment of the tests.
func serverOfVersion(o options, s *suite) string {
	script := filepath.Join(s.tree, "etcd.sh")
	text := fmt.Sprintf("#!/bin/sh\nRUSD_ETCD_VERSION=%s exec '%s' \"$@\"\n", o.suite.version, s.server)
	step.Must(os.WriteFile(script, []byte(text), 0o755))
	return script
}

// serverWithV2Proxy starts the server under test, but etcd itself as the v2 proxy that this suite
// wants beside each member: rusd has none.
func serverWithV2Proxy(o options, s *suite) string {
	script := filepath.Join(s.tree, "etcd.sh")
	etcd := filepath.Join(o.e2e, "bin", "etcd")
	text := fmt.Sprintf("#!/bin/sh\ncase \" $* \" in\n*\" --proxy on \"*) exec '%s' \"$@\" ;;\nesac\nexec '%s' \"$@\"\n", etcd, s.server)
	step.Must(os.WriteFile(script, []byte(text), 0o755))
	return script
}

func allThere(bin string) bool {
	for _, p := range products {
		if _, err := os.Stat(filepath.Join(bin, p.name)); err != nil {
			return false
		}
	}
	return true
}

func stampOf(o options) string {
	if o.etcdSrc != "" {
		src, err := os.ReadFile(filepath.Join(o.etcdSrc, "api", "version", "version.go"))
		step.Mustf(err, "--etcd-src is not an etcd 3.5 checkout")
		found := regexp.MustCompile(`Version\s*=\s*"([0-9][^"]*)"`).FindSubmatch(src)
		if found == nil || string(found[1]) != o.suite.version {
			step.Failf("--etcd-src must be at v%s", o.suite.version)
		}
		return "checkout " + o.etcdSrc
	}
	sum := sha256.New()
	for _, name := range []string{"go.mod", "go.sum"} {
		data := step.Get(os.ReadFile(filepath.Join(o.e2e, name)))
		sum.Write(data)
	}
	return fmt.Sprintf("etcd %s, go %s, %x\n", o.suite.version, goVersion(), sum.Sum(nil))
}

func serverBinary(o options) string {
	if o.binary != "" {
		executable(o.binary)
		return o.binary
	}
	switch {
	case o.against != "etcd":
	case o.suite.minor == first:
		return filepath.Join(o.e2e, "bin", "etcd")
	default:
		return harness.BuildRelease(filepath.Join(o.e2e, "bin"), o.suite.version)
	}
	fmt.Println("building rusd (cargo build --profile quick --locked)")
	cmd := exec.Command("cargo", "build", "--profile", "quick", "--locked")
	cmd.Dir = o.root
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	step.Mustf(cmd.Run(), "building rusd")
	target := os.Getenv("CARGO_TARGET_DIR")
	if target == "" {
		target = filepath.Join(o.root, "target")
	}
	binary := filepath.Join(target, "quick", "rusd")
	executable(binary)
	return binary
}

func executable(path string) {
	info, err := os.Stat(path)
	if err == nil && (info.IsDir() || info.Mode()&0o111 == 0) {
		err = errors.New("not an executable file")
	}
	step.Mustf(err, "server binary %s", path)
}

// moduleDir is where a module's files lie: in the module cache, or in the checkout.
func moduleDir(o options, module, inCheckout string) string {
	if o.etcdSrc != "" {
		return filepath.Join(o.etcdSrc, inCheckout)
	}
	cmd := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module)
	cmd.Dir = o.e2e
	if o.suite.minor != first {
		cmd.Dir = o.tools()
	}
	out, err := cmd.Output()
	dir := string(bytes.TrimSpace(out))
	if err == nil && dir == "" {
		err = errors.New("not in the module cache")
	}
	step.Mustf(err, "locating %s", module)
	return dir
}

// layOut makes the work tree afresh, so that nothing of an earlier run (default.etcd, etcd1.etcd)
// is left in the suite's working directory.
func layOut(o options, s *suite) {
	step.Must(os.RemoveAll(s.tree))
	bin := filepath.Join(s.tree, "bin")
	step.Must(os.MkdirAll(bin, 0o755))
	for _, pkg := range o.suite.packages {
		step.Must(os.MkdirAll(s.cwd(pkg), 0o755))
	}
	server, lastRelease := s.server, o.lastRelease
	switch {
	case o.proxy:
		server = serverWithV2Proxy(o, s)
	case o.suite.minor != first && o.against == "rusd":
		server = serverOfVersion(o, s)
	}
	if o.suite.before != "" && lastRelease == "" {
		lastRelease = harness.BuildEtcd(filepath.Join(o.e2e, "bin"), o.suite.before)
	}
	links := map[string]string{
		"etcd":    server,
		"etcdctl": filepath.Join(o.tools(), "etcdctl"),
		"etcdutl": filepath.Join(o.tools(), "etcdutl"),
	}
	if lastRelease != "" {
		links["etcd-last-release"] = lastRelease
	}
	for name, target := range links {
		executable(target)
		step.Must(os.Symlink(target, filepath.Join(bin, name)))
	}
	copyTree(filepath.Join(moduleDir(o, "go.etcd.io/etcd/tests/v3", "tests"), "fixtures"), filepath.Join(s.tree, "tests", "fixtures"))
	// The module with the sample is not to be had in the later versions.
	if o.suite.minor != first {
		return
	}
	sample := step.Get(os.ReadFile(filepath.Join(moduleDir(o, "go.etcd.io/etcd/v3", "."), "etcd.conf.yml.sample")))
	step.Must(os.WriteFile(filepath.Join(s.tree, "etcd.conf.yml.sample"), sample, 0o644))
}

func copyTree(from, to string) {
	step.Must(filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		if d.IsDir() {
			return os.MkdirAll(filepath.Join(to, rel), 0o755)
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(to, rel), data, 0o644)
	}))
}
