package versus

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// leaseInterval is the time between two grants of a short lease, and between two renewals of each.
	leaseInterval = 500 * time.Millisecond
	// lockHoldTime is the time for which a client keeps the lock.
	lockHoldTime = 700 * time.Millisecond
	// sessionRetryDelay is the time after which a client replaces a session. It is long, so that the server that rejects
	// calls sooner does not get many more of them.
	sessionRetryDelay = time.Second
	lockName          = keyPrefix + "lock"
)

func leaseKey(id int64) string { return fmt.Sprintf("%sleases/%x", keyPrefix, id) }

// grant creates a lease and its key, whose deletion shows the watchers that the lease has ended.
func (l *load) grant(client *clientv3.Client, ttl time.Duration) (id clientv3.LeaseID, ok bool) {
	ctx, cancel := harness.Ctx(l.callTimeout())
	defer cancel()
	sent := l.history.now()
	response, err := client.Grant(ctx, int64(ttl.Seconds()))
	if !l.history.call("grant", err) {
		return 0, false
	}
	id = response.ID
	l.history.record(func(h *history) {
		h.lease(int64(id)).confirm(sent, l.history.now(), time.Duration(response.TTL)*time.Second)
	})
	if _, err = client.Put(ctx, leaseKey(int64(id)), "", clientv3.WithLease(id)); !l.history.call("put", err) {
		return 0, false
	}
	l.history.record(func(h *history) { h.lease(int64(id)).hasKey = true })
	return id, true
}

// useLease plays a client that renews a short lease and then crashes. It outlives the two election timeouts for which a
// deposed leader may go on, and it gives up at the first error, so that its last renewal can come from such a leader.
func (l *load) useLease(client *clientv3.Client, _ int) {
	id, ok := l.grant(client, l.leaseTTL())
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(l.leasing), 3*l.electionTimeout)
	defer cancel()
	stream, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(ctx)
	for err == nil && sleepUnless(ctx.Done(), leaseInterval) {
		if err = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err == nil {
			_, err = stream.Recv()
		}
	}
}

// startLocker returns when the client has its first session. It then competes for the lock, with a new session whenever
// one has failed.
func (l *load) startLocker(client *clientv3.Client) {
	var session *concurrency.Session
	step.Must(harness.Eventually(patience, func() (err error) {
		session, err = l.newSession(client)
		return err
	}))
	// Not among the callers: clientv3 cleans up after a cancelled Lock with a call that has no deadline.
	go func() {
		for l.calling.Err() == nil {
			if session != nil {
				l.lockRepeatedly(session)
			}
			time.Sleep(sessionRetryDelay)
			session, _ = l.newSession(client)
		}
	}()
}

// newSession has a TTL that lasts through an election.
func (l *load) newSession(client *clientv3.Client) (*concurrency.Session, error) {
	id, ok := l.grant(client, 2*l.leaseTTL())
	if !ok {
		return nil, errors.New("no lease for a session")
	}
	l.history.record(func(h *history) { h.lease(int64(id)).isSession = true })
	return concurrency.NewSession(client, concurrency.WithLease(id))
}

// lockRepeatedly abandons the session at the first error: an Unlock that timed out could still delete the key of the
// session's next Lock.
func (l *load) lockRepeatedly(session *concurrency.Session) {
	defer session.Orphan()
	ctx, cancel := context.WithCancel(l.calling)
	defer cancel()
	go func() {
		select {
		case <-session.Done():
			if ctx.Err() == nil {
				log.Printf("the session of lease %x is lost", session.Lease())
				l.history.record(func(h *history) { h.lostSessions++ })
				cancel()
			}
		case <-ctx.Done():
		}
	}()
	for mutex := concurrency.NewMutex(session, lockName); ; {
		err := mutex.Lock(clientv3.WithRequireLeader(ctx))
		if ctx.Err() != nil || !l.history.call("lock", err) {
			return
		}
		holding := lockHolding{lease: int64(session.Lease()), acquired: l.history.now()}
		sleepUnless(ctx.Done(), lockHoldTime)
		holding.released = l.history.now()
		l.history.record(func(h *history) { h.holdings = append(h.holdings, holding) })
		unlocking, cancelUnlock := context.WithTimeout(ctx, l.callTimeout())
		err = mutex.Unlock(unlocking)
		cancelUnlock()
		if ctx.Err() != nil || !l.history.call("unlock", err) {
			return
		}
	}
}

// recordRenewals is a gRPC interceptor that records every renewal, also those that clientv3 sends for a session.
func (c *cluster) recordRenewals(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil || desc.StreamName != "LeaseKeepAlive" {
		return stream, err
	}
	return &keepAliveStream{ClientStream: stream, history: c.history, unanswered: map[int64][]instant{}}, nil
}

// keepAliveStream matches the responses of a LeaseKeepAlive stream with its requests.
type keepAliveStream struct {
	grpc.ClientStream
	history *recorder
	// unanswered has the times of each lease's requests, oldest first. The recorder guards it.
	unanswered map[int64][]instant
}

func (s *keepAliveStream) SendMsg(message any) error {
	id := message.(*pb.LeaseKeepAliveRequest).ID
	s.history.record(func(h *history) {
		s.unanswered[id] = append(s.unanswered[id], s.history.now())
		h.lease(id).request(s.history.now())
	})
	return s.ClientStream.SendMsg(message)
}

func (s *keepAliveStream) RecvMsg(message any) error {
	if err := s.ClientStream.RecvMsg(message); err != nil {
		return err
	}
	response := message.(*pb.LeaseKeepAliveResponse)
	s.history.record(func(h *history) {
		sent := s.unanswered[response.ID]
		if len(sent) == 0 {
			h.violations = append(h.violations, violationf(wrongData, "a renewal of lease %x that nobody requested", response.ID))
			return
		}
		s.unanswered[response.ID] = sent[1:]
		if response.TTL > 0 {
			h.lease(response.ID).confirm(sent[0], s.history.now(), time.Duration(response.TTL)*time.Second)
		}
	})
	return nil
}
