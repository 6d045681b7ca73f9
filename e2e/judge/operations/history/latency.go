package history

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// A member has so many turns, and then a new one comes: no two processes are equally quick.
const turnsOfMember = 10

// What a member has beside its writers.
const (
	alone = iota
	recorded
	watched // by a bareWatch
)

// A turn is what some seconds of puts gave: their p99 in milliseconds, and the shares of a core that were taken.
type turn struct{ p99, member, recorder float64 }

// A round has a turn of each member, by what that has beside its writers.
type round [watched + 1]turn

// takeRounds has new members get puts in turns, in this order. The recorder's start is thus in no turn. Its folder is
// in memory, for want of a second disk: on the member's own, each sync of a piece holds up the log's.
func (j *judge) takeRounds(member func() *harness.Node, order []int) []round {
	// Not counted: the last piece of the turn before, and the first of this one, which is short.
	const leadIn, seconds = 1, 2
	var members []*harness.Node
	for range order {
		members = append(members, member())
	}
	defer harness.Discard(members)
	step.Must(harness.StartAll(members, patience))
	with := func(company int) *harness.Node { return members[slices.Index(order, company)] }
	t := InFolder(j.Rusd)
	t.place = step.Get(os.MkdirTemp("/dev/shm", "history-"))
	defer os.RemoveAll(t.place)
	recorder := t.Record([]*harness.Node{with(recorded)})
	defer recorder.Kill()
	t.Reach(1, with(recorded))
	if slices.Contains(order, watched) {
		defer bareWatch(with(watched), turnsOfMember*seconds*putsPerSecond*len(put(0).Value))()
	}
	// The judge's own collections would be the p99.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	rounds := make([]round, turnsOfMember)
	for i := range rounds {
		for at, n := range members {
			runtime.GC()
			steady(n, leadIn, new(sync.Map))
			ofMember, ofRecorder := n.CPU(), recorder.CPU()
			p99 := steady(n, seconds, new(sync.Map))
			rounds[i][order[at]] = turn{p99, (n.CPU() - ofMember) / seconds, (recorder.CPU() - ofRecorder) / seconds}
		}
	}
	t.Reach(1, with(recorded))
	return rounds
}

// latency compares the turns of one round with each other, since the machine's own speed drifts.
func (j *judge) latency(member func() *harness.Node, order ...int) {
	var rounds []round
	for len(rounds) < j.turns {
		rounds = append(rounds, j.takeRounds(member, order)...)
		order = slices.Concat(order[1:], order[:1])
	}
	sorted := func(of func(round) float64) (all []float64) {
		for _, r := range rounds {
			all = append(all, of(r))
		}
		slices.Sort(all)
		return all
	}
	median := func(of func(round) float64) float64 { return harness.Median(sorted(of)) }
	compare := func(what string, with, without int) float64 {
		ratios := sorted(func(r round) float64 { return r[with].p99 / r[without].p99 })
		// The rank from which on a median lies 19 times of 20, if only the turns are independent.
		lowest := len(ratios)/2 - int(math.Sqrt(float64(len(ratios))))
		fmt.Printf("     %s: p99 %.3f times (between %.2f and %.2f), the member's processor time %.3f times\n",
			what, harness.Median(ratios), ratios[lowest], ratios[len(ratios)-1-lowest],
			median(func(r round) float64 { return r[with].member / r[without].member }))
		return harness.Median(ratios)
	}
	fmt.Printf("     alone: p99 %.2f ms, and the member takes %.0f%% of a core; a recorder takes %.1f%%\n",
		median(func(r round) float64 { return r[alone].p99 }),
		median(func(r round) float64 { return 100 * r[alone].member }),
		median(func(r round) float64 { return 100 * r[recorded].recorder }))
	slowdown := compare("with a recorder", recorded, alone)
	if slices.Contains(order, watched) {
		compare("with a bare watch", watched, alone)
		compare("a recorder to a bare watch", recorded, watched)
	}
	if slowdown > slowdownMax {
		step.Failf("promised are %v times", slowdownMax)
	}
}

// sharing has member, writers and recorder on the same cores.
func (j *judge) sharing(server string) {
	j.latency(func() *harness.Node { return harness.Cluster(harness.Opts{Bins: []string{server}})[0] }, alone, recorded)
}

// apart holds writers and recorder to one core and the member to the others, for want of a second machine. A member
// that is left only one is so busy that whatever it does counts; a bare watch shows how much of that no recorder avoids.
func (j *judge) apart(server string) {
	harness.OnOneCore(func() {
		j.latency(func() *harness.Node {
			n := harness.Cluster(harness.Opts{Bins: []string{server}})[0]
			n.OffThatCore()
			return n
		}, alone, recorded, watched)
	})
}
