package robustness

import (
	"fmt"
	"os"
	"slices"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// shrinker searches for a shorter scenario that violates the same check, by leaving out ever smaller runs of steps.
type shrinker struct {
	// play plays a candidate. It is called from up to jobs goroutines at once.
	play     func(faults.Scenario) outcome
	jobs     int
	deadline time.Time
	// tried holds the candidates that have been played, by their text.
	tried map[string]bool
}

// shrink returns the shortest failing scenario that it finds before the deadline, and its outcome.
func (s *shrinker) shrink(failing faults.Scenario, result outcome) (faults.Scenario, outcome) {
	s.tried = map[string]bool{}
	for {
		failing = failing[:result.Played]
		shorter, shorterResult, found := s.firstFailing(failing.Simplifications(), result.violated())
		if !found {
			return failing, result
		}
		failing, result = shorter, shorterResult
	}
}

// firstFailing plays candidates, jobs at a time, until one violates the check.
func (s *shrinker) firstFailing(all []faults.Scenario, violated history.Property) (faults.Scenario, outcome, bool) {
	for len(all) > 0 && time.Now().Before(s.deadline) {
		var batch []faults.Scenario
		for ; len(all) > 0 && len(batch) < s.jobs; all = all[1:] {
			if text := all[0].String(); !s.tried[text] {
				s.tried[text] = true
				batch = append(batch, all[0])
			}
		}
		results := make([]outcome, len(batch))
		harness.Parallel(s.jobs, len(batch), func(i int) { results[i] = s.play(batch[i]) })
		if i := slices.IndexFunc(results, func(result outcome) bool { return result.violated() == violated }); i >= 0 {
			// A candidate that failed but was not chosen may come up again.
			for j := range batch {
				s.tried[batch[j].String()] = results[j].violated() != violated
			}
			return batch[i], results[i], true
		}
	}
	return nil, outcome{}, false
}

// shrinkAll shrinks, for each kind of wrong result, the scenario that had it after the fewest steps.
func (r *runner) shrinkAll(failed []*trial) {
	slices.SortStableFunc(failed, func(a, b *trial) int { return a.last().Played - b.last().Played })
	play := func(candidate faults.Scenario) outcome {
		dir := step.Get(os.MkdirTemp(harness.TempDir(), "candidate-"))
		defer os.RemoveAll(dir)
		return r.playOnce(candidate, dir, false).rusd
	}
	shrunk := map[history.Property]bool{"": true}
	for _, t := range failed {
		if property := t.last().violated(); !shrunk[property] && r.shrinkTime > 0 {
			shrunk[property] = true
			shortest, result := (&shrinker{play: play, jobs: r.jobs, deadline: time.Now().Add(r.shrinkTime)}).shrink(t.scenario, t.last())
			fmt.Printf("%s, shrunk: %s: %s\n  replay: %s\n", t.name, property, result.Violations[property], r.replayCommand(shortest))
		}
	}
}
