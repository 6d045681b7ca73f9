package history

import (
	"log"
	"slices"
	"sync"
	"time"
)

// Span is a stretch of one lane of a timeline.
type Span struct {
	Lane, Label string
	From, Until Instant
	// Times counts the records that were merged into it.
	Times int
}

// Timeline records faults, leaders and failed calls through all rounds. The zero value is empty.
type Timeline struct {
	mu    sync.Mutex
	spans []Span
}

const (
	// A record extends a span of the same lane and label that ended less than mergeGap before it.
	mergeGap = 500 * time.Millisecond
	// mergeWindow is how many of the latest spans are searched for one.
	mergeWindow = 64
)

// Add records a span that ends now, and logs it unless it only extends another.
func (t *Timeline) Add(lane, label string, from Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := len(t.spans) - 1; i >= max(0, len(t.spans)-mergeWindow); i-- {
		if s := &t.spans[i]; s.Lane == lane && s.Label == label && from < s.Until+mergeGap {
			s.Until, s.Times = Now(), s.Times+1
			return
		}
	}
	log.Printf("%v to %v: %s: %s", from, Now(), lane, label)
	t.spans = append(t.spans, Span{lane, label, from, Now(), 1})
}

func (t *Timeline) Spans() []Span {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.spans)
}
