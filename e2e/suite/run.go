//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

type outcome string

const (
	pass outcome = "pass"
	fail outcome = "fail"
	skip outcome = "skip"
)

type result struct {
	Test    string  `json:"test"`
	Result  outcome `json:"result"`
	Seconds float64 `json:"seconds"`
	Why     string  `json:"why,omitempty"`
	Log     string  `json:"log"`
}

const prctlSetChildSubreaper = 36

// adoptOrphans makes orphaned servers our children, so that they can be found and ended by pid.
func adoptOrphans() {
	syscall.RawSyscall(syscall.SYS_PRCTL, prctlSetChildSubreaper, 1, 0)
}

// A run is what its workers share: they take one test after another, and write down how it went.
type run struct {
	sync.Mutex
	o       options
	names   []string
	taken   int
	results []result
	weight  map[string]float64
	// left and expected are seconds on etcd, measured is what the tests took.
	left, expected, measured float64
	// spent has the seconds of each tier.
	spent map[int]float64
}

// runAll runs the tests, o.jobs at a time, and then the timed ones alone. It reports whether it was stopped.
func runAll(going context.Context, o options, s *suite, names []string) ([]result, bool) {
	logs := filepath.Join(o.out(), "logs")
	step.Must(os.RemoveAll(logs))
	for _, pkg := range o.suite.packages {
		step.Must(os.MkdirAll(filepath.Dir(filepath.Join(logs, o.suite.name(pkg, "x"))), 0o755))
	}
	shared, timed := splitTimed(names)
	if o.jobs > 1 {
		longestFirst(shared, readLedger(o).seconds)
	}
	results := runBatch(going, o, s, shared)
	if len(timed) > 0 && going.Err() == nil {
		fmt.Println("the tests that measure time, one at a time:")
		o.jobs = 1
		results = append(results, runBatch(going, o, s, timed)...)
	}
	return results, going.Err() != nil
}

// runBatch runs the tests o.jobs at a time. A failure of an earlier repetition stays a failure.
func runBatch(going context.Context, o options, s *suite, names []string) []result {
	r := &run{
		o: o, names: names, results: make([]result, len(names)),
		weight: readLedger(o).seconds, spent: map[int]float64{},
	}
	for _, name := range names {
		r.left += r.weight[name] + 0.2
	}
	r.left *= float64(o.repeat)
	if o.jobs == 1 {
		r.work(going, s, "")
	} else {
		ends := make(chan error)
		for i := range o.jobs {
			s := s.another(o, i)
			go func() { ends <- step.Try(func() { r.work(going, s, ownNetwork()) }) }()
		}
		for range o.jobs {
			step.Must(<-ends)
		}
	}
	return slices.DeleteFunc(r.results, func(r result) bool { return r.Test == "" })
}

// ownNetworkMark is set in the environment where a run has a network of its own.
const ownNetworkMark = "RUSD_E2E_NETNS"

// setUpNetwork is for a network namespace. One of the tests asks for the address from which it would
// reach the internet: this one leads nowhere.
const setUpNetwork = "ip link set lo up && ip address add 192.0.2.1 dev lo &&" +
	" ip route add 8.8.8.8 dev lo src 192.0.2.1"

// ownNetwork gives the goroutine, and all that it starts, a network namespace, and names it. The
// thread is the goroutine's from now on, and ends with it.
func ownNetwork() string {
	runtime.LockOSThread()
	step.Mustf(syscall.Unshare(syscall.CLONE_NEWNET), "a network namespace for each test")
	step.Mustf(exec.Command("sh", "-c", setUpNetwork).Run(), setUpNetwork)
	return step.Get(os.Readlink("/proc/thread-self/ns/net"))
}

