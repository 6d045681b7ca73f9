package robustness

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"rusd/e2e/robustness/check"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

func violating(property history.Property, played int) outcome {
	return outcome{Violations: map[history.Property]string{property: "detail"}, Played: played}
}

func TestVerdict(t *testing.T) {
	with := func(client string, metric check.Metric, etcd, rusd float64) run {
		return run{outcome{Counts: check.Counts{client: {metric: rusd}}}, &outcome{Counts: check.Counts{client: {metric: etcd}}}}
	}
	even, manyFailed := with("json", check.FailedCalls, 100, 130), with("json", check.FailedCalls, 2, 60)
	longGap, oneMoreSession := with("json", check.WriteGap, 1, 5), with("proxy", check.LostSessions, 2, 3)
	noBackups, pinned := with("clientv3", check.FailedBackups, 0, 12), with("one-endpoint", check.FailedCalls, 2, 60)
	aborted, overloaded := run{manyFailed.rusd, &outcome{Aborted: "no port"}}, &outcome{SchedulingDelay: overloadDelay}
	lost, stuck := violating(history.LostWrite, 0), violating(history.Unavailable, 0)
	outage := outcome{Counts: check.Counts{"json": {check.LostSessions: 3, check.FailedCalls: 9}}}
	onlyLocks := outcome{Counts: check.Counts{"json": {check.LostSessions: 3, check.FailedCalls: 2, check.FailedLocks: 2}}}
	oneMoreSession.rusd.Counts["proxy"][check.FailedCalls] = 1
	oneFewerSession, sameSessions := with("proxy", check.LostSessions, 1, 0), with("proxy", check.LostSessions, 0, 0)
	times := func(count int, r run) (runs []run) {
		for range count {
			runs = append(runs, r)
		}
		return runs
	}
	// A letter for each attempt at a grant: the lease ended Late or On time, or the grant failed.
	leases := func(letters string) *outcome {
		o := with("clientv3", check.LateLeases, 0, float64(strings.Count(letters, "L"))).rusd
		o.EndedLate = map[int]bool{}
		for serial, letter := range letters {
			if letter != '-' {
				o.EndedLate[serial] = letter == 'L'
			}
		}
		return &o
	}
	const passes, repeats = "passes", "repeats"
	lagging := func(metric check.Metric, etcdsOutage, rusd float64) run {
		r := with("clientv3", metric, 0, rusd)
		r.etcd.Counts["clientv3"][check.OutageTime] = etcdsOutage
		return r
	}
	slowCommits := lagging(check.StaleBackups, 31, 5)
	slowCommits.etcd.Counts["clientv3"][check.WriteGap] = 31
	slowCommits.rusd.Counts["clientv3"][check.WriteGap] = 5
	slowCommits.rusd.Counts["clientv3"][check.OutageTime] = 31
	for _, test := range []struct {
		name, scenario, want string
		runs                 []run
	}{
		{"similar figures", "", passes, []run{even}},
		{"no comparison", "", passes, []run{{rusd: manyFailed.rusd}}},
		{"etcd's wrong result", "", passes, []run{{etcd: &lost}}},
		{"wrong result in a repeat, under overload", "", "Lost writes", []run{longGap, {lost, overloaded}}},
		{"worse twice", "", repeats, []run{manyFailed, manyFailed}},
		{"worse three times", "", "Failed calls, of json: etcd / rusd, 2 / 60, 2 / 60, 2 / 60", []run{manyFailed, manyFailed, manyFailed}},
		{"one more session lost", "", "Lost sessions, of proxy", times(12, oneMoreSession)},
		{"one more session, perhaps by chance", "", repeats, times(11, oneMoreSession)},
		{"one more session, and later one fewer", "", passes, append(times(11, oneMoreSession), oneFewerSession)},
		{"one more session, and never fewer", "", "Lost sessions", append(times(3, oneMoreSession), times(9, sameSessions)...)},
		{"sessions lost without a cause are no chance", "", "Lost sessions", times(3, run{onlyLocks, &onlyLocks})},
		{"sessions lost while all calls succeed", "", repeats, []run{with("json", check.LostSessions, 3, 3)}},
		{"sessions lost, and the Locks that needed them", "", repeats, []run{{onlyLocks, &onlyLocks}}},
		{"sessions lost on slow links, as on etcd", "slow-links m2", passes, []run{{onlyLocks, &onlyLocks}}},
		{"sessions lost in an outage, as on etcd", "", passes, []run{{outage, &outage}}},
		{"lock keys where etcd leaves none", "", repeats, []run{with("json", check.OrphanedLockKeys, 0, 1)}},
		{"many late leases that rusd did not grant", "", passes, []run{{*leases("O-------"), leases("OLLLLLLL")}}},
		{"late leases that etcd did not grant", "", passes, []run{{*leases("OLLLLO"), leases("O----O")}}},
		{"late leases that etcd ended on time", "", repeats, []run{{*leases("LLL---"), leases("OOOLLL")}}},
		{"worse, then not", "", passes, []run{manyFailed, manyFailed, even}},
		{"worse in different figures", "", passes, []run{manyFailed, longGap}},
		{"gap within a long election timeout", "election-timeout=3s", passes, []run{longGap}},
		{"quorum needs deleted files", "delete-wal m1; absence m2", passes, []run{manyFailed}},
		{"client needs deleted files", "delete-wal m1", passes, []run{pinned}},
		{"nobody needs deleted files", "delete-wal m1", repeats, []run{manyFailed}},
		{"backups of the only, corrupt store", "members=1; flip-database-bit", passes, []run{noBackups}},
		{"backups beside a corrupt store", "flip-database-bit", repeats, []run{noBackups}},
		{"stale backups of a full disk", "full-disk m2", repeats, []run{with("clientv3", check.StaleBackups, 0, 9)}},
		{"stale backups while etcd takes no writes", "drop-one-link m2", passes, []run{lagging(check.StaleBackups, 30, 5)}},
		{"the same while each of rusd's takes seconds", "drop-one-link m2", passes, []run{slowCommits}},
		{"more than one member has given", "drop-one-link m2", repeats, []run{lagging(check.StaleBackups, 30, 9)}},
		{"stale backups while both take writes", "drop-one-link m2", repeats, []run{lagging(check.StaleBackups, 0, 5)}},
		{"stale backups of a member with all links", "hang-fsync m2", repeats, []run{lagging(check.StaleBackups, 30, 5)}},
		{"a silent watch while etcd takes no writes", "drop-one-link m2", passes, []run{lagging(check.WatchSilence, 20, 21)}},
		{"silent for longer than that", "drop-one-link m2", repeats, []run{lagging(check.WatchSilence, 20, 25)}},
		{"a watch at a hung disk while etcd takes no writes", "hang-fsync m2", passes, []run{lagging(check.WatchSilence, 9, 10)}},
		{"the same while both take writes", "hang-fsync m2", repeats, []run{lagging(check.WatchSilence, 0, 10)}},
		{"a silent watch at a member that is up to date", "transfer leader", repeats, []run{lagging(check.WatchSilence, 9, 10)}},
		{"the snapshot for a rescue", "full-disk m2; drop-links m2", passes, []run{with("clientv3", check.StaleBackups, 0, 9)}},
		{"the same from a rolled-back disk", "roll-back m3", passes, []run{with("clientv3", check.StaleBackups, 0, 9)}},
		{"only etcd got its entries back in time", "roll-back m3", passes, []run{{longGap.rusd, &outcome{EscapedRollBack: true}}}},
		{"both got them back", "roll-back m3", repeats, []run{{outcome{Counts: longGap.rusd.Counts, EscapedRollBack: true}, &outcome{EscapedRollBack: true}}}},
		{"neither got them back", "roll-back m3", repeats, []run{longGap}},
		{"a failing disk that DNS hides from etcd", "fail-dns m3; fail-fsync all", passes, []run{with("grpcio", check.FailedCalls, 2, 60)}},
		{"other clients there", "fail-dns m3; fail-fsync all", repeats, []run{manyFailed}},
		{"a longer outage there", "fail-dns m3; fail-fsync all", repeats, []run{longGap}},
		{"a failing disk alone", "fail-fsync all", repeats, []run{manyFailed}},
		{"aborted runs confirm nothing", "", repeats, []run{aborted, manyFailed, manyFailed}},
		{"always aborted", "", "No verdict: etcd: no port", []run{aborted, aborted, aborted}},
		{"aborted without a comparison", "", "No verdict", []run{{rusd: *aborted.etcd}}},
		{"failure to recover", "", "Failures to recover", []run{{stuck, even.etcd}}},
		{"failure to recover under overload", "", repeats, []run{{stuck, overloaded}}},
	} {
		failures, needsRun := verdict(step.Get(versusSyntax.Parse(test.scenario)), test.runs)
		if needsRun {
			failures = append(failures, repeats)
		}
		if got := cmp.Or(strings.Join(failures, "\n"), passes); !strings.HasPrefix(got, test.want) || len(failures) > 1 {
			t.Errorf("%s: want %q, got %q", test.name, test.want, got)
		}
	}
}

