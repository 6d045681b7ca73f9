// Package history records what clients and members have seen. Clients write to it, and checkers read it.
package history

import (
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"rusd/e2e/robustness/objects"
)

// Instant is the time since this process started.
type Instant = time.Duration

var started = time.Now()

func Now() Instant { return time.Since(started).Truncate(time.Microsecond) }

// AllEndpoints is the kind of client that also saves the backups and abandons the leases.
const AllEndpoints = "clientv3"

// History is one round: the time from a start of the clients to their stop.
type History struct {
	// Prefix begins every key of the round's clients. Later rounds have greater ones.
	Prefix string
	// The load runs from before FaultsBegan until after FaultsEnded.
	FaultsBegan, FaultsEnded, LoadEnded Instant
	// OnlyCopyDeleted is when the files of a single member were deleted, or zero.
	OnlyCopyDeleted Instant

	Ops []Op
	// Restored are the writes of earlier rounds that a restored backup must still have.
	Restored []Op
	Objects  []objects.Op
	Watches  []*Watch
	Leases   map[int64]*Lease
	Locks    []LockAttempt
	Backups  []Backup
	// Calls counts the calls of each kind of client by their error, which is "" for a success.
	Calls map[string]map[string]int

	// Log has all events under Prefix up to the revision LogEnd, as a member has replayed them.
	Log    []Event
	LogEnd int64
	// Compacted is the revision of the last compaction, or the one at which the round began.
	Compacted int64
	Stores    []Store

	// Violations are those that need no checker.
	Violations []Violation
	// Notes are the parts of faults that could not be carried out.
	Notes []string
}

// OpPrefix begins the keys that only Ops write.
func OpPrefix(roundPrefix string) string { return roundPrefix + "kv/" }

// LeaseKey is the key of a lease, whose deletion shows that the lease has ended.
func LeaseKey(roundPrefix string, id int64) string {
	return fmt.Sprintf("%sleases/%x", roundPrefix, id)
}

// LockName names the lock for which all clients compete.
func LockName(roundPrefix string) string { return roundPrefix + "lock" }

// Version is the state of a key. The zero value is an absent key.
type Version struct {
	Value       string
	ModRevision int64
}

// OpKind is what an Op does to its key.
type OpKind string

const (
	Get             OpKind = "get"
	SerializableGet OpKind = "serializable get"
	Put             OpKind = "put"
	CompareAndSwap  OpKind = "compare-and-swap"
	Delete          OpKind = "delete"
)

// Op is one call's effect on one key. A call with several keys is one Op for each.
type Op struct {
	Client string
	Kind   OpKind
	Key    string
	// Value is to be written. No other call writes the same.
	Value string
	// Expected is the ModRevision that a CompareAndSwap requires.
	Expected       int64
	Sent, Returned Instant
	// NeverSent is set if the call failed before it had a connection.
	NeverSent bool
	// Revision is that of the response, or 0 if the call failed.
	Revision int64
	// Changed is whether it wrote or deleted the key. Otherwise Found is what it saw.
	Changed bool
	Found   Version
}

// Event is one change of a key.
type Event struct {
	Key, Value string
	Revision   int64
	Deleted    bool
}

// EventOf converts an event of a watch response.
func EventOf(e *mvccpb.Event) Event {
	return Event{string(e.Kv.Key), string(e.Kv.Value), e.Kv.ModRevision, e.Type == mvccpb.DELETE}
}

// Watch is what one watcher of the round's prefix has received. It resumes after its last event whenever a stream ends.
type Watch struct {
	// Client is "" for a member's replay at the end of the round.
	Client, Name string
	// It has all events after the revision After, up to the revision Through.
	After, Through int64
	Events         []Event
	// Received has the time of each event.
	Received []Instant
	// CompactedAt is the revision that the server gave for ending it, or 0.
	CompactedAt int64
	// Cancellations counts the ends that its client does not expect.
	Cancellations int
}

// Lease is the life of a lease that nobody revokes.
type Lease struct {
	// Promised is the end of the latest TTL that the cluster has confirmed, counted from when the request was sent.
	Promised Instant
	// LastUsed is the time of the last request or response, after which the lease should last for TTL.
	LastUsed Instant
	TTL      time.Duration
	// HasKey is whether the put of its LeaseKey was acknowledged.
	HasKey bool
	// Abandoned is set if its client is to stop renewing it before the round ends. Serial then counts the attempts at
	// such a grant, which both clusters of a comparison make at the same times.
	Abandoned bool
	Serial    int
	// LostBy is the kind of client that could not keep it alive as its first session, or "".
	LostBy string
}

// Lease returns the record of a lease, which it creates if need be.
func (h *History) Lease(id int64) *Lease {
	if h.Leases[id] == nil {
		h.Leases[id] = &Lease{}
	}
	return h.Leases[id]
}

// Confirm records the response to a grant or a renewal that was sent at the given time.
func (l *Lease) Confirm(sent Instant, ttlSeconds int64) {
	if ttl := time.Duration(ttlSeconds) * time.Second; ttl > 0 {
		l.Promised, l.LastUsed, l.TTL = max(l.Promised, sent+ttl), Now(), ttl
	}
}

// LockAttempt is one call of Lock.
type LockAttempt struct {
	Client string
	Lease  int64
	// The lock was held from Acquired until the holder began to unlock, or saw its session end.
	Acquired, Released Instant
	// Failed is when a call of the Lock service failed while its client still waited, or 0.
	Failed Instant
}

// Backup is one call of Snapshot.
type Backup struct {
	Requested, Received Instant
	Failed              bool
	// Revision is the newest in the file.
	Revision int64
	// Corruption is why the file is unusable, if it is.
	Corruption error
}

// Store is the clients' keys at one member.
type Store struct {
	Member   string
	Revision int64
	// AsOf is the time up to which it must have every acknowledged write.
	AsOf Instant
	Keys map[string]Version
}

// Deletions returns when any client's watcher first saw each key deleted.
func (h *History) Deletions() map[string]Instant {
	first := map[string]Instant{}
	for _, w := range h.Watches {
		for i, received := range w.Received {
			if e := w.Events[i]; e.Deleted && (first[e.Key] == 0 || received < first[e.Key]) {
				first[e.Key] = received
			}
		}
	}
	return first
}
