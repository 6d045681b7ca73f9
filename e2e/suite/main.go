//go:build linux

// Command compat runs etcd's own end-to-end suite, one process per test, against rusd or against
// etcd itself, and compares the outcome with the ledger of tests that must stay green.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"sort"
	"strings"
	"syscall"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

type tierFlag []int

func (t *tierFlag) String() string { return fmt.Sprint([]int(*t)) }

func (t *tierFlag) Set(s string) error {
	for _, word := range strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' }) {
		if len(word) != 1 || word[0] < '1' || word[0] > '6' {
			return fmt.Errorf("tiers are 1 to 6, not %q", word)
		}
		*t = append(*t, int(word[0]-'0'))
	}
	return nil
}

type options struct {
	root, e2e                          string
	tiers                              tierFlag
	suite                              edition
	run, binary, report, against       string
	etcdSrc, lastRelease, baseline     string
	updateLedger, readme, strict, list bool
	netns, buildOnly, serverOutput     bool
	proxy                              bool
	repeat, jobs                       int
	deadline                           time.Duration
}

func parse() options {
	var o options
	minor := flag.String("suite", first, "etcd's suite of 3.5, 3.6 or 3.7")
	flag.StringVar(&o.root, "root", "", "repository root (set by the script)")
	flag.Var(&o.tiers, "tier", "tier to run, 1 to 6, or 1 and 2 of suites 3.6 and 3.7; may be repeated (default: all)")
	flag.StringVar(&o.run, "run", "", "only tests whose name matches this regular expression")
	flag.StringVar(&o.binary, "binary", "", "server to test (default: build rusd in release)")
	flag.StringVar(&o.report, "report", "", "JSON report (default: e2e/out/report.json)")
	flag.StringVar(&o.against, "against", "rusd", "rusd, or etcd for etcd itself, in the version of the suite")
	flag.StringVar(&o.etcdSrc, "etcd-src", "", "take suite and tools from this etcd checkout instead of Go modules")
	flag.StringVar(&o.lastRelease, "last-release", "", "etcd 3.4 binary for the upgrade tests, which skip without one; later suites have theirs")
	flag.StringVar(&o.baseline, "baseline", "", "report of a run with --against etcd: what etcd passed there must pass, and the rest is counted apart")
	flag.BoolVar(&o.updateLedger, "update-ledger", false, "add newly passing tests to the suite's ledger in e2e")
	flag.BoolVar(&o.readme, "readme", false, "write the numbers of this run into README.md")
	flag.BoolVar(&o.strict, "strict", false, "any failing test makes the run red, in the ledger or not")
	flag.BoolVar(&o.list, "list", false, "print the selected tests and stop")
	flag.BoolVar(&o.buildOnly, "build-only", false, "build suite and tools and stop")
	flag.BoolVar(&o.netns, "netns", false, "run in a network namespace of its own (needs unshare and ip)")
	flag.BoolVar(&o.serverOutput, "server-output", true, "keep what the servers print in the log of each test; a false alarm there fails it")
	flag.BoolVar(&o.proxy, "proxy", false, "clients reach each member through a gRPC proxy (etcd's build tag cluster_proxy); the ledger is left alone")
	flag.IntVar(&o.jobs, "jobs", 1, "tests to run at a time; more than one implies --netns, a namespace for each")
	flag.IntVar(&o.repeat, "repeat", 1, "run the selection this many times; a test passes if it always does")
	flag.DurationVar(&o.deadline, "deadline", 0, "time one test may take, TestAuthority four times that (default 3m, later suites 10m)")
	flag.Parse()
	for _, e := range editions {
		if e.minor == *minor {
			o.suite = e
		}
	}
	o.strict = o.strict || o.baseline != ""
	o.netns = o.netns || o.jobs > 1
	if o.deadline == 0 {
		o.deadline = o.suite.deadline
	}
	if o.lastRelease == "" && o.suite.minor == first {
		o.lastRelease = os.Getenv("ETCD_LAST_RELEASE")
	}

	switch {
	case o.suite.minor == "":
		step.Failf("--suite takes 3.5, 3.6 or 3.7, not %q", *minor)
	case flag.NArg() > 0:
		step.Failf("unexpected argument %q", flag.Arg(0))
	case o.against != "rusd" && o.against != "etcd":
		step.Failf("--against takes rusd or etcd, not %q", o.against)
	case o.repeat < 1:
		step.Failf("--repeat must be at least 1")
	case o.deadline < time.Second:
		step.Failf("--deadline must be at least 1s")
	case o.jobs < 1:
		step.Failf("--jobs must be at least 1")
	case o.suite.minor != first && (o.proxy || o.readme || o.etcdSrc != ""):
		step.Failf("--proxy, --readme and --etcd-src go with suite %s only", first)
	case o.updateLedger && o.against != o.suite.judge():
		step.Failf("--update-ledger of suite %s records what %s passes", o.suite.minor, o.suite.judge())
	case o.proxy && (o.updateLedger || o.readme):
		step.Failf("--proxy is not what the ledger and README.md are about")
	case o.readme && o.against != "rusd":
		step.Failf("--readme shows what rusd passes; it does not go with --against etcd")
	}
	if _, err := regexp.Compile(o.run); err != nil {
		step.Failf("--run: %w", err)
	}
	for _, p := range []*string{&o.root, &o.binary, &o.report, &o.etcdSrc, &o.lastRelease, &o.baseline} {
		if *p == "" {
			continue
		}
		abs := step.Get(filepath.Abs(*p))
		*p = abs
	}
	if o.root == "" {
		step.Failf("start this through scripts/etcd-e2e-compat.sh")
	}
	o.e2e = filepath.Join(o.root, "e2e")
	if o.report == "" {
		o.report = filepath.Join(o.out(), "report.json")
	}
	if len(o.tiers) == 0 {
		for _, t := range o.suite.tiers {
			o.tiers = append(o.tiers, t.Number)
		}
	}
	sort.Ints(o.tiers)
	if last := o.tiers[len(o.tiers)-1]; last > len(o.suite.tiers) {
		step.Failf("suite %s has no tier %d", o.suite.minor, last)
	}
	return o
}

