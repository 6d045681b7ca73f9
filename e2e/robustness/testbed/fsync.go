package testbed

import (
	"sync"
	"time"
)

// FsyncMode is the behaviour of a disk. The zero value is a healthy one.
type FsyncMode struct {
	Delay time.Duration
	// Hang blocks each fsync until the mode changes.
	Hang bool
	// Fail makes each fsync return EIO.
	Fail bool
}

// FsyncGate decides when each fsync of a member returns, and whether it fails.
type FsyncGate struct {
	mu   sync.Mutex
	mode FsyncMode
	// changed is closed when the mode is replaced.
	changed chan struct{}
}

func newFsyncGate() *FsyncGate { return &FsyncGate{changed: make(chan struct{})} }

// Set also applies the mode to the calls that are waiting.
func (g *FsyncGate) Set(mode FsyncMode) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.changed)
	g.mode, g.changed = mode, make(chan struct{})
}

// pass blocks for as long as one fsync is to take, and reports whether it succeeds.
func (g *FsyncGate) pass() bool {
	for began := time.Now(); ; {
		g.mu.Lock()
		mode, changed := g.mode, g.changed
		g.mu.Unlock()
		if mode == (FsyncMode{}) {
			return true
		}
		if mode.Hang {
			<-changed
			continue
		}
		select {
		case <-changed:
		case <-time.After(mode.Delay - time.Since(began)):
			return !mode.Fail
		}
	}
}