func TestWrongResultHidesNoComparison(t *testing.T) {
	s, wrong := step.Get(versusSyntax.Parse("")), violating(history.LostWrite, 0)
	wrong.Counts = check.Counts{"json": {check.FailedCalls: 60}}
	first, later := run{wrong, &outcome{}}, run{outcome{Counts: wrong.Counts}, &outcome{}}
	if _, needsRun := verdict(s, []run{first}); !needsRun {
		t.Error("want a repeat")
	}
	if failures, needsRun := verdict(s, []run{first, later, later}); len(failures) != 2 || needsRun {
		t.Errorf("want the lost write and the failed calls, got %q", failures)
	}
}

func TestRepeatedScenarioSaysWhy(t *testing.T) {
	failing := func(calls float64) run {
		return run{outcome{Counts: check.Counts{"json": {check.FailedCalls: calls}}}, &outcome{}}
	}
	s, aborted := step.Get(versusSyntax.Parse("")), run{failing(99).rusd, &outcome{Aborted: "no port"}}
	got := strings.Join(whyRepeated(s, []run{failing(60), aborted, failing(70), failing(1)}), "\n")
	want := "repeated, run 2 is void: etcd: no port\nrepeated, Failed calls, of json: etcd / rusd, 0 / 60, 0 / 70, 0 / 1"
	if got != want {
		t.Errorf("want %q, got %q", want, got)
	}
	if lines := whyRepeated(s, []run{{rusd: failing(60).rusd}}); lines != nil {
		t.Errorf("a single run without etcd: %q", lines)
	}
}

