package clients

import (
	"slices"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

const (
	// lockHoldTime is the time for which a client keeps the lock.
	lockHoldTime = 700 * time.Millisecond
	// sessionInterval is the least time between two sessions of a client, in addition to the timeout of a call. So a
	// server that rejects calls at once gets no more of them than one that lets them time out.
	sessionInterval = time.Second
)

// startLocks has all clients compete for one lock, each with a new session whenever one has failed.
func startLocks(l *Load) {
	for _, u := range slices.Concat(l.users...) {
		s := l.firstSession(u)
		// Not among the callers: clientv3 cleans up after a cancelled Lock with a call that has no deadline.
		go func() {
			l.lockRepeatedly(u, s)
			for next := time.Now().Add(sessionInterval); cluster.Sleep(l.calling, time.Until(next)); {
				next = time.Now().Add(sessionInterval + l.CallTimeout())
				if s, err := l.newSession(u); err == nil {
					l.lockRepeatedly(u, s)
				}
			}
		}()
	}
}

// lockRepeatedly abandons the session at the first error: an Unlock that timed out could still delete the key of the
// session's next Lock.
func (l *Load) lockRepeatedly(u *user, s session) {
	defer func() {
		if l.calling.Err() == nil {
			l.cluster.Timeline.Add("ended lock sessions of "+u.kind, u.home.Name, history.Now())
		}
		s.abandon()
	}()
	for {
		sent := history.Now()
		unlock, err := l.lock(u, s)
		if s.Err() != nil {
			return
		}
		attempt := history.LockAttempt{Client: u.kind, Lease: s.lease}
		if l.count(u, "Lock", sent, err); err == nil {
			attempt.Acquired = history.Now()
			cluster.Sleep(s, lockHoldTime)
			attempt.Released = history.Now()
		} else if u.kind != history.AllEndpoints {
			attempt.Failed = history.Now()
		}
		l.history.Record(func(h *history.History) { h.Locks = append(h.Locks, attempt) })
		if err != nil || s.Err() != nil {
			return
		}
		if _, err := l.call(u, unlock); err != nil {
			return
		}
	}
}

// lock waits for the lock, and returns the request that releases it. clientv3 with all endpoints uses its own recipe, and
// the others the Lock service.
func (l *Load) lock(u *user, s session) (unlock proto.Message, _ error) {
	name := history.LockName(l.history.Prefix)
	if u.kind == history.AllEndpoints {
		mutex := concurrency.NewMutex(s.library, name)
		err := mutex.Lock(clientv3.WithRequireLeader(s))
		return &pb.DeleteRangeRequest{Key: []byte(mutex.Key())}, err
	}
	response, err := u.Call(s, &harness.LockRequest{Name: []byte(name), Lease: s.lease})
	if err != nil {
		return nil, err
	}
	return &harness.UnlockRequest{Key: response.(*harness.LockResponse).Key}, nil
}
