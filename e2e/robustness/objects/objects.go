// Package objects specifies the requests to leases, users and roles, and checks that their history is linearizable.
package objects

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/gogo/protobuf/proto"
	"rusd/e2e/robustness/search"
)

// Op is one request to a lease, or to a user and its role. Each such object has a small state of its own, so its
// history is checked apart from all others.
type Op struct {
	object    string
	request   *request
	call, ret int64 // nanoseconds
	// outcome is what the response said, in the words of the request's model, or unknownOutcome.
	outcome string
	// term is the Raft term in the response header, or 0 if there was none.
	term uint64
}

const (
	unknownOutcome = ""
	// succeeded is the outcome of a change that took effect.
	succeeded = "ok"
)

func (o Op) String() string {
	return fmt.Sprintf("%s of %s: %q in term %d (%.4f s to %.4f s)",
		o.request.name, o.object, o.outcome, o.term, float64(o.call)/1e9, float64(o.ret)/1e9)
}

// objectState is the state of a lease, or of a user and its role. The zero value is that nothing exists.
type objectState struct {
	leaseExists, keyAttached            bool
	userExists, roleExists, userHasRole bool
	permission                          string // of the role; "" for none
}

// request is a kind of request, with its sequential specification.
type request struct {
	name string
	// apply returns the outcome that the request must have in a state, and updates the state.
	apply func(*objectState) (outcome string)
	// build returns the request for an object.
	build func(id objectID) proto.Message
	// describe returns the outcome of a response. If it is nil, every response is succeeded.
	describe func(response proto.Message) string
	// readOnly requests without a response are left out of a history.
	readOnly bool
	// leaderLocal is set if the leader responds from its own state, without a round of Raft.
	leaderLocal bool
}

// objectModel accepts any outcome for a request without a response. Such a request never returns, so it can be ordered
// after all others, which is the same as having had no effect.
var objectModel = porcupine.Model{
	Init: func() any { return objectState{} },
	Step: func(state, input, _ any) (bool, any) {
		next, op := state.(objectState), input.(Op)
		outcome := op.request.apply(&next)
		return op.outcome == unknownOutcome || op.outcome == outcome, next
	},
}

// termMargin is how long after a leader-local read no newer term may show up in any response. Within it, the read may
// have come from a leader that was already deposed.
const termMargin = 2 * time.Second

// stableTerms knows, for each Raft term, the time during which its leader was established and not yet replaced.
//
// etcd's leader answers LeaseTimeToLive and LeaseKeepAlive without a read index. A deposed leader, and a new one that has
// not committed an entry yet, may therefore give a stale response. Outside those windows it must be linearizable.
type stableTerms map[uint64]termWindow

type termWindow struct {
	firstSeen int64 // the earliest response with this term
	// established is the earliest response to a request that went through Raft and was sent after firstSeen.
	established int64
}

func stableTermsOf(ops []Op) stableTerms {
	terms := stableTerms{}
	for _, op := range ops {
		if window, seen := terms[op.term]; op.term != 0 && (!seen || op.ret < window.firstSeen) {
			terms[op.term] = termWindow{firstSeen: op.ret, established: math.MaxInt64}
		}
	}
	for _, op := range ops {
		if window, seen := terms[op.term]; seen && !op.request.leaderLocal && op.call > window.firstSeen {
			window.established = min(window.established, op.ret)
			terms[op.term] = window
		}
	}
	return terms
}

func (t stableTerms) covers(op Op) bool {
	for term, window := range t {
		if term > op.term && window.firstSeen < op.ret+int64(termMargin) {
			return false
		}
	}
	window, seen := t[op.term]
	return seen && window.established < op.call
}

// Result is the result of Check.
type Result struct {
	Violations []string
	// Shortened counts the objects whose whole history took too long to check.
	Shortened int
	// Undecided names those of them whose shorter histories did too.
	Undecided []string
	// Exempt counts the leader-local reads that were left out because the leader was changing.
	Exempt int
}

// Check checks that the history of each object is linearizable, within limit for each.
func Check(ops []Op, limit time.Duration) (result Result) {
	terms := stableTermsOf(ops)
	histories := map[string][]porcupine.Operation{}
	for _, op := range ops {
		ret := op.ret
		switch {
		case op.outcome == unknownOutcome && op.request.readOnly:
			continue
		case op.outcome == unknownOutcome:
			ret = math.MaxInt64
		case op.request.leaderLocal && !terms.covers(op):
			result.Exempt++
			continue
		}
		histories[op.object] = append(histories[op.object], porcupine.Operation{Input: op, Call: op.call, Return: ret})
	}
	for object, history := range histories {
		slices.SortFunc(history, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
		found := search.Run(objectModel, history, limit, func(n int) []porcupine.Operation { return prefix(history, n) })
		if found.Shortened {
			result.Shortened++
		}
		switch found.Verdict {
		case porcupine.Illegal:
			result.Violations = append(result.Violations, object+" is not linearizable:"+describeIllegal(history, limit))
		case porcupine.Unknown:
			result.Undecided = append(result.Undecided, object)
		}
	}
	return result
}

// prefix returns a history, which is sorted by return, as it stood when n operations had returned.
func prefix(history []porcupine.Operation, n int) []porcupine.Operation {
	// Operations that return later are still pending at that moment.
	ops := slices.Clone(history)
	for i := n; i < len(ops); i++ {
		op := ops[i].Input.(Op)
		op.outcome = unknownOutcome
		ops[i].Input, ops[i].Return = op, math.MaxInt64
	}
	return slices.DeleteFunc(ops, func(op porcupine.Operation) bool { return op.Call > history[n-1].Return })
}

// illegalOpsShown operations of a history that is not linearizable are printed.
const illegalOpsShown = 8

// describeIllegal lists the last operations up to the first response that no order can explain. The history is
// sorted by return.
func describeIllegal(history []porcupine.Operation, limit time.Duration) (text string) {
	end := sort.Search(len(history), func(last int) bool {
		return porcupine.CheckOperationsTimeout(objectModel, prefix(history, last+1), limit) == porcupine.Illegal
	})
	end = min(end+1, len(history))
	for _, op := range history[max(0, end-illegalOpsShown):end] {
		text += "\n  " + op.Input.(Op).String()
	}
	return text
}
