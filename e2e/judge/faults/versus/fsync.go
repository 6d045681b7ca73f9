package versus

import (
	"sync"
	"time"
)

// fsyncMode is the behaviour of a disk. The zero value is a healthy one.
type fsyncMode struct {
	delay time.Duration
	// hang blocks each fsync until the mode changes.
	hang bool
	// fail makes each fsync return EIO.
	fail bool
}

// fsyncGate decides when each fsync of a member returns, and whether it fails.
type fsyncGate struct {
	mu   sync.Mutex
	mode fsyncMode
	// changed is closed when the mode is replaced.
	changed chan struct{}
}

func newFsyncGate() *fsyncGate { return &fsyncGate{changed: make(chan struct{})} }

// set also applies the mode to the calls that are waiting.
func (g *fsyncGate) set(mode fsyncMode) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.changed)
	g.mode, g.changed = mode, make(chan struct{})
}

// pass blocks for as long as one fsync is to take, and reports whether it succeeds.
func (g *fsyncGate) pass() bool {
	for began := time.Now(); ; {
		g.mu.Lock()
		mode, changed := g.mode, g.changed
		g.mu.Unlock()
		if mode.hang {
			<-changed
			continue
		}
		select {
		case <-changed:
		case <-time.After(mode.delay - time.Since(began)):
			return !mode.fail
		}
	}
}