// out is where a suite leaves its logs, its report and the folder it works in.
func (o options) out() string {
	if o.suite.minor == first {
		return filepath.Join(o.e2e, "out")
	}
	return filepath.Join(o.e2e, "out", o.suite.minor)
}

func main() {
	err := step.Try(func() {
		o := parse()
		if o.netns && os.Getenv(ownNetworkMark) == "" {
			fetch(o)
			harness.InNamespaces("-rn", setUpNetwork, ownNetworkMark)
		}
		os.Exit(compat(o))
	})
	fmt.Fprintln(os.Stderr, "compat:", err)
	os.Exit(2)
}

// fetch has everything built that a run needs: from a network of its own nothing can be fetched.
func fetch(o options) {
	defer lock(o)()
	prepare(o)
}

func compat(o options) int {
	defer lock(o)()

	suite := prepare(o)
	if o.buildOnly {
		return 0
	}
	selected := choose(o, suite)
	if o.list {
		for _, t := range selected {
			fmt.Println(t)
		}
		return 0
	}
	if len(selected) == 0 {
		step.Failf("no test matches")
	}

	var onEtcd baseline
	if o.baseline != "" {
		onEtcd = readBaseline(o.baseline, o.suite.version, selected)
	}

	going, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer cancel()
	started := time.Now()
	results, stopped := runAll(going, o, suite, selected)
	counted, apart := onEtcd.split(results)
	rep := newReport(o, suite, started, counted)
	rep.Apart = apart
	return finish(o, rep, stopped)
}

// choose lists the tests of the wanted tiers, each once, in the order of tiers and suite, after
// checking that the suite still has as many tests per tier as it should.
func choose(o options, s *suite) []string {
	var all []string
	for _, pkg := range o.suite.packages {
		out, err := s.command(pkg, "-test.list", ".").Output()
		step.Mustf(err, "listing the suite's tests")
		for _, line := range strings.Split(string(out), "\n") {
			if strings.HasPrefix(line, "Test") {
				all = append(all, o.suite.name(pkg, strings.TrimSpace(line)))
			}
		}
	}
	only := regexp.MustCompile(o.run)
	seen := map[string]bool{}
	var selected []string
	for _, t := range o.suite.tiers {
		re := regexp.MustCompile(t.Regex)
		count := 0
		wanted := false
		for _, n := range o.tiers {
			wanted = wanted || n == t.Number
		}
		for _, name := range all {
			if !re.MatchString(name) {
				continue
			}
			count++
			matches := only.MatchString(name) || only.MatchString(path.Base(name))
			if wanted && matches && !seen[name] {
				seen[name] = true
				selected = append(selected, name)
			}
		}
		// With proxies some tests are not built.
		if count != t.Count && !o.proxy {
			step.Failf("tier %d has %d tests in this suite, etcd %s has %d", t.Number, count, o.suite.version, t.Count)
		}
	}
	return selected
}

// lock keeps two runs apart: one per work tree, and one per machine for the suite's fixed ports
// (a namespace of its own needs only the first).
func lock(o options) func() {
	names := []string{filepath.Join(o.out(), ".lock")}
	if !o.netns && !o.buildOnly {
		names = append(names, filepath.Join(os.TempDir(), fmt.Sprintf("rusd-e2e-ports-%d.lock", os.Getuid())))
	}
	var held []*os.File
	for _, name := range names {
		step.Must(os.MkdirAll(filepath.Dir(name), 0o755))
		f := step.Get(os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o644))
		if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
			fmt.Fprintf(os.Stderr, "compat: another run holds %s, waiting for it (--netns needs no wait for ports)\n", name)
			step.Must(syscall.Flock(int(f.Fd()), syscall.LOCK_EX))
		}
		held = append(held, f)
	}
	return func() {
		for _, f := range held {
			f.Close()
		}
	}
}

func goVersion() string { return strings.TrimPrefix(runtime.Version(), "go") }
