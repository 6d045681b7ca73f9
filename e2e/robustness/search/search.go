// Package search bounds Porcupine's search for an order of concurrent calls, whose time can grow exponentially.
package search

import (
	"time"

	"github.com/anishathalye/porcupine"
)

// maxHalvings is how often a history is halved, before its search ends without a verdict.
const maxHalvings = 3

// Result is how a search ended.
type Result struct {
	// Verdict is porcupine.Unknown if even the shortest history timed out.
	Verdict porcupine.CheckResult
	// Shortened says that the whole history timed out.
	Shortened bool
}

// Run checks that calls are linearizable. After a timeout it checks the first half, and so on, each within limit.
//
// prefix returns the history as it stood after about n calls. That must be linearizable if the whole is.
func Run(model porcupine.Model, calls []porcupine.Operation, limit time.Duration, prefix func(n int) []porcupine.Operation) Result {
	result := Result{Verdict: porcupine.CheckOperationsTimeout(model, calls, limit)}
	for halvings := 1; halvings <= maxHalvings && result.Verdict == porcupine.Unknown; halvings++ {
		// An empty history would pass, and show nothing.
		if n := len(calls) >> halvings; n > 0 {
			result.Verdict = porcupine.CheckOperationsTimeout(model, prefix(n), limit)
		}
		result.Shortened = true
	}
	return result
}
