package faults

// This file has the actions that a client performs.

import (
	"context"
	"net"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

const (
	// frozenBufferBytes is the socket buffer of a frozen client. It is small, so that the server's writes block soon.
	frozenBufferBytes = 4 << 10
	// futureRevisions is how far ahead the future revision of a failing transaction is.
	futureRevisions = 1_000_000

	leaseClients    = 4
	leasesPerBurst  = 200
	leaseTTLSeconds = 3600
)

func servesWrites(m *cluster.Model, op Step) bool { return m.ServesWrites(op.member) }

// freezeClient opens a watch, a range and a snapshot on all keys, and then never reads from the socket again.
var freezeClient = &Kind{
	name: "freeze-client", group: "client", weight: 3, hasMember: true,
	allowed: servesWrites,
	execute: func(c *Env, _ *cluster.Model, op Step) {
		// An unread snapshot holds a bbolt transaction in etcd, which blocks its defragmentation and its growth.
		withSnapshot := c.Server(op.member) == cluster.Rusd
		c.Await(history.FailedAction, func() error { return openFrozenClient(c.Members[op.member], withSnapshot) })
	},
}

// freezableConn is a connection whose reads block for good once frozen is set.
type freezableConn struct {
	net.Conn
	frozen *atomic.Bool
}

func (c freezableConn) Read(buffer []byte) (int, error) {
	if c.frozen.Load() {
		select {}
	}
	return c.Conn.Read(buffer)
}

// openFrozenClient leaves its connection open until the process that plays the sequence exits.
func openFrozenClient(member *cluster.Member, withSnapshot bool) error {
	var frozen atomic.Bool
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return freezableConn{conn, &frozen}, conn.(*net.TCPConn).SetReadBuffer(frozenBufferBytes)
	}
	security := insecure.NewCredentials()
	if member.TLS != nil {
		security = credentials.NewTLS(member.TLS)
	}
	conn, err := grpc.Dial(member.Addr, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(security))
	if err != nil {
		return err
	}
	ctx, everything := member.Login.WithToken(context.Background()), []byte{0}
	watch, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	if err := watch.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: everything, RangeEnd: everything, PrevKv: true})); err != nil {
		return err
	}
	frozen.Store(true)
	go pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: everything, RangeEnd: everything})
	if withSnapshot {
		_, err = pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	}
	return err
}

var compact = &Kind{
	name: "compact", group: "client", weight: 1, hasMember: true,
	allowed: servesWrites,
	execute: func(c *Env, _ *cluster.Model, op Step) { c.compact(c.Members[op.member]) },
}

// compact compacts up to a new revision, and returns it.
func (c *Env) compact(member *cluster.Member) (revision int64) {
	revision = c.Put(member, "compacted", nil)
	c.ExtendLog(member, revision)
	c.History.Record(func(h *history.History) { h.Compacted = revision })
	c.Await(history.FailedAction, func() error {
		_, err := cluster.Call[*pb.CompactionResponse](member, &pb.CompactionRequest{Revision: revision})
		if cluster.HasCause(err, rpctypes.ErrCompacted) {
			return nil // an earlier attempt has succeeded
		}
		return err
	})
	return revision
}

// failTransaction sends rusd a transaction with a put and a range at a revision that cannot be read. Whatever the
// response, all members must have the same keys afterwards. Real etcd before 3.7 fails this among its own members.
var failTransaction = &Kind{
	name: "failing-txn", traits: RusdOnly, group: "client", weight: 3, hasMember: true,
	options: []option{{name: "revision", values: []string{"compacted", "future"}}},
	allowed: func(m *cluster.Model, op Step) bool {
		return m.ServesWrites(op.member) && m.Members[op.member].Server == cluster.Rusd && m.AllSameVersion()
	},
	execute: func(c *Env, _ *cluster.Model, op Step) {
		member := c.Members[op.member]
		revision := c.compact(member) - 1
		if op.option("revision") == "future" {
			revision += futureRevisions
		}
		key := []byte(c.History.Prefix + "failing-txn")
		cluster.Call[*pb.TxnResponse](member, &pb.TxnRequest{Success: []*pb.RequestOp{
			harness.Op(&pb.PutRequest{Key: key}), harness.Op(&pb.RangeRequest{Key: key, Revision: revision}),
		}})
	},
}

// grantLeases grants leases through a member and at once asks it for their time to live. None may be missing.
var grantLeases = &Kind{
	name: "grant-leases", group: "client", weight: 2, hasMember: true,
	allowed: servesWrites,
	execute: func(c *Env, _ *cluster.Model, op Step) {
		member := c.Members[op.member]
		term := c.Read(member, &pb.RangeRequest{Key: []byte("term")}).Header.RaftTerm
		var missing atomic.Int64
		err := step.Try(func() {
			harness.Parallel(leaseClients, leasesPerBurst, func(int) {
				granted := step.Get(cluster.Call[*pb.LeaseGrantResponse](member, &pb.LeaseGrantRequest{TTL: leaseTTLSeconds}))
				if step.Get(cluster.Call[*pb.LeaseTimeToLiveResponse](member, &pb.LeaseTimeToLiveRequest{ID: granted.ID})).TTL <= 0 {
					missing.Add(1)
				}
			})
		})
		// The leader answers from its own state, so around an election etcd misses leases too.
		if c.Read(member, &pb.RangeRequest{Key: []byte("term")}).Header.RaftTerm != term {
			return
		}
		if missing.Load() > 0 {
			history.Fail(history.EarlyExpiry, "%s reported %d of %d leases as expired right after granting them", member.Name, missing.Load(), leasesPerBurst)
		}
		if !cluster.IsTransient(err) {
			step.Must(err)
		}
	},
}

// newRound checks the history so far and begins another, which bounds the memory and the time of a check.
var newRound = &Kind{
	name: "new-round", group: "round",
	allowed: func(m *cluster.Model, _ Step) bool { return m.HasHealthyQuorum() },
	execute: func(c *Env, _ *cluster.Model, _ Step) {
		c.EndRound(c.Model)
		c.BeginRound(0)
	},
}