func (r *run) work(going context.Context, s *suite, network string) {
	for {
		r.Lock()
		number := r.taken
		r.taken++
		r.Unlock()
		if number >= len(r.names)*r.o.repeat {
			return
		}
		name, round := r.names[number%len(r.names)], number/len(r.names)
		r.Lock()
		t, over := overLimit(r.o, name, r.spent)
		r.Unlock()
		how := result{Test: name, Result: fail, Why: fmt.Sprintf("tier %d is over its limit of %s", t.Number, t.Limit)}
		if !over {
			how = runTest(going, r.o, s, name, round, network)
		}
		if going.Err() != nil {
			return
		}
		r.note(number, how)
	}
}

// note prints how a test went, and keeps it.
func (r *run) note(number int, how result) {
	r.Lock()
	defer r.Unlock()
	for _, t := range r.o.suite.tiers {
		if regexp.MustCompile(t.Regex).MatchString(how.Test) {
			r.spent[t.Number] += how.Seconds / float64(r.o.jobs)
		}
	}
	weight := r.weight[how.Test] + 0.2
	r.left -= weight
	r.expected += weight
	r.measured += how.Seconds
	pace := max(r.measured/r.expected, 0.2) / float64(r.o.jobs)
	eta := time.Duration(r.left * pace * float64(time.Second)).Round(time.Second)
	note := ""
	if how.Why != "" {
		note = "  " + how.Why
	}
	fmt.Printf("[%d/%d] %s %-60s %6.1fs  left ~%s%s\n", number+1, len(r.names)*r.o.repeat,
		strings.ToUpper(string(how.Result)), how.Test, how.Seconds, eta, note)
	before := &r.results[number%len(r.names)]
	how.Seconds += before.Seconds
	if before.Test != "" && before.Result != pass {
		how.Result, how.Why, how.Log = before.Result, before.Why, before.Log
	}
	*before = how
}

// overLimit tells whether every wanted tier the test belongs to has used up its time.
func overLimit(o options, name string, spent map[int]float64) (tier, bool) {
	var last tier
	for _, t := range o.suite.tiers {
		for _, wanted := range o.tiers {
			if t.Number != wanted || !regexp.MustCompile(t.Regex).MatchString(name) {
				continue
			}
			if spent[t.Number] < t.Limit.Seconds()*float64(o.repeat) {
				return tier{}, false
			}
			last = t
		}
	}
	return last, true
}

const (
	// leakSkipMessage is what etcd's RegisterLeakDetection (client/pkg/testutil/leak.go) prints when it skips a test.
	// It looks only once, so it can find the goroutine that has just read the output of `etcd --version`.
	leakSkipMessage = "Found leaked goroutined BEFORE test"
	// maxStarts is the most starts of a test that is skipped for that reason.
	maxStarts = 3
)

// runTest runs a test, and starts it again if the leak check skipped it. A failure is never repeated.
func runTest(going context.Context, o options, s *suite, name string, round int, network string) (r result) {
	for range maxStarts {
		r = runOne(going, o, s, name, round, network)
		if r.Result != skip || !strings.Contains(readTail(filepath.Join(o.out(), r.Log)), leakSkipMessage) {
			break
		}
	}
	return r
}

