package check

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"rusd/e2e/robustness/history"
	"rusd/e2e/robustness/search"
)

const (
	// orderTimeout bounds the search for an order of the calls to one object, or to all keys together.
	orderTimeout = time.Minute
	// orderTimeoutMin is what each key gets once that has passed. Nearly all take a few milliseconds.
	orderTimeoutMin = 2 * time.Second
)

// never is the time at which a call without a response returns.
const never history.Instant = math.MaxInt64

// checkKeys requires that the calls explain the log and the log explains the responses, and that each key is linearizable.
func (c *checker) checkKeys() {
	ops := c.matchWithLog()
	versions := versionsOf(c.log)
	for _, op := range ops {
		if want := versions.at(op.Key, op.Revision); !op.Changed && op.Found != want {
			c.violate(history.NotLinearizable, "the log has %+v: %+v", want, op)
		}
	}
	ops = slices.DeleteFunc(ops, func(op history.Op) bool { return op.Kind == history.SerializableGet })
	c.checkRevisionOrder(ops)
	byKey := map[string][]porcupine.Operation{}
	for _, op := range ops {
		byKey[op.Key] = append(byKey[op.Key], porcupine.Operation{Input: op, Call: int64(op.Sent), Return: int64(op.Returned)})
	}
	deadline := time.Now().Add(orderTimeout)
	for key, calls := range byKey {
		// The calls are sorted by revision, and a read needs the write of its own.
		prefix := func(n int) []porcupine.Operation {
			last := calls[n-1].Input.(history.Op).Revision
			return calls[:sort.Search(len(calls), func(i int) bool { return calls[i].Input.(history.Op).Revision > last })]
		}
		result := search.Run(registerModel, calls, max(time.Until(deadline), orderTimeoutMin), prefix)
		if result.Shortened {
			c.counts.Add(AnyClient, shortened, 1)
		}
		switch result.Verdict {
		case porcupine.Illegal:
			c.violate(history.NotLinearizable, "the %d calls to %s are not linearizable", len(calls), key)
		case porcupine.Unknown:
			c.violate(history.NoVerdict, "the search for an order of the %d calls to %s timed out", len(calls), key)
		}
	}
}

// matchWithLog finds the call of each event, and so the outcome of the writes that failed. It returns the calls that had
// a response or an effect.
func (c *checker) matchWithLog() (ops []history.Op) {
	// A put is known by its value, and a delete by its revision.
	identity := func(e history.Event) history.Event {
		if !e.Deleted {
			e.Revision = 0
		}
		return e
	}
	unmatched := map[history.Event]int64{}
	for i, e := range c.log {
		if earlier := unmatched[identity(e)]; earlier != 0 || i > 0 && e.Revision < c.log[i-1].Revision {
			c.violate(history.WrongEvent, "the log has %+v twice or out of order", e)
		} else if strings.HasPrefix(e.Key, history.OpPrefix(c.Prefix)) {
			unmatched[identity(e)] = e.Revision
		}
	}
	failedDeletes := map[string][]history.Op{}
	for _, op := range c.Ops {
		event := identity(history.Event{Key: op.Key, Value: op.Value, Revision: op.Revision, Deleted: op.Kind == history.Delete})
		switch logged := unmatched[event]; {
		case op.NeverSent, op.Revision > c.logEnd:
		case op.Revision == 0 && op.Kind == history.Delete:
			op.Returned = never
			failedDeletes[op.Key] = append(failedDeletes[op.Key], op)
		case op.Revision == 0 && logged == 0:
		case op.Changed && logged != op.Revision:
			c.violate(history.LostWrite, "the log lacks it at its revision: %+v", op)
		default:
			if op.Revision == 0 {
				op.Revision, op.Changed, op.Returned = logged, true, never
			}
			if ops = append(ops, op); op.Changed {
				delete(unmatched, event)
			}
		}
	}
	// Any failed delete can stand for another that was sent later, so the earliest explain the most.
	for _, e := range c.log {
		if candidates := failedDeletes[e.Key]; unmatched[identity(e)] == 0 {
			continue
		} else if !e.Deleted || len(candidates) == 0 {
			c.violate(history.NotLinearizable, "no call explains %+v", e)
		} else {
			slices.SortFunc(candidates, func(a, b history.Op) int { return cmp.Compare(a.Sent, b.Sent) })
			candidates[0].Revision, candidates[0].Changed = e.Revision, true
			ops, failedDeletes[e.Key] = append(ops, candidates[0]), candidates[1:]
		}
	}
	return ops
}

// checkRevisionOrder requires that no call has a lower revision than a response that came before it was sent. It sorts
// ops by revision, and lets a failed write return with the first response that shows it, which shortens the search for
// an order.
func (c *checker) checkRevisionOrder(ops []history.Op) {
	slices.SortStableFunc(ops, func(a, b history.Op) int { return cmp.Compare(a.Revision, b.Revision) })
	// These are the earliest responses so far, and of those with a higher revision than the current call's.
	earliest := history.Op{Returned: never}
	higher := earliest
	for i := len(ops) - 1; i >= 0; i-- {
		op := &ops[i]
		if i+1 < len(ops) && ops[i+1].Revision > op.Revision {
			higher = earliest
		}
		if higher.Returned < op.Sent {
			c.violate(history.NotLinearizable, "%+v\n  was sent after the response to %+v", *op, higher)
		} else if op.Returned == never {
			op.Returned = higher.Returned
		} else if op.Returned < earliest.Returned {
			earliest = *op
		}
	}
}

// register is the state of one key in registerModel.
type register struct {
	history.Version
	// changed is the revision of its last change, which may be a deletion.
	changed int64
}

var registerModel = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) {
		r, op := state.(register), input.(history.Op)
		switch {
		case op.Kind == history.CompareAndSwap && op.Changed != (r.ModRevision == op.Expected):
			return false, r
		case !op.Changed:
			return op.Found == r.Version && op.Revision >= r.changed, r
		case op.Kind == history.Delete:
			return r.ModRevision != 0 && op.Revision > r.changed, register{changed: op.Revision}
		}
		return op.Revision > r.changed, register{history.Version{Value: op.Value, ModRevision: op.Revision}, op.Revision}
	},
}

// keyVersions has the events of each key.
type keyVersions map[string][]history.Event

func versionsOf(log []history.Event) keyVersions {
	versions := keyVersions{}
	for _, e := range log {
		versions[e.Key] = append(versions[e.Key], e)
	}
	return versions
}

func (v keyVersions) at(key string, revision int64) history.Version {
	events := v[key]
	if i := sort.Search(len(events), func(i int) bool { return events[i].Revision > revision }); i > 0 && !events[i-1].Deleted {
		return history.Version{Value: events[i-1].Value, ModRevision: events[i-1].Revision}
	}
	return history.Version{}
}
