// Package randomops treats a cluster of real processes as operators do, in a random order and under load: it restarts,
// swaps, upgrades, adds and removes members, fills their disks, copies and restores their data. After each operation it
// checks what the cluster must guarantee in that state, and it shrinks a failing sequence.
package randomops

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "random-ops",
	Help:     "random restarts, swaps, upgrades, membership changes, full disks, copies and restores under load",
	Programs: []harness.Program{harness.Rusd, harness.Etcdutl},
	Run:      run,
	// A torn copy may hold a damaged store. The members' own logs are checked by checkNoStoreDiffered.
	Damages: true,
}

// failedRun is a sequence that has violated a check.
type failedRun struct {
	name       string
	operations sequence
	result     outcome
}

func run(f *harness.Flags) {
	firstSeed := f.Int64("seed", 1, "first seed")
	seeds := f.Int("seeds", 4, "number of seeds, from --seed up")
	length := f.Int("ops", 12, "operations of each seed")
	jobs := f.Int("jobs", 4, "sequences that are played at once")
	replay := f.String("replay", "", "play this sequence, as printed by an earlier run, instead of seeds")
	without := f.String("without", "", "operations to leave out of the seeds, separated by commas")
	list := f.Bool("list", false, "print the sequences without playing them")
	patience := f.Duration("patience", time.Minute, "longest wait for a condition that must eventually hold")
	shrinkTime := f.Duration("shrink", 5*time.Minute, "time for shrinking the first failure of each check; 0 turns it off")
	selfJoin := f.Bool("self-join", true, "start wiped members with --self-join; without it, the test must fail")
	f.Parse()
	if *seeds < 1 || *length < 1 || *jobs < 1 {
		step.Failf("--seeds, --ops and --jobs must be at least 1")
	}
	var names []string
	var sequences []sequence
	if *replay != "" {
		names, sequences = []string{"replay"}, []sequence{step.Get(parseSequence(*replay))}
	} else {
		excluded := step.Get(parseExcluded(*without))
		for seed := *firstSeed; seed < *firstSeed+int64(*seeds); seed++ {
			names, sequences = append(names, fmt.Sprintf("seed-%d", seed)), append(sequences, generate(seed, *length, excluded))
		}
	}
	if *list {
		for i, operations := range sequences {
			fmt.Printf("%s: %v\n", names[i], operations)
		}
		return
	}
	programs := findPrograms(f)
	if dir := os.Getenv(playDirVariable); dir != "" {
		c := newCluster(programs, dir, *patience)
		c.withoutSelfJoin = !*selfJoin
		playHere(c, sequences[0])
		return
	}

	childArgs := []string{f.Name(), "--rusd", f.Rusd, "--etcdutl", f.Etcdutl, "--patience", patience.String()}
	childArgs = append(childArgs, fmt.Sprint("--self-join=", *selfJoin))
	p := &player{childArgs: childArgs, patience: *patience, keepPassed: harness.KeepLogs}
	failures := playAll(p, names, sequences, *jobs)
	if len(failures) == 0 {
		return
	}
	if *shrinkTime > 0 {
		shrinkFailures(p, failures, *jobs, *shrinkTime)
	}
	step.Failf("%d of %d sequences violated a check", len(failures), len(sequences))
}

// findPrograms checks for the system's tools, and builds the releases of etcd next to this program if they are missing.
func findPrograms(f *harness.Flags) programs {
	for _, tool := range []string{"unshare", "fallocate", "ip", "nft"} {
		if _, err := exec.LookPath(tool); err != nil {
			step.Failf("%s is needed (Debian: apt-get install util-linux iproute2 nftables)", tool)
		}
	}
	found := programs{rusd: f.Rusd, etcdutl: f.Etcdutl, etcd: map[version]string{}}
	for v := oldestVersion; v <= newestVersion; v++ {
		found.etcd[v] = harness.BuildEtcd(filepath.Dir(step.Get(os.Executable())), v.String())
	}
	return found
}

// playAll plays every sequence, prints a line for each and a summary, and returns those that failed.
func playAll(p *player, names []string, sequences []sequence, jobs int) (failures []failedRun) {
	var mu sync.Mutex
	var played int
	var total counts
	began := time.Now()
	harness.Parallel(jobs, len(sequences), func(i int) {
		dir, start := filepath.Join(harness.TempDir(), names[i]), time.Now()
		result := p.play(sequences[i], dir)
		mu.Lock()
		defer mu.Unlock()
		played += result.Played - 1
		total.add(result.counts)
		if !result.failed() {
			fmt.Printf("%s: ok, %d writes, %.1f s\n", names[i], result.Writes, time.Since(start).Seconds())
			return
		}
		harness.KeepLogs = true
		failures = append(failures, failedRun{names[i], sequences[i], result})
		printFailure(names[i], sequences[i], result)
		fmt.Println("  logs and data:", dir)
	})
	fmt.Printf("%d sequences, %d failed; %d operations, %d acknowledged writes, %d copies served, %d that neither server could use; %v\n",
		len(sequences), len(failures), played, total.Writes, total.CopiesServed, total.CopiesUnusable, time.Since(began).Round(time.Second))
	return failures
}

func printFailure(name string, operations sequence, result outcome) {
	fmt.Printf("%s: VIOLATED: %s\n  %s\n  --replay '%v'\n", name, result.Check, result.Detail, operations[:result.Played])
}

// shrinkFailures shrinks, for each violated check, the sequence that violated it after the fewest operations.
func shrinkFailures(p *player, failures []failedRun, jobs int, timeLimit time.Duration) {
	slices.SortStableFunc(failures, func(a, b failedRun) int { return a.result.Played - b.result.Played })
	shrunk := map[check]bool{}
	var runs atomic.Int64
	play := func(candidate sequence) outcome {
		dir := filepath.Join(harness.TempDir(), fmt.Sprintf("candidate-%d", runs.Add(1)))
		defer os.RemoveAll(dir)
		return p.play(candidate, dir)
	}
	for _, failure := range failures {
		if shrunk[failure.result.Check] {
			continue
		}
		shrunk[failure.result.Check] = true
		s := &shrinker{play: play, jobs: jobs, deadline: time.Now().Add(timeLimit)}
		shortest, result := s.shrink(failure.operations, failure.result)
		printFailure(fmt.Sprintf("%s, shrunk to %d operations", failure.name, len(shortest)-1), shortest, result)
	}
}