func runOne(going context.Context, o options, s *suite, name string, round int, network string) result {
	logName := name + ".log"
	if round > 0 {
		logName = fmt.Sprintf("%s.%d.log", name, round+1)
	}
	r := result{Test: name, Result: fail, Log: filepath.Join("logs", logName)}
	log, err := os.Create(filepath.Join(o.out(), r.Log))
	if err != nil {
		r.Why = err.Error()
		return r
	}
	defer log.Close()
	tmp, err := os.MkdirTemp("", "rusd-e2e-")
	if err != nil {
		r.Why = err.Error()
		return r
	}
	defer os.RemoveAll(tmp)

	pkg, test := o.suite.split(name)
	deadline := o.deadline
	if test == "TestAuthority" {
		deadline *= 4
	}
	cmd := s.command(pkg, "-test.run", "^"+test+"$", "-test.v", "-test.timeout", deadline.String())
	cmd.Env = append(environment(), "TMPDIR="+tmp)
	if o.serverOutput {
		cmd.Env = append(cmd.Env, "EXPECT_DEBUG=1")
	}
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	for _, leftover := range []string{"default.etcd", "etcd1.etcd"} {
		os.RemoveAll(filepath.Join(s.cwd(pkg), leftover))
	}

	start := time.Now()
	if err := cmd.Start(); err != nil {
		r.Why = err.Error()
		return r
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	select {
	case err = <-done:
	case <-going.Done():
		r.Why = "stopped"
	// The suite's own timeout comes first: its goroutine dump is worth having in the log.
	case <-time.After(deadline + 10*time.Second):
		r.Why = "killed at the deadline"
	}
	if r.Why != "" {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		err = <-done
	}
	r.Seconds = float64(time.Since(start).Milliseconds()) / 1000
	if killed := endLeftovers(network); len(killed) > 0 {
		fmt.Fprintf(log, "\ncompat: ended what the test left running: %s\n", strings.Join(killed, ", "))
	}
	text, alarm := readTail(log.Name()), harness.AlarmIn(log.Name())
	switch {
	case r.Why != "":
	case alarm != "" && !corrupting.MatchString(test):
		r.Why = "a false alarm: " + alarm
	case strings.Contains(text, "panic: test timed out after"):
		r.Why = "timed out after " + deadline.String()
	case err != nil && !onlyHarmless(text):
		r.Why = whyFailed(text, err)
	case strings.Contains(text, "--- SKIP: "+test+" "), allSubtestsSkipped(test, text):
		r.Result = skip
	case strings.Contains(text, "--- PASS: "+test+" "):
		r.Result = pass
	default:
		r.Why = "ended without a verdict"
	}
	return r
}

// subtestResult is a line in which go test gives the result and the name of a subtest.
var subtestResult = regexp.MustCompile(`(?m)^ +--- (PASS|FAIL|SKIP): (\S+) \(`)

// allSubtestsSkipped tells whether a test has subtests, and each of the innermost was skipped. Go calls that a pass.
func allSubtestsSkipped(test, text string) bool {
	results := subtestResult.FindAllStringSubmatch(text, -1)
	for i, line := range results {
		// A subtest's own subtests follow it.
		isInnermost := i+1 == len(results) || !strings.HasPrefix(results[i+1][2], line[2]+"/")
		if isInnermost && line[1] != "SKIP" {
			return false
		}
	}
	// The end of a long log may lack the first results.
	return len(results) > 0 && strings.Contains(text, "--- PASS: "+test+" ")
}

// corrupting are the tests that change a member's database behind its back: an alarm there is a true one.
var corrupting = regexp.MustCompile(`^Test(EtcdCorruptHash|HTTPLivezReadyzHandler|\w+CheckDetects?Corruption(WithFeatureGate)?)$`)

// environment is what the tests see of ours: the suite writes its environment into every log, and
// logs become public artifacts; a stray ETCD_ variable would also reconfigure the servers.
func environment() []string {
	var env []string
	for _, name := range []string{"PATH", "HOME", "USER", "LANG", "TERM"} {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

const leakReport = "\nUnexpected goroutines running after all test(s).\n"

// harmless are goroutines of Go itself, for cleanups (since Go 1.24) and finalizers (under this name
// since Go 1.25), which the suite's check for leaks does not know, and those of the later suites that
// wait for a server to end: etcd looks after the last of all tests, when it has. Those are matched by
// their creator, since the check may find them anywhere in their code.
var harmless = regexp.MustCompile(`(?m)^runtime\.run(Cleanups|Finalizers)\(\)$` +
	`|^created by go\.etcd\.io/etcd/pkg/v3/expect\.NewExpectWithEnv\b`)

// onlyHarmless tells whether a test passed and all that its process found running after it was so.
func onlyHarmless(text string) bool {
	// The output of a server that still runs can come between the two.
	before, left, found := strings.Cut(text, leakReport)
	found = found && strings.Contains(before+"\n", "\nPASS\n")
	for _, goroutine := range strings.Split(left, " instances of:\n")[1:] {
		found = found && harmless.MatchString(goroutine)
	}
	return found
}

var (
	// A test's own lines; those of logger.go are what it logs, mostly while it cleans up.
	testLine = regexp.MustCompile(`(?m)^\s+(\w+\.go:\d+:)(.*)$`)
	// What an assertion of testify says, some lines below the one that has its place.
	assertion = regexp.MustCompile(`(?m)^\s+Error:\s+(.*(?:\n\s+\t {8,}\t.*)*)`)
)

// whyFailed is the last that a test said itself, or how its process ended.
func whyFailed(text string, err error) string {
	all := testLine.FindAllStringSubmatchIndex(text, -1)
	for i := len(all) - 1; i >= 0; i-- {
		place, said := text[all[i][2]:all[i][3]], strings.TrimSpace(text[all[i][4]:all[i][5]])
		if strings.HasPrefix(place, "logger.go:") || strings.HasSuffix(said, " test cluster...") {
			continue
		}
		if said == "" {
			if found := assertion.FindStringSubmatch(text[all[i][5]:]); found != nil {
				said = strings.Join(strings.Fields(found[1]), " ")
			}
		}
		line := place + " " + said
		if len(line) > 160 {
			line = line[:160] + "…"
		}
		return line
	}
	return err.Error()
}

func readTail(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	const most = 1 << 20
	if info, err := f.Stat(); err == nil && info.Size() > most {
		f.Seek(-most, io.SeekEnd)
	}
	data, _ := io.ReadAll(f)
	return string(data)
}

// endLeftovers kills, by pid, every process that descends from this one, and reaps those that
// became its children. The test itself has been waited for by now. With a network namespace named,
// only what runs there is ended: the rest belongs to other tests.
func endLeftovers(network string) []string {
	var killed []string
	for i := 0; i < 100; i++ {
		pids := descendants(os.Getpid(), network)
		if len(pids) == 0 {
			break
		}
		for pid, name := range pids {
			if i == 0 && name != "" {
				killed = append(killed, fmt.Sprintf("%s (%d)", name, pid))
			}
			syscall.Kill(pid, syscall.SIGKILL)
			syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return killed
}

// descendants maps the pids below root to their names; a zombie's name is empty. With a network
// namespace named, only what runs there counts, and no zombie, which has none.
func descendants(root int, network string) map[int]string {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	parent, name := map[int]int{}, map[int]string{}
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		stat, err := os.ReadFile(filepath.Join("/proc", e.Name(), "stat"))
		if err != nil {
			continue
		}
		// The name is in parentheses and may itself hold any character.
		open, end := strings.IndexByte(string(stat), '('), strings.LastIndexByte(string(stat), ')')
		if open < 0 || end < open {
			continue
		}
		fields := strings.Fields(string(stat[end+1:]))
		if len(fields) < 2 {
			continue
		}
		parent[pid], _ = strconv.Atoi(fields[1])
		if fields[0] != "Z" {
			name[pid] = string(stat[open+1 : end])
		}
	}
	below := map[int]string{}
	for pid := range parent {
		for p := parent[pid]; p > 0; p = parent[p] {
			if p == root {
				in, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
				if network == "" || in == network {
					below[pid] = name[pid]
				}
				break
			}
		}
	}
	return below
}

func commit(root string) string {
	out, err := exec.Command("git", "-C", root, "rev-parse", "HEAD").Output()
	if err != nil {
		return "unknown"
	}
	id := strings.TrimSpace(string(out))
	if out, err := exec.Command("git", "-C", root, "status", "--porcelain", "--untracked-files=no").Output(); err == nil && len(out) > 0 {
		id += "+changes"
	}
	return id
}
