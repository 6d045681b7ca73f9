package k8s

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// progressPeriod is the least time between two of kube-apiserver's progress requests on one watch.
	progressPeriod = 100 * time.Millisecond
	// cacheWaitLimit is how long kube-apiserver waits for its watch cache, before it reads from etcd instead.
	cacheWaitLimit = 3 * time.Second
)

// watchProgress is the revision that a watch has reached, and the reads that wait for a later one.
type watchProgress struct {
	// revision is that of the last event or progress notification.
	revision atomic.Int64
	waiting  atomic.Int64
	// wanted wakes requestWhileAwaited.
	wanted chan struct{}

	mutex sync.Mutex
	// advanced is closed and replaced by wake.
	advanced chan struct{}
}

func newWatchProgress(revision int64) *watchProgress {
	p := &watchProgress{wanted: make(chan struct{}, 1), advanced: make(chan struct{})}
	p.revision.Store(revision)
	return p
}

// wake has the waiting reads look at the revision again.
func (p *watchProgress) wake() {
	if p.waiting.Load() == 0 {
		return
	}
	p.mutex.Lock()
	defer p.mutex.Unlock()
	close(p.advanced)
	p.advanced = make(chan struct{})
}

// await waits until the watch has reached a revision. It returns false if the context ends first.
func (p *watchProgress) await(ctx context.Context, revision int64) bool {
	p.waiting.Add(1)
	defer p.waiting.Add(-1)
	for {
		p.mutex.Lock()
		advanced := p.advanced
		p.mutex.Unlock()
		if p.revision.Load() >= revision {
			return true
		}
		select {
		case p.wanted <- struct{}{}:
		default:
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return false
		}
	}
}

// requestWhileAwaited calls request while a read waits, at most once in progressPeriod. It repeats the request because
// a server may drop it while a watcher lags. It returns when the context ends or a request fails.
func (p *watchProgress) requestWhileAwaited(ctx context.Context, request func() error) error {
	for {
		select {
		case <-p.wanted:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		for p.waiting.Load() > 0 && ctx.Err() == nil {
			if err := request(); err != nil {
				return fmt.Errorf("progress request: %w", err)
			}
			sleep(ctx, progressPeriod)
		}
	}
}
