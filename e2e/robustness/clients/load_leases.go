package clients

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

const (
	// LeaseInterval is the time between the grants of two leases that will be abandoned.
	LeaseInterval = time.Second
	// renewalInterval is the time between two renewals of such a lease.
	renewalInterval = 500 * time.Millisecond
)

// shortTTL is just above the shortest that a server grants, which is one and a half election timeouts.
func (l *Load) shortTTL() time.Duration {
	return (l.ElectionTimeout*3/2 + 1500*time.Millisecond).Truncate(time.Second)
}

// grant creates a lease and its key.
func (l *Load) grant(u *user, ttl time.Duration) (id int64, err error) {
	sent := history.Now()
	response, err := l.call(u, &pb.LeaseGrantRequest{TTL: int64(ttl.Seconds())})
	if err != nil {
		return 0, err
	}
	granted := response.(*pb.LeaseGrantResponse)
	l.history.Record(func(h *history.History) { h.Lease(granted.ID).Confirm(sent, granted.TTL) })
	_, err = l.call(u, &pb.PutRequest{Key: []byte(history.LeaseKey(l.history.Prefix, granted.ID)), Lease: granted.ID})
	l.history.Record(func(h *history.History) { h.Lease(granted.ID).HasKey = err == nil })
	return granted.ID, err
}

// startAbandonedLeases plays clients that renew a short lease and then crash. Each outlives the two election timeouts for
// which a deposed leader may go on, and gives up at the first error, so that its last renewal can come from such a leader.
func startAbandonedLeases(l *Load) {
	c := l.newClientv3(cluster.AppUser, endpoints(l.members)...)
	useLease := func(serial int) {
		id, err := l.grant(newUser(history.AllEndpoints, c, nil), l.shortTTL())
		if id != 0 {
			l.history.Record(func(h *history.History) { h.Lease(id).Abandoned, h.Lease(id).Serial = true, serial })
		}
		if err != nil {
			return
		}
		ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(l.leasing), 3*l.ElectionTimeout)
		defer cancel()
		stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
		for err == nil && cluster.Sleep(ctx, renewalInterval) {
			if err = stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err == nil {
				_, err = stream.Recv()
			}
		}
	}
	l.every(l.leasing, LeaseInterval, func(serial int) func() { return func() { useLease(serial) } })
}

// AwaitExpiry waits until the keys of all abandoned leases are gone.
func (l *Load) AwaitExpiry(reader *cluster.Member) {
	l.cluster.Await(history.Unavailable, func() error {
		time.Sleep(retryDelay)
		prefix := []byte(path.Dir(history.LeaseKey(l.history.Prefix, 0)))
		response, err := cluster.Call[*pb.RangeResponse](reader, &pb.RangeRequest{Key: prefix, RangeEnd: harness.PrefixEnd(prefix)})
		l.history.Record(func(h *history.History) {
			for _, kv := range response.GetKvs() {
				if h.Lease(kv.Lease).Abandoned {
					err = fmt.Errorf("lease %x does not end, although nobody renews it", kv.Lease)
				}
			}
		})
		return err
	})
}

// session is a lease that its client renews. Its context ends when the client has lost it or abandons it.
type session struct {
	context.Context
	abandon context.CancelFunc
	lease   int64
	// library is nil unless the client is etcd's Go library.
	library *concurrency.Session
}

// newSession has a TTL that lasts through an election.
func (l *Load) newSession(u *user) (s session, err error) {
	ttl := 2 * l.shortTTL()
	if s.lease, err = l.grant(u, ttl); err != nil {
		return s, err
	}
	s.Context, s.abandon = context.WithCancel(l.calling)
	if c, isLibrary := u.client.(goClient); isLibrary {
		s.library, err = concurrency.NewSession(c.Client, concurrency.WithLease(clientv3.LeaseID(s.lease)), concurrency.WithContext(s.Context))
	}
	go func() {
		defer s.abandon()
		if s.library != nil {
			<-s.library.Done()
		} else if err == nil {
			l.renew(u, s, ttl)
		}
	}()
	return s, err
}

// renew renews a session by one call after each third of its TTL, as libraries other than Go's do. It returns when the
// lease is gone, or when no renewal has been confirmed for a whole TTL.
func (l *Load) renew(u *user, s session, ttl time.Duration) {
	for confirmed, pause := history.Now(), ttl/3; cluster.Sleep(s, pause) && history.Now() < confirmed+ttl; {
		sent := history.Now()
		ctx, cancel := context.WithTimeout(s, ttl/3)
		response, err := u.Call(ctx, &pb.LeaseKeepAliveRequest{ID: s.lease})
		cancel()
		renewed, _ := response.(*pb.LeaseKeepAliveResponse)
		l.history.Record(func(h *history.History) { h.Lease(s.lease).Confirm(sent, renewed.GetTTL()) })
		if err != nil {
			l.cluster.Timeline.Add("failed renewals of "+u.kind, err.Error(), sent)
			pause = retryDelay
		} else if confirmed, pause = history.Now(), ttl/3; renewed.TTL <= 0 {
			return
		}
	}
}

func (l *Load) firstSession(u *user) (s session) {
	l.cluster.Await(history.Unavailable, func() (err error) {
		s, err = l.newSession(u)
		return err
	})
	return s
}

// startSessions gives each client a session, which it tries to keep for the whole round.
func startSessions(l *Load) {
	for _, u := range slices.Concat(l.users...) {
		s := l.firstSession(u)
		context.AfterFunc(s, func() {
			if l.calling.Err() == nil {
				l.cluster.Timeline.Add("lost sessions of "+u.kind, u.home.Name, history.Now())
				l.history.Record(func(h *history.History) { h.Lease(s.lease).LostBy = u.kind })
			}
		})
	}
}
