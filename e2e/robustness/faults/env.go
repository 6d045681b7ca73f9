package faults

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"log"
	"math/rand"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/check"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// Env is what the steps of a scenario act on.
type Env struct {
	*cluster.Cluster
	// EndRound stops the clients and checks their history, while the cluster is as the model describes it.
	EndRound func(cluster.Model)
	// BeginRound starts the clients. Its argument is that of history.Recorder.Next.
	BeginRound func(backedUp history.Instant)
	// WithoutSelfJoin starts wiped members as etcd would, which must lose a write.
	WithoutSelfJoin bool
	Counts          check.Counts
	// EscapedRollBack is set if a member that was rolled back had its entries again before the leader crashed.
	EscapedRollBack atomic.Bool

	// groups has a *sync.Mutex for each group of each member, so that a fault that overruns delays the next of its group.
	groups sync.Map
	// hasPutOnFullDisk limits a scenario to one large put of fullDisk.
	hasPutOnFullDisk atomic.Bool
}

// Act carries out an action.
func (c *Env) Act(op Step) {
	defer c.Timeline.Add("actions", op.String(), history.Now())
	before := c.Model
	apply(&c.Model, op)
	op.kind.execute(c, &before, op)
}

// Inject plays a phase of timed faults, and returns when all have been taken away.
func (c *Env) Inject(phase Scenario) {
	began := time.Now()
	harness.Parallel(len(phase), len(phase), func(i int) {
		op := phase[i]
		// The text is the seed, so that a replay and the other server get the same choices.
		when, random := op.timing(c.Model.ElectionTimeout), rand.New(rand.NewSource(int64(crc32.ChecksumIEEE([]byte(op.String())))))
		for n := range when.times {
			time.Sleep(time.Until(began.Add(when.after + time.Duration(n)*(when.length+when.gap))))
			step.During(op.String(), func() { c.injectOnce(op, when.length, random) })
		}
	})
	for _, op := range phase {
		apply(&c.Model, op)
	}
}

func (c *Env) injectOnce(op Step, length time.Duration, random *rand.Rand) {
	targets, seed := c.targets(op, random), random.Int63()
	ctx, cancel := harness.Ctx(length)
	defer cancel()
	count := len(targets)
	if op.has(clusterWide) {
		count = 1
	}
	harness.Parallel(count, count, func(i int) {
		f := &injection{Env: c, ctx: ctx, target: targets[i], targets: targets, random: rand.New(rand.NewSource(seed))}
		group, _ := c.groups.LoadOrStore(f.target.Name+op.kind.group, new(sync.Mutex))
		group.(*sync.Mutex).Lock()
		defer group.(*sync.Mutex).Unlock()
		if op.has(graded) {
			f.strength = cmp.Or(op.duration("strength"), c.Model.ElectionTimeout*3/10)
		}
		if op.has(mayExit) {
			f.target.MayExit.Store(true)
		}
		if op.has(Damaging) {
			f.target.Damaged = true
		}
		log.Printf("%v: %v begins at %s", history.Now(), op, f.target.Name)
		defer c.Timeline.Add("faults at "+f.target.Name, op.String(), history.Now())
		op.kind.inject(f)
	})
}

// targets takes the first voter for the leader if there is none.
func (c *Env) targets(op Step, random *rand.Rand) []*cluster.Member {
	voters := c.MembersOf(c.Model.Indexes(cluster.IsVoter))
	switch op.role {
	case "":
		return []*cluster.Member{c.Members[op.member]}
	case "all":
		return c.Started()
	}
	leader := max(0, slices.Index(voters, c.Leader()))
	voters[0], voters[leader] = voters[leader], voters[0]
	switch op.role {
	case "leader":
		return voters[:1]
	case "follower":
		return voters[len(voters)-1:]
	}
	random.Shuffle(len(voters)-1, reflect.Swapper(voters[1:]))
	return voters[random.Intn(2):][:1+random.Intn(len(voters)/2)]
}

// injection is one occurrence of a timed fault at one member.
type injection struct {
	*Env
	// ctx ends when the fault is to be taken away.
	ctx    context.Context
	target *cluster.Member
	// targets are all members that have the fault now.
	targets  []*cluster.Member
	strength time.Duration
	random   *rand.Rand
}

func (f *injection) wait() { <-f.ctx.Done() }

// sleep returns early, with false, when the fault ends.
func (f *injection) sleep(duration time.Duration) bool { return cluster.Sleep(f.ctx, duration) }

// attempt retries a part of a fault that another fault may prevent. The outcome notes it if that is given up.
func (f *injection) attempt(what string, try func() error) {
	if err := harness.Eventually(f.Model.CallTimeout(), try); err != nil {
		f.note("could not %s: %v", what, err)
	}
}

func (f *injection) note(format string, args ...any) {
	f.History.Record(func(h *history.History) { h.Notes = append(h.Notes, fmt.Sprintf(format, args...)) })
}

// scratchPath is a place for copies and snapshots.
func (c *Env) scratchPath(name string) string {
	const scratchBytes = 1 << 30
	dir := filepath.Join(c.Dir, "scratch")
	if _, err := os.Stat(dir); err != nil {
		step.Get(harness.MountTmpfs(dir, scratchBytes))
	}
	return filepath.Join(dir, name)
}

func (c *Env) clearScratch() {
	for _, entry := range step.Get(os.ReadDir(c.scratchPath(""))) {
		step.Must(os.RemoveAll(c.scratchPath(entry.Name())))
	}
}
