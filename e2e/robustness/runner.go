package robustness

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/check"
	"rusd/e2e/robustness/clients"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/step"
)

// runner plays each cluster in a child process with network and mount namespaces of its own. So all clusters have the
// same addresses, and the kernel removes devices, rules and mounts however a run ends.
type runner struct {
	*harness.Flags
	faults.Syntax
	// compare also plays each scenario on etcd.
	compare bool
	// fixed has the texts of scenarios that are played instead of seeds.
	fixed []string

	firstSeed            int64
	seeds, jobs          int
	replay               string
	list, verbose        bool
	patience, shrinkTime time.Duration
	rusdFlags, etcdFlags string
	selfJoin             bool
}

// parse adds the flags of all presets, whose defaults are the runner's fields, and reads the arguments.
func (r *runner) parse() {
	r.Int64Var(&r.firstSeed, "seed", r.firstSeed, "first seed")
	r.IntVar(&r.seeds, "seeds", r.seeds, "number of seeds, from --seed up")
	r.IntVar(&r.jobs, "jobs", r.jobs, "scenarios that are played at once")
	r.StringVar(&r.Overrides, "cluster", "", "options of every scenario's cluster, such as 'auth=true clients=json,proxy'")
	r.StringVar(&r.replay, "replay", "", "play this scenario, as printed by an earlier run, instead of seeds")
	r.BoolVar(&r.list, "list", false, "print the scenarios without playing them")
	r.BoolVar(&r.verbose, "verbose", false, "print the figures of each run, also if it passes")
	r.DurationVar(&r.patience, "patience", r.patience, "longest wait for a condition that must eventually hold")
	r.DurationVar(&r.shrinkTime, "shrink", r.shrinkTime, "time for shrinking the first scenario with each kind of wrong result")
	r.StringVar(&r.rusdFlags, "flags", "", "further flags of rusd, separated by spaces")
	r.StringVar(&r.etcdFlags, "etcd-flags", r.etcdFlags, "further flags of etcd, separated by spaces")
	r.BoolVar(&r.selfJoin, "self-join", true, "start wiped members with --self-join; without it, the test must fail")
	if r.Flags.Parse(); r.seeds < 1 || r.jobs < 1 {
		step.Failf("--seeds and --jobs must be at least 1")
	}
}

func (r *runner) programs() cluster.Programs {
	return cluster.Programs{Rusd: r.Rusd, Etcd35: r.Etcd, Etcdutl: r.Etcdutl,
		Flags: map[string][]string{cluster.Rusd: strings.Fields(r.rusdFlags), cluster.Etcd: strings.Fields(r.etcdFlags)}}
}

// trial is a scenario and what came of it.
type trial struct {
	name     string
	scenario faults.Scenario
	runs     []run
	failures []string
}

func (t *trial) last() outcome { return t.runs[len(t.runs)-1].rusd }

// playToVerdict repeats play until the scenario has passed or failed. Runs share the machine, except when one more void
// run would fail the scenario: the other jobs may be what overloads it.
func (t *trial) playToVerdict(machine *sync.RWMutex, play func() run) {
	voidRuns := 0
	for needsRun := true; needsRun; t.failures, needsRun = verdict(t.scenario, t.runs) {
		lock := machine.RLocker()
		if voidRuns >= runsToConfirm-1 {
			lock = machine
		}
		lock.Lock()
		played := play()
		lock.Unlock()
		if t.runs = append(t.runs, played); played.isVoid() {
			voidRuns++
		}
	}
}

// keepsLogs reports whether the scenario has failed, or rusd was clearly worse than etcd in one of its runs. A repeat may
// not hit the same race, so those logs can be the only trace of a bug.
func (t *trial) keepsLogs() bool {
	wasWorse := func(r run) bool { return r.etcd != nil && !r.isVoid() && len(r.worse(t.scenario)) > 0 }
	return len(t.failures) > 0 || slices.ContainsFunc(t.runs, wasWorse)
}

// run plays the scenarios of the seeds, and fails if rusd fails any.
func (r *runner) run(generate func(seed int64) faults.Scenario) {
	if dir := os.Getenv(dirVariable); dir != "" {
		r.playAsChild(dir)
		return
	}
	var trials []*trial
	if r.replay != "" {
		trials = []*trial{{name: "replay", scenario: step.Get(r.Syntax.Parse(r.replay))}}
	}
	for i := 0; r.replay == "" && i < len(r.fixed); i++ {
		trials = append(trials, &trial{name: fmt.Sprintf("pair-%d", i+1), scenario: step.Get(r.Syntax.Parse(r.fixed[i]))})
	}
	overrides := r.Overrides
	for seed := r.firstSeed; r.replay == "" && r.fixed == nil && len(trials) < r.seeds; seed++ {
		// Every other seed has prefix quotas, unless --cluster says otherwise.
		r.Overrides = fmt.Sprintf("prefix-quota=%t %s", seed%2 == 0, overrides)
		trials = append(trials, &trial{name: fmt.Sprintf("seed-%d", seed), scenario: generate(seed)})
	}
	for _, t := range trials {
		if r.list {
			fmt.Printf("%s: %v\n", t.name, t.scenario)
		} else {
			r.prepare(t.scenario)
		}
	}
	if r.list {
		return
	}
	if failed := r.playAll(trials); len(failed) > 0 {
		r.shrinkAll(failed)
		step.Failf("%d of %d scenarios", len(failed), len(trials))
	}
}

