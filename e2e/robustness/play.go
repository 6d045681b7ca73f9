package robustness

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"log"
	"slices"
	"sync/atomic"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/check"
	"rusd/e2e/robustness/clients"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// stepPause is the least time for which the clients run between two steps.
const stepPause = 150 * time.Millisecond

// outcome is the result of playing a scenario on one cluster.
type outcome struct {
	// Counts also has the number of violations of each property, and Violations the first of each.
	Counts     check.Counts
	Violations map[history.Property]string
	// EndedLate is that of package check, for the last round.
	EndedLate map[int]bool
	// Calls, of the last round, and Notes are as in a history.
	Calls map[string]map[string]int
	Notes []string
	Spans []history.Span
	// EscapedRollBack is set if a rolled-back member had its entries again before the leader crashed.
	EscapedRollBack bool
	// Played is the number of steps that had begun.
	Played int
	// SchedulingDelay is the mean time by which this process's timers were late.
	SchedulingDelay time.Duration
	// Aborted is why the harness could not go on, if so.
	Aborted string
}

// violated returns the gravest property that was violated, or "".
func (o outcome) violated() history.Property {
	for _, property := range history.Properties {
		if o.Violations[property] != "" {
			return property
		}
	}
	return ""
}

func (o *outcome) add(violations ...history.Violation) {
	for _, v := range violations {
		o.Counts.Add(check.AnyClient, check.Metric(v.Property), 1)
		o.Violations[v.Property] = cmp.Or(o.Violations[v.Property], v.Detail)
	}
}

// errViolated ends a scenario whose violations are in its outcome already.
var errViolated = errors.New("a checker has failed")

// player plays one scenario in this process, whose network and mount namespaces it takes over.
type player struct {
	*faults.Env
	scenario faults.Scenario
	// awaitOpponent returns when the other server's cluster, if there is one, is ready too.
	awaitOpponent func()
	// load is nil between rounds.
	load   *clients.Load
	result outcome
	// schedulingDelay leaves out the start of a cluster that is compared.
	schedulingDelay func() time.Duration
}

func (p *player) play() outcome {
	p.Counts, p.History, p.BeginRound, p.EndRound = check.Counts{}, history.NewRecorder(0), p.beginRound, p.endRound
	p.result = outcome{Counts: p.Counts, Violations: map[history.Property]string{}}
	p.schedulingDelay = measureSchedulingDelay()
	err := step.Try(p.playSteps)
	if violation := (history.Violation{}); errors.As(err, &violation) {
		p.result.add(history.Violation{Property: violation.Property, Detail: err.Error()})
	} else if err != nil && !errors.Is(err, errViolated) {
		p.result.Aborted = err.Error()
	}
	if p.load != nil {
		p.checkHistory()
	}
	p.result.SchedulingDelay, p.result.Spans = p.schedulingDelay(), p.Timeline.Spans()
	p.result.EscapedRollBack = p.EscapedRollBack.Load()
	if (err != nil || p.result.violated() != "") && !p.Reference {
		p.KeepData()
	}
	return p.result
}

// measureSchedulingDelay returns a function that gives the mean time by which timers have been late since this call.
func measureSchedulingDelay() func() time.Duration {
	const interval = 100 * time.Millisecond
	var wakeups atomic.Int64
	began := time.Now()
	go func() {
		for ; ; time.Sleep(interval) {
			wakeups.Add(1)
		}
	}()
	return func() time.Duration { return max(0, time.Since(began)/time.Duration(max(1, wakeups.Load()))-interval) }
}

// playSteps checks the cluster after each action and each phase. Members that are down at the end must come back.
func (p *player) playSteps() {
	steps := slices.Concat(p.scenario, p.scenario.Recovery())
	for from, to := 0, 1; from < len(steps); from, to = to, to+1 {
		for to < len(steps) && steps[from].IsTimed() && steps[to].IsTimed() {
			to++
		}
		p.result.Played = min(to, len(p.scenario))
		log.Printf("%v: %v", history.Now(), steps[from:to])
		if !steps[from].IsTimed() {
			step.During(steps[from].String(), func() { p.Act(steps[from]) })
		} else if !p.playPhase(steps[from:to], to == len(steps)) {
			p.CheckLogs()
			return
		}
		// The first phase has a set time after the election.
		if from > 0 || !p.beginsWithFault() {
			p.checkHealth()
		}
	}
	p.endRound(p.Model)
	if p.Reference {
		return
	}
	p.CheckDirectories()
	if p.scenario.Has(faults.Damaging) {
		p.CheckLogs()
	} else if p.scenario.Has(faults.MayLoseStore) {
		p.CheckLogs(harness.SaysDiffers)
	} else {
		p.CheckLogs(harness.SaysDiffers, harness.SaysGaveUp)
	}
}

func (p *player) beginsWithFault() bool { return len(p.scenario) > 1 && p.scenario[1].IsTimed() }

