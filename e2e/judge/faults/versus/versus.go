// Package versus plays one schedule of faults on a cluster of etcd and on a cluster of rusd, under clients that have all
// endpoints. It fails on any wrong result of rusd, and where rusd is repeatedly and clearly less available than etcd.
//
// A runner starts a child process for each cluster. The child plays the faults, records what its clients see as a
// history, and evaluates that to an outcome. The parent judges the outcomes and prints their summary.
package versus

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "versus",
	Help:     "the same disk, network, process and operator faults on etcd and on rusd, as clientv3 sees them",
	Programs: []harness.Program{harness.Rusd, harness.Etcd, harness.Etcdutl},
	Run:      runCommand,
	// The members' logs are checked by checkLogs, which knows whether the schedule has damaged a store.
	Damages: true,
}

// namedSchedule is a schedule and the name of its directory.
type namedSchedule struct {
	name string
	schedule
}

func runCommand(f *harness.Flags) {
	firstSeed := f.Int64("seed", 1, "first seed")
	seeds := f.Int("seeds", 4, "number of seeds, from --seed up")
	jobs := f.Int("jobs", 4, "schedules that are played at once")
	kindNames := f.String("faults", "", "faults that the seeds choose from, separated by commas; by default all")
	replay := f.String("replay", "", "play this schedule, as printed by an earlier run, instead of seeds")
	list := f.Bool("list", false, "print the schedules without playing them")
	verbose := f.Bool("verbose", false, "print the counts of each run, also if it passes")
	f.Parse()
	if *seeds < 1 || *jobs < 1 {
		step.Failf("--seeds and --jobs must be at least 1")
	}
	var schedules []namedSchedule
	if *replay != "" {
		schedules = []namedSchedule{{"replay", step.Get(parseSchedule(*replay))}}
	} else {
		kinds := step.Get(parseKinds(*kindNames))
		for seed := *firstSeed; seed < *firstSeed+int64(*seeds); seed++ {
			schedules = append(schedules, namedSchedule{fmt.Sprintf("seed-%d", seed), generate(seed, kinds)})
		}
	}
	if *list {
		for _, s := range schedules {
			fmt.Printf("%s: %v\n", s.name, s.schedule)
		}
		return
	}
	if playAsChild(schedules[0].schedule, f.Etcdutl) {
		return
	}
	for _, tool := range []string{"unshare", "ip", "nft"} {
		if _, err := exec.LookPath(tool); err != nil {
			step.Failf("%s is needed (Debian: apt-get install util-linux iproute2 nftables)", tool)
		}
	}
	r := &runner{f.Etcd, f.Rusd, []string{f.Name(), "--rusd", f.Rusd, "--etcd", f.Etcd, "--etcdutl", f.Etcdutl}}
	if failed := playAll(r, schedules, *jobs, *verbose); len(failed) > 0 {
		harness.KeepLogs = true
		step.Failf("%d of %d schedules: %s", len(failed), len(schedules), strings.Join(failed, ", "))
	}
}

// playAll prints the verdict on each schedule and the summary, and returns the names of the schedules that rusd failed.
func playAll(r *runner, schedules []namedSchedule, jobs int, verbose bool) (failed []string) {
	var mu sync.Mutex
	total, repeats, began := summary{}, 0, time.Now()
	harness.Parallel(jobs, len(schedules), func(i int) {
		s, start := schedules[i], time.Now()
		dir := filepath.Join(harness.TempDir(), s.name)
		runs, failures := r.playUntilJudged(s.schedule, dir)
		mu.Lock()
		defer mu.Unlock()
		repeats += len(runs) - 1
		// Later runs take place only if rusd looked worse, so the first is the fair sample.
		if first := slices.IndexFunc(runs, func(r run) bool { return !r.isVoid() }); first >= 0 {
			total.add(s.schedule, runs[first])
		}
		printVerdict(s, runs, failures, time.Since(start), verbose)
		if len(failures) > 0 {
			failed = append(failed, s.name)
			fmt.Println("  logs:", dir)
		} else if !harness.KeepLogs {
			step.Must(os.RemoveAll(dir))
		}
	})
	fmt.Printf("\n%v\n%d schedules, %d failed, %d repeated runs; %v\n", total, len(schedules), len(failed), repeats, time.Since(began).Round(time.Second))
	return failed
}

func printVerdict(s namedSchedule, runs []run, failures []string, elapsed time.Duration, verbose bool) {
	verdict := "ok"
	if len(failures) > 0 {
		verdict = "FAILED"
	}
	fmt.Printf("%s: %s, %.0f s: %v\n", s.name, verdict, elapsed.Seconds(), s.schedule)
	for _, failure := range failures {
		fmt.Println("  " + failure)
	}
	// A schedule that passed with a step left out has shown less than its text says.
	if verbose || len(failures) > 0 || len(runs[len(runs)-1].rusd.Notes) > 0 {
		for i, r := range runs {
			fmt.Printf("  run %d: %s\n", i+1, strings.Join(r.describe(), "\n    "))
		}
	}
}
