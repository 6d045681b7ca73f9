// Package robustness is the fault harness. A scenario names a cluster, its clients, and the faults and operator actions
// that it undergoes. A child process plays it, records one history and checks that. The parent gives the verdict, for
// which it may compare the outcome with etcd's. The three commands are presets, which differ in the scenarios that they draw.
package robustness

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/step"
)

// The presets set Damages because the player checks the members' logs: it knows whether a store was damaged.
var (
	Versus = harness.Command{
		Name: "versus", Help: "the same faults on etcd and on rusd, as each kind of client sees them",
		Programs: []harness.Program{harness.Rusd, harness.Etcd, harness.Etcdutl}, Run: versus, Damages: true,
	}
	RandomOps = harness.Command{
		Name: "random-ops", Help: "random restarts, swaps, upgrades, membership changes, full disks, copies and restores under load",
		Programs: []harness.Program{harness.Rusd, harness.Etcdutl}, Run: randomOps, Damages: true,
	}
	Chaos = harness.Command{
		Name: "chaos", Help: "kills, pauses, broken links, slow disks and replaced members under clients whose history must be linearizable",
		Programs: []harness.Program{
			harness.Server, harness.Etcd.Unless("the newest 3.5 is built"), harness.Etcdutl.Unless("no fault may need it"),
		}, Run: chaos, Damages: true,
	}
)

// versusSyntax has so short a log that a member which is away for some seconds needs a snapshot.
var versusSyntax = faults.Syntax{
	Defaults: "members=3 tls=peers snapshot-count=100 catch-up=50 clients=clientv3 load=watches,sessions,locks,keys,leases,backups",
}

func versus(f *harness.Flags) {
	r := &runner{Flags: f, Syntax: versusSyntax, compare: true, firstSeed: 1, seeds: 4, jobs: 4, patience: 40 * time.Second}
	names := f.String("faults", "", "faults that the seeds choose from, separated by commas; by default all timed ones")
	pairs := f.Bool("pairs", false, "instead of seeds, play a fixed list of lasting pairs of a link fault and a disk fault")
	if r.parse(); *pairs {
		r.fixed = lastingPairs()
	}
	r.run(func(seed int64) faults.Scenario { return r.FaultOrPair(seed, r.KindsNamed(*names)) })
}

// randomOpsSyntax has a light load, so that many seeds can run at once.
var randomOpsSyntax = faults.Syntax{
	Defaults: "election-timeout=500ms load=watches,keys callers=3 pause=60ms watchers=1",
	Aliases:  map[string]string{"roll-back": "roll-back-disk"},
}

func randomOps(f *harness.Flags) {
	r := &runner{Flags: f, Syntax: randomOpsSyntax, firstSeed: 1, seeds: 4, jobs: 4, patience: time.Minute, shrinkTime: 5 * time.Minute}
	length := f.Int("ops", 12, "steps of each seed")
	with := f.String("with", "", "timed faults to add to the seeds, separated by commas")
	without := f.String("without", "", "actions to leave out of the seeds, separated by commas")
	if r.parse(); *length < 1 {
		step.Failf("--ops must be at least 1")
	}
	r.run(func(seed int64) faults.Scenario {
		return r.Actions(seed, *length, r.KindsNamed(*with), r.KindsNamed(*without))
	})
}

var chaosSyntax = faults.Syntax{Defaults: "strict-reconfig=true disk-mib=1024 load=watches,keys,objects"}

// chaosFaults are the names that --faults of chaos takes besides those of faults.Kinds.
var chaosFaults = []struct {
	name   string
	weight int
	// withFailpoints replaces steps if the server has failpoints.
	steps, withFailpoints string
}{
	{"kill", 5, "kill minority", ""},
	{"kill-all", 1, "kill all", ""},
	{"pause", 4, "pause minority", ""},
	{"partition", 6, "partition minority", ""},
	{"delay", 2, "delay minority", ""},
	{"delay", 1, "delay all", ""},
	{"flaky", 2, "flaky all", ""},
	{"transfer", 3, "transfer leader", ""},
	{"kill-apart", 3, "partition minority; kill minority", ""},
	{"pause-apart", 2, "partition minority; pause minority", ""},
	{"replace", 2, "replace", ""},
	{"slow-disk", 3, "slow-fsync minority", "slow-wal minority"},
	{"full-disk", 2, "full-disk minority", "fail-wal minority"},
}

// chaosMix returns the steps of the named faults, or of all chaosFaults, each as often as its weight says.
func chaosMix(names string, failpoints bool) (mix []string) {
	for _, name := range strings.Split(names, ",") {
		known := len(mix)
		for _, fault := range chaosFaults {
			if failpoints {
				fault.steps = cmp.Or(fault.withFailpoints, fault.steps)
			}
			for i := 0; i < fault.weight && (name == fault.name || names == ""); i++ {
				mix = append(mix, fault.steps)
			}
		}
		if len(mix) == known && len(chaosSyntax.KindsNamed(name)) > 0 {
			mix = append(mix, name)
		}
	}
	if len(mix) == 0 {
		step.Failf("--faults %q names no fault", names)
	}
	return mix
}

func chaos(f *harness.Flags) {
	// checkTime is about what a round takes besides its faults.
	const checkTime = 8 * time.Second
	r := &runner{
		Flags: f, Syntax: chaosSyntax, firstSeed: time.Now().UnixNano() % 1_000_000, seeds: 1, jobs: 1, patience: 40 * time.Second,
		etcdFlags: "--snapshot-count 100000000",
	}
	members := f.Int("members", 3, "3 or 5")
	etcdMembers := f.Int("etcd-members", 0, "so many of them are etcd")
	minutes := f.Float64("minutes", 10, "how long, about; at least one round")
	round := f.Duration("round", 25*time.Second, "time with faults in a round")
	callers := f.Int("clients", 10, "concurrent callers of keys")
	objectCallers := f.Int("object-clients", 3, "concurrent callers of leases, and as many of users and roles")
	watchers := f.Int("watchers", 6, "concurrent watchers")
	pause := f.Duration("pause", 4*time.Millisecond, "mean pause of a caller between calls")
	names := f.String("faults", "", "only these, separated by commas: any fault or action, kill-all, kill-apart, pause-apart or slow-disk")
	failpoints := f.Bool("failpoints", false, "the server has failpoints, which slow-disk and full-disk then use")
	if r.parse(); *members != 3 && *members != 5 || *etcdMembers < 0 || *etcdMembers > *members || *round < 0 {
		step.Failf("--members must be 3 or 5, --etcd-members at most as many, and --round not negative")
	}
	servers := strings.Join(append(harness.Copies(*etcdMembers, cluster.Etcd), harness.Copies(*members-*etcdMembers, cluster.Rusd)...), ",")
	rounds := max(1, int(math.Ceil(*minutes/(*round+checkTime).Minutes())))
	r.run(func(seed int64) faults.Scenario {
		options := fmt.Sprintf("servers=%s callers=%d object-callers=%d watchers=%d pause=%v seed=%d", servers, *callers, *objectCallers, *watchers, *pause, seed)
		return r.Rounds(seed, options, chaosMix(*names, *failpoints), rounds, *round)
	})
}
