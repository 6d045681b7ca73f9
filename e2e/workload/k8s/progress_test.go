package k8s

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"
)

func TestReadWaitsForItsRevisionAndRepeatsDroppedRequests(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	p := newWatchProgress(10)
	var requests atomic.Int64
	go p.requestWhileAwaited(ctx, func() error {
		// The first is dropped, and the answer to the second is too old.
		if count := requests.Add(1); count > 1 {
			p.revision.Store(9 + count)
			p.wake()
		}
		return nil
	})
	began := time.Now()
	if !p.await(ctx, 12) || p.revision.Load() < 12 {
		t.Fatalf("the wait ended at revision %d", p.revision.Load())
	}
	if took := time.Since(began); took < 2*progressPeriod {
		t.Errorf("%d requests in %v", requests.Load(), took)
	}
}

func TestWaitAndRequestsEndWithTheirContext(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	p := newWatchProgress(10)
	if !p.await(ctx, 10) || p.await(ctx, 11) {
		t.Error("want only revision 10 reached")
	}
	err := p.requestWhileAwaited(ctx, func() error { return errors.New("no read waits") })
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