// playPhase injects timed faults and waits for the recovery. It reports whether there is a cluster left.
func (p *player) playPhase(phase faults.Scenario, isLast bool) bool {
	p.Supervised.Store(true)
	p.Inject(phase)
	var onlyCopyDeleted bool
	p.History.Record(func(h *history.History) { h.FaultsEnded, onlyCopyDeleted = history.Now(), h.OnlyCopyDeleted != 0 })
	if isLast {
		p.load.EndLeasing()
	}
	if !onlyCopyDeleted {
		p.Recover()
		return true
	}
	// The member may refuse to start, or start empty, which the clients must not see.
	p.load.Close()
	m := p.AnyReader()
	p.Supervised.Store(false)
	p.Stop(m.Index, "term")
	p.StartProcess(m.Index, true)
	p.Await(history.Unavailable, func() error {
		if !m.Alive() {
			gone := history.Store{Member: m.Name + ", which does not start,", AsOf: history.Now()}
			p.History.Record(func(h *history.History) { h.Stores = append(h.Stores, gone) })
		} else if !p.RecordIfServing(m) {
			return errors.New("the member neither serves nor exits")
		}
		return nil
	})
	return false
}

// checkHealth ends the scenario at the first step after which a member lacks a write.
func (p *player) checkHealth() {
	p.CheckHealth()
	if p.Supervised.Swap(false) {
		for _, m := range p.Started() {
			m.MayExit.Store(m.Damaged)
		}
	}
	p.History.Record(func(h *history.History) {
		if len(check.Stores(h, h.Stores[max(0, len(h.Stores)-cluster.MaxMembers):]...)) > 0 {
			step.Must(errViolated)
		}
	})
	time.Sleep(stepPause)
}

func (p *player) beginRound(backedUp history.Instant) {
	p.History = p.History.Next(backedUp)
	for _, m := range p.Members {
		m.Login.Forget()
	}
	revision := p.Revision(p.AnyReader())
	p.History.Record(func(h *history.History) { h.LogEnd, h.Compacted = revision, revision })
	// A member that has not enabled authentication yet would give a new client no token.
	for _, m := range p.MembersOf(p.Model.Readers()) {
		p.AwaitServing(m)
	}
	p.load = clients.Connect(p.Cluster, p.scenario.Load())
	if p.History.Round == 1 && p.beginsWithFault() {
		p.warmUp()
	} else {
		p.awaitOpponent()
		p.load.Start()
	}
	p.History.Record(func(h *history.History) { h.FaultsBegan = history.Now() })
}

// warmUp elects m1 and lets the clients work. A leader checks its quorum once per election timeout, and the faults begin
// shortly after a check. That is the worst time: a leader that is cut off then goes on for longest.
func (p *player) warmUp() {
	const timeAfterCheck = 400 * time.Millisecond
	elect := func(m *cluster.Member) { p.Await(history.FailedAction, func() error { return p.MoveLeader(m) }) }
	members, timeout := p.Started(), p.Model.ElectionTimeout
	p.CheckHealth()
	elect(members[len(members)-1])
	p.awaitOpponent()
	elect(members[0])
	elected := time.Now()
	p.schedulingDelay = measureSchedulingDelay()
	faultTime := func(atLeast time.Duration) time.Time {
		return elected.Add((atLeast + timeout - 1).Truncate(timeout) + timeAfterCheck)
	}
	lead := loadBeforeFault(p.scenario, p.Token)
	time.Sleep(time.Until(faultTime(lead).Add(-lead)))
	p.load.Start()
	time.Sleep(time.Until(faultTime(max(lead, time.Since(elected)))))
	elect(members[0])
}

// loadBeforeFault returns for how long the clients work before the first fault. It is the same for both servers, and
// differs between runs by up to a session's interval between renewals. Timers of clients and servers begin with a
// stream, so with a fixed time a fault would always meet them in one phase, which may favor either server.
func loadBeforeFault(s faults.Scenario, runName string) time.Duration {
	const shortest = 2 * time.Second
	renewalInterval := s.Model().ElectionTimeout + 1500*time.Millisecond
	sum := sha256.Sum256([]byte(runName + s.String()))
	return shortest + time.Duration(binary.BigEndian.Uint64(sum[:])%uint64(renewalInterval))
}

// endRound requires that every client works again, that abandoned leases end, and that the watchers catch up.
func (p *player) endRound(model cluster.Model) {
	readers := p.MembersOf(model.Readers())
	p.load.EndLeasing()
	if p.load.AwaitWrites(&model); model.HasHealthyQuorum() {
		p.load.AwaitExpiry(readers[0])
	}
	p.load.Stop()
	revision := p.RecordLogs(readers)
	p.load.AwaitWatchers(&model)
	p.CheckHashes(readers, revision)
	if p.checkHistory(); p.result.violated() != "" {
		step.Must(errViolated)
	}
}

func (p *player) checkHistory() {
	p.load.Close()
	p.load = nil
	p.History.Record(func(h *history.History) {
		violations, counts := check.History(h, check.Rules{ElectionTimeout: p.Model.ElectionTimeout, Isolating: p.scenario.Isolates()})
		p.result.add(violations...)
		p.Counts.Merge(counts)
		p.result.EndedLate = check.EndedLate(h, p.Model.ElectionTimeout)
		p.result.Calls, p.result.Notes = h.Calls, append(p.result.Notes, h.Notes...)
		// A Lock may still return.
		h.Calls = map[string]map[string]int{}
	})
}