func TestLogsAreKeptIfRusdFailedOrWasWorseInAnyRun(t *testing.T) {
	s := step.Get(versusSyntax.Parse("clients=json; pause m2"))
	failing := func(calls float64) run {
		return run{outcome{Counts: check.Counts{"json": {check.FailedCalls: calls}}}, &outcome{}}
	}
	for name, c := range map[string]struct {
		trial trial
		want  bool
	}{
		"passed at once":      {trial{runs: []run{failing(1)}}, false},
		"passed on a repeat":  {trial{runs: []run{failing(60), failing(1)}}, true},
		"repeated a void run": {trial{runs: []run{{failing(60).rusd, &outcome{Aborted: "no port"}}, failing(1)}}, false},
		"passed without etcd": {trial{runs: []run{{rusd: failing(60).rusd}}}, false},
		"failed":              {trial{runs: []run{failing(1)}, failures: []string{"lost write"}}, true},
	} {
		if c.trial.scenario = s; c.trial.keepsLogs() != c.want {
			t.Errorf("%s: keepsLogs is not %t", name, c.want)
		}
	}
}

func TestPresetsReadTheReplayTextsOfEarlierReleases(t *testing.T) {
	s := step.Get(versusSyntax.Parse("members=5 election-timeout=3s auth=true; hang-fsync; pause m2 after=4s;"))
	if m := s.Model(); m.Count(cluster.IsVoter) != 5 || !m.Auth || !m.PeerTLS || s.FaultTime() != 2*19*time.Second {
		t.Errorf("%v: %+v", s, m)
	}
	if s := step.Get(randomOpsSyntax.Parse("cluster servers=rusd,rusd,etcd; roll-back m1")); s[1].IsTimed() {
		t.Errorf("%v: want the action", s)
	}
	for _, failpoints := range []bool{false, true} {
		for _, fault := range chaosFaults {
			if s := chaosSyntax.Rounds(1, "members=3", chaosMix(fault.name, failpoints), 1, time.Second); len(s) < 2 {
				t.Errorf("--faults %s gives %v", fault.name, s)
			}
		}
	}
}

