package history

import (
	"fmt"
	"slices"
	"sync"
)

// KeysEnd is greater than the keys of every round.
const KeysEnd = "/s"

// Recorder guards the history of a round, to which concurrent clients add.
type Recorder struct {
	// Round counts from 1.
	Round int
	// Prefix is the round's, and FirstPrefix that of the first round whose writes are still checked.
	Prefix, FirstPrefix string

	mu      sync.Mutex
	history History
}

// NewRecorder returns an empty history.
func NewRecorder(round int) *Recorder {
	prefix := fmt.Sprintf("/r%04d/", round)
	return &Recorder{Round: round, Prefix: prefix, FirstPrefix: prefix,
		history: History{Prefix: prefix, Leases: map[int64]*Lease{}, Calls: map[string]map[string]int{}}}
}

// Next returns the recorder of the next round. If the cluster has gone back to a backup, backedUp is the time of that:
// the writes until then must remain, and later ones have an unknown outcome. Otherwise it is zero.
func (r *Recorder) Next(backedUp Instant) *Recorder {
	next := NewRecorder(r.Round + 1)
	if backedUp > 0 {
		next.FirstPrefix = r.FirstPrefix
		r.Record(func(h *History) {
			for _, op := range slices.Concat(h.Restored, h.Ops) {
				if op.Returned > backedUp {
					op.Revision, op.Changed = 0, false
				}
				next.history.Restored = append(next.history.Restored, op)
			}
		})
	}
	return next
}

// Record gives a function sole access to the history.
func (r *Recorder) Record(access func(*History)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	access(&r.history)
}
