package clients

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

// retryDelay is the time after which a client replaces a watch that has ended, or repeats a renewal that has failed.
const retryDelay = 200 * time.Millisecond

// startWatches creates one watch after the other, so that a client that takes the members in turn has one at each.
func startWatches(l *Load) {
	for _, users := range l.users {
		count := l.Watchers
		if count < 0 {
			count = len(users)
		}
		for i := range count {
			created, isCreated := context.WithCancel(l.open)
			go l.follow(users[i%len(users)], isCreated)
			if cluster.Sleep(created, l.cluster.Patience) {
				history.Fail(history.Unavailable, "a watch of %s is not created", users[0].kind)
			}
		}
	}
}

// follow watches the round's keys until the round ends, and requires a leader as Kubernetes does.
func (l *Load) follow(u *user, isCreated func()) {
	var w *history.Watch
	begin := func(h *history.History, after int64) {
		delete(l.watchers, w)
		w = &history.Watch{Client: u.kind, Name: fmt.Sprintf("the %s watcher of %s", u.kind, u.home.Name), After: after, Through: after}
		h.Watches, l.watchers[w] = append(h.Watches, w), u
	}
	l.history.Record(func(h *history.History) { begin(h, h.Compacted) })
	prefix := []byte(l.history.Prefix)
	for goOn := true; goOn; goOn = cluster.Sleep(l.open, retryDelay) {
		err := u.Do(clientv3.WithRequireLeader(l.open), func(ctx context.Context) error {
			var events []*mvccpb.Event
			request := &pb.WatchCreateRequest{Key: prefix, RangeEnd: harness.PrefixEnd(prefix), StartRevision: w.Through + 1}
			return u.watch(ctx, request, func(response *pb.WatchResponse) {
				if !response.Canceled {
					isCreated()
				}
				if events = append(events, response.Events...); response.Fragment {
					return
				}
				l.history.Record(func(*history.History) {
					for _, e := range events {
						w.Events, w.Received, w.Through = append(w.Events, history.EventOf(e)), append(w.Received, history.Now()), e.Kv.ModRevision
					}
					events, w.CompactedAt = nil, max(w.CompactedAt, response.CompactRevision)
				})
			})
		})
		if l.open.Err() == nil && u.kind != Direct {
			l.cluster.Timeline.Add("ended watches of "+u.kind, fmt.Sprintf("%s: %v", u.home.Name, err), history.Now())
		}
		l.history.Record(func(h *history.History) {
			if w.CompactedAt != 0 {
				begin(h, w.CompactedAt)
			} else if errors.Is(err, cluster.ErrWatchCancelled) && l.open.Err() == nil {
				w.Cancellations++
			}
		})
	}
}

// AwaitWatchers waits until each watcher whose member must serve has the last event of the log.
func (l *Load) AwaitWatchers(model *cluster.Model) {
	l.cluster.Await(history.Unavailable, func() (err error) {
		l.history.Record(func(h *history.History) {
			for w, u := range l.watchers {
				if len(h.Log) > 0 && w.Through < h.Log[len(h.Log)-1].Revision && model.ServesWrites(u.home.Index) {
					err = fmt.Errorf("%s stays at revision %d of %d", w.Name, w.Through, h.LogEnd)
				}
			}
		})
		return err
	})
}