// prepare gets what a scenario needs, since a child has no network.
func (r *runner) prepare(s faults.Scenario) {
	for _, tool := range []string{"unshare", "ip", "nft"} {
		if _, err := exec.LookPath(tool); err != nil {
			step.Failf("%s is needed (Debian: apt-get install util-linux iproute2 nftables)", tool)
		}
	}
	if r.compare && s.Has(faults.RusdOnly) {
		step.Failf("a step of this scenario cannot be done to etcd: %v", s)
	}
	if slices.Contains(s.Load().Kinds, clients.Grpcio) {
		clients.InstallGrpcio()
	}
	// Shrinking may reach any version.
	for version := cluster.OldestVersion; version <= cluster.NewestVersion; version++ {
		if r.shrinkTime > 0 || s.Uses(version) {
			r.programs().Etcd(version)
		}
	}
}

// playAll prints the verdict on each scenario and the sum of their figures, and returns those that failed.
func (r *runner) playAll(trials []*trial) (failed []*trial) {
	var mu sync.Mutex
	var machine sync.RWMutex
	total, repeats, began, keepAll := run{rusd: outcome{Counts: check.Counts{}}}, 0, time.Now(), harness.KeepLogs
	if r.compare {
		total.etcd = &outcome{Counts: check.Counts{}}
	}
	harness.Parallel(r.jobs, len(trials), func(i int) {
		// The start of a cluster takes more CPU time than its load.
		if i < r.jobs {
			time.Sleep(time.Duration(i) * 2 * time.Second)
		}
		t, start, dir := trials[i], time.Now(), filepath.Join(harness.TempDir(), trials[i].name)
		t.playToVerdict(&machine, func() run {
			return r.playOnce(t.scenario, filepath.Join(dir, fmt.Sprintf("run-%d", len(t.runs)+1)), r.compare)
		})
		mu.Lock()
		defer mu.Unlock()
		repeats += len(t.runs) - 1
		// Later runs take place only if rusd looked worse, so the first is the fair sample.
		if first := slices.IndexFunc(t.runs, func(r run) bool { return !r.isVoid() }); first >= 0 {
			if total.rusd.Counts.Merge(t.runs[first].rusd.Counts); r.compare {
				total.etcd.Counts.Merge(t.runs[first].etcd.Counts)
			}
		}
		if r.report(t, dir, time.Since(start)); len(t.failures) > 0 {
			failed = append(failed, t)
		}
		if t.keepsLogs() {
			harness.KeepLogs = true
		} else if !keepAll {
			step.Must(os.RemoveAll(dir))
		}
	})
	fmt.Printf("\n%s\n%d scenarios, %d failed, %d repeated runs; %v\n", total.table(), len(trials), len(failed), repeats, time.Since(began).Round(time.Second))
	return failed
}

func (r *runner) report(t *trial, dir string, elapsed time.Duration) {
	// A scenario that passed with a part of a fault left out has shown less than its text says.
	result, lines := "ok", slices.Concat(t.failures, t.last().Notes)
	replay, page := r.replayCommand(t.scenario[:cmp.Or(t.last().Played, len(t.scenario))]), step.Get(os.Create(filepath.Join(dir, "timeline.html")))
	step.Must(errors.Join(writeTimeline(page, replay, t.failures, t.runs), page.Close()))
	if len(t.failures) > 0 {
		result, lines = "FAILED", append(lines, "replay: "+replay)
	} else {
		lines = append(lines, whyRepeated(t.scenario, t.runs)...)
	}
	if t.keepsLogs() {
		lines = append(lines, "timeline, next to the logs: "+page.Name())
	}
	for i, played := range t.runs {
		if r.verbose || len(t.failures) > 0 && i == len(t.runs)-1 {
			lines = append(lines, fmt.Sprintf("run %d:\n%v", i+1, played))
		}
	}
	fmt.Printf("%s: %s, %.0f s: %.250s\n", t.name, result, elapsed.Seconds(), t.scenario)
	for _, line := range lines {
		fmt.Println("  " + strings.ReplaceAll(strings.TrimSpace(line), "\n", "\n    "))
	}
}

// replayCommand has the flags that the text of a scenario does not cover.
func (r *runner) replayCommand(s faults.Scenario) string {
	command := "scripts/judge.sh " + r.Name()
	for _, name := range []string{"RUSD_BIN", "ETCD_BIN"} {
		if path := os.Getenv(name); path != "" {
			command = fmt.Sprintf("%s='%s' %s", name, path, command)
		}
	}
	r.Visit(func(f *flag.Flag) {
		if slices.Contains([]string{"flags", "etcd-flags", "patience", "self-join"}, f.Name) {
			command += fmt.Sprintf(" --%s='%v'", f.Name, f.Value)
		}
	})
	return fmt.Sprintf("%s --replay '%v'", command, s)
}
