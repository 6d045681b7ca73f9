package randomops

// This file has the operations that a client performs.

import (
	"context"
	"net"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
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

func servesWrites(m *model, op operation) bool { return m.servesWrites(op.member) }

// freezeClient opens a watch, a range and a snapshot on all keys, and then never reads from the socket again.
var freezeClient = &operationKind{
	name: "freeze-client", family: "client", weight: 3, hasMember: true,
	allowed: servesWrites,
	execute: func(c *cluster, _ *model, op operation) {
		// An unread snapshot holds a bbolt transaction in etcd, which blocks its defragmentation and its growth.
		withSnapshot := c.model.members[op.member].server == rusd
		c.await(checkOperation, func() error { return openFrozenClient(c.members[op.member].node.Addr, withSnapshot) })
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
func openFrozenClient(address string, withSnapshot bool) error {
	var frozen atomic.Bool
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return freezableConn{conn, &frozen}, conn.(*net.TCPConn).SetReadBuffer(frozenBufferBytes)
	}
	conn, err := grpc.Dial(address, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	ctx, everything := context.Background(), []byte{0}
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

var compact = &operationKind{
	name: "compact", family: "client", weight: 1, hasMember: true,
	allowed: servesWrites,
	execute: func(c *cluster, _ *model, op operation) { c.compact(c.members[op.member].node) },
}

// compact compacts up to a new revision, and returns it.
func (c *cluster) compact(node *harness.Node) (revision int64) {
	revision = c.put(node, "compacted", nil)
	c.await(checkOperation, func() error {
		_, err := call[*pb.CompactionResponse](node, &pb.CompactionRequest{Revision: revision})
		if hasCause(err, rpctypes.ErrCompacted) {
			return nil // an earlier attempt has succeeded
		}
		return err
	})
	return revision
}

// failTransaction sends rusd a transaction with a put and a range at a revision that cannot be read. Whatever the
// response, all members must have the same keys afterwards. Real etcd before 3.7 fails this among its own members.
var failTransaction = &operationKind{
	name: "failing-txn", family: "client", weight: 3, hasMember: true,
	options: []option{{"revision", []string{"compacted", "future"}}},
	allowed: func(m *model, op operation) bool {
		return m.servesWrites(op.member) && m.members[op.member].server == rusd && m.allSameVersion()
	},
	execute: func(c *cluster, _ *model, op operation) {
		node := c.members[op.member].node
		revision := c.compact(node) - 1
		if op.option("revision") == "future" {
			revision += futureRevisions
		}
		key := []byte(workload.Prefix + "failing-txn")
		call[*pb.TxnResponse](node, &pb.TxnRequest{Success: []*pb.RequestOp{
			harness.Op(&pb.PutRequest{Key: key}), harness.Op(&pb.RangeRequest{Key: key, Revision: revision}),
		}})
	},
}

// grantLeases grants leases through a member and at once asks it for their time to live. None may be missing.
var grantLeases = &operationKind{
	name: "grant-leases", family: "client", weight: 2, hasMember: true,
	allowed: servesWrites,
	execute: func(c *cluster, _ *model, op operation) {
		node := c.members[op.member].node
		term := c.read(node, &pb.RangeRequest{Key: []byte("term")}).Header.RaftTerm
		var missing atomic.Int64
		err := step.Try(func() {
			harness.Parallel(leaseClients, leasesPerBurst, func(int) {
				granted := step.Get(call[*pb.LeaseGrantResponse](node, &pb.LeaseGrantRequest{TTL: leaseTTLSeconds}))
				if step.Get(call[*pb.LeaseTimeToLiveResponse](node, &pb.LeaseTimeToLiveRequest{ID: granted.ID})).TTL <= 0 {
					missing.Add(1)
				}
			})
		})
		// The leader answers from its own state, so around an election etcd misses leases too.
		if c.read(node, &pb.RangeRequest{Key: []byte("term")}).Header.RaftTerm != term {
			return
		}
		if missing.Load() > 0 {
			fail(checkLostLease, "%s reported %d of %d leases as expired right after granting them", node.Name, missing.Load(), leasesPerBurst)
		}
		if !isTransient(err) {
			step.Must(err)
		}
	},
}
