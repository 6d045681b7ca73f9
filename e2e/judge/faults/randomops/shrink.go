package randomops

import (
	"slices"
	"time"

	"rusd/e2e/harness"
)

// shrinker searches for a shorter sequence that violates the same check, by leaving out ever smaller runs of operations.
type shrinker struct {
	// play plays a candidate. It is called from up to jobs goroutines at once.
	play     func(sequence) outcome
	jobs     int
	deadline time.Time
	// tried holds the candidates that have been played, by their text.
	tried map[string]bool
}

// shrink returns the shortest failing sequence that it finds before the deadline, and its outcome.
func (s *shrinker) shrink(failing sequence, result outcome) (sequence, outcome) {
	s.tried = map[string]bool{}
	for {
		failing = failing[:result.Played]
		shorter, shorterResult, found := s.firstFailing(candidates(failing), result.Check)
		if !found {
			return failing, result
		}
		failing, result = shorter, shorterResult
	}
}

// firstFailing plays candidates, jobs at a time, until one violates the check.
func (s *shrinker) firstFailing(all []sequence, violated check) (sequence, outcome, bool) {
	for len(all) > 0 && time.Now().Before(s.deadline) {
		var batch []sequence
		for ; len(all) > 0 && len(batch) < s.jobs; all = all[1:] {
			if text := all[0].String(); !s.tried[text] {
				s.tried[text] = true
				batch = append(batch, all[0])
			}
		}
		results := make([]outcome, len(batch))
		harness.Parallel(s.jobs, len(batch), func(i int) { results[i] = s.play(batch[i]) })
		if i := slices.IndexFunc(results, func(result outcome) bool { return result.Check == violated }); i >= 0 {
			// A candidate that failed but was not chosen may come up again.
			for j := range batch {
				s.tried[batch[j].String()] = results[j].Check != violated
			}
			return batch[i], results[i], true
		}
	}
	return nil, outcome{}, false
}

// candidates returns the sequences that are one step simpler, the shortest first: those without a run of operations, then
// those with one option set to its default.
func candidates(operations sequence) (simpler []sequence) {
	for length := len(operations) - 1; length > 0; length-- {
		// Long runs are only tried next to the two ends, which keeps the number of candidates linear.
		for from := 1; from+length <= len(operations); from++ {
			if length == 1 || from == 1 || from+length == len(operations)-1 {
				simpler = append(simpler, slices.Delete(slices.Clone(operations), from, from+length).allowedPart())
			}
		}
	}
	slices.SortStableFunc(simpler, func(a, b sequence) int { return len(a) - len(b) })
	for i, op := range operations {
		for _, option := range op.kind.options {
			if _, given := op.options[option.name]; given {
				changed := slices.Clone(operations)
				changed[i] = op.with(option.name, option.values[0])
				simpler = append(simpler, changed.allowedPart())
			}
		}
	}
	return simpler
}