// failsAtSwapAfterPromotion stands for a server with a bug that takes three steps and one option. It has another, in
// compactions right after the start, that the shrinker must not drift to.
func failsAtSwapAfterPromotion(s faults.Scenario) outcome {
	if len(s) > 1 && strings.HasPrefix(s[1].String(), "compact") {
		return violating(history.Crash, 2)
	}
	if failing := regexp.MustCompile(`^.*promote.*swap m\d stop=kill`).FindString(s.String()); failing != "" {
		return violating(history.WrongMembership, 1+strings.Count(failing, ";"))
	}
	return outcome{Played: len(s)}
}

func TestShrinkFindsTheShortestScenarioBeforeItsDeadline(t *testing.T) {
	failing := step.Get(randomOpsSyntax.Parse("cluster servers=rusd,rusd,rusd version=3.6; bulk-write; compact m2; add m4 server=etcd; " +
		"crash-all; copy m2; promote m4; fill m3; swap m1 stop=kill catch-up=5; free m3; restart m2"))
	for limit, want := range map[time.Duration]string{time.Hour: "cluster; add m4; promote m4; swap m1 stop=kill", 0: failing[:9].String()} {
		for _, jobs := range []int{1, 4} {
			s := &shrinker{play: failsAtSwapAfterPromotion, jobs: jobs, deadline: time.Now().Add(limit)}
			if shortest, _ := s.shrink(failing, failsAtSwapAfterPromotion(failing)); shortest.String() != want {
				t.Errorf("%d jobs: got %q, want %q", jobs, shortest, want)
			}
		}
	}
}

func TestTimelineShowsEachSpanOfBothServers(t *testing.T) {
	var page strings.Builder
	spans := func(label string) []history.Span {
		return []history.Span{{Lane: "leader", Label: label, From: time.Second, Until: 3 * time.Second}}
	}
	step.Must(writeTimeline(&page, "the command", nil, []run{{outcome{Spans: spans("<m1>")}, &outcome{Spans: spans("m2")}}}))
	for _, want := range []string{"the command", "&lt;m1&gt;</span>", "m2</span>", "left: 30px; width: 60px"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("no %q in\n%s", want, &page)
		}
	}
}

func TestOtherJobsCannotFailAScenario(t *testing.T) {
	for _, c := range []struct {
		name        string
		isBusyAlone bool
		failure     string
	}{
		{"overloaded by other jobs", false, ""},
		{"overloaded by something else", true, "No verdict"},
	} {
		var machine sync.RWMutex
		played := &trial{scenario: step.Get(versusSyntax.Parse("members=5; full-disk m3 for=30s"))}
		sharedRuns := 0
		played.playToVerdict(&machine, func() run {
			isShared := machine.TryRLock()
			if isShared {
				sharedRuns++
				machine.RUnlock()
			}
			if isShared || c.isBusyAlone {
				return run{etcd: &outcome{SchedulingDelay: overloadDelay}}
			}
			return run{etcd: &outcome{}}
		})
		failure, _, _ := strings.Cut(strings.Join(played.failures, ""), ":")
		if failure != c.failure || len(played.runs) != runsToConfirm || sharedRuns != runsToConfirm-1 {
			t.Errorf("%s: %q after %d runs, %d of them shared", c.name, played.failures, len(played.runs), sharedRuns)
		}
		if !machine.TryLock() {
			t.Errorf("%s: the machine stays locked", c.name)
		}
	}
}

func TestRepeatsMeetTheTimersOfAStreamInEveryPhase(t *testing.T) {
	scenario, phases := step.Get(versusSyntax.Parse("members=5; drop-links m2 for=36s")), map[time.Duration]bool{}
	for i := 1; i <= 40; i++ {
		name := fmt.Sprintf("run-%d", i)
		lead := loadBeforeFault(scenario, name)
		if lead != loadBeforeFault(scenario, name) || lead < 2*time.Second || lead > 5*time.Second {
			t.Errorf("%s: %v of load", name, lead)
		}
		phases[(lead % time.Second).Truncate(time.Second/4)] = true
	}
	if len(phases) != 4 {
		t.Errorf("the faults begin only in these quarters of a second: %v", phases)
	}
}
