package faults

// This file has the actions that take or release disk space.

import (
	"fmt"
	"math/rand"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

const (
	// fullDiskTime is how long the load runs after a fill, so that the member notices before the checks begin.
	fullDiskTime = 1500 * time.Millisecond

	// A bulk write adds bulkValues values of bulkValueBytes. maxBulkWrites of them fit on a disk, with a second copy.
	bulkValues     = 12
	bulkValueBytes = 256 << 10
	maxBulkWrites  = 3
)

// fillDisk has another program take the free space of a member's tmpfs. 34 MiB are enough for puts, but not for a copy
// of the database on top of rusd's reserve.
var fillDisk = &Kind{
	name: "fill", group: "disk", weight: 6, hasMember: true,
	options: []option{{name: "leave-mib", values: []string{"0", "0", "1", "34"}}},
	allowed: func(m *cluster.Model, op Step) bool {
		member := &m.Members[op.member]
		return cluster.IsMember(member) && !member.DiskFull && m.HasHealthyQuorum()
	},
	apply: func(m *cluster.Model, op Step) { m.Members[op.member].DiskFull = true },
	execute: func(c *Env, _ *cluster.Model, op Step) {
		member := c.Members[op.member]
		// etcd exits when a write fails.
		member.MayExit.Store(c.Server(op.member) == cluster.Etcd)
		member.Host.FillDisk(int64(op.number("leave-mib")) << 20)
		time.Sleep(fullDiskTime)
	},
}

// freeDisk releases the space that fillDisk took, either under the running member or while it is stopped.
var freeDisk = &Kind{
	name: "free", weight: 2, hasMember: true,
	options: []option{{name: "restart", values: []string{"no", "no", "yes"}}},
	allowed: func(m *cluster.Model, op Step) bool { return m.Members[op.member].DiskFull },
	apply: func(m *cluster.Model, op Step) {
		m.Members[op.member].DiskFull, m.Members[op.member].StartedOnFullDisk = false, false
	},
	execute: func(c *Env, before *cluster.Model, op Step) {
		member := c.Members[op.member]
		// A member that may exit for lack of space could be about to, so it is restarted in any case.
		restart := before.Members[op.member].Running && (op.option("restart") == "yes" || member.MayExit.Load())
		if restart {
			c.Stop(op.member, "term")
		}
		member.Host.FreeDisk()
		if restart {
			c.Start(op.member)
		}
	},
}

// defragment must succeed on a healthy member. On a full disk it may fail, but must not harm the cluster.
var defragment = &Kind{
	name: "defragment", group: "disk", weight: 3, hasMember: true,
	allowed: func(m *cluster.Model, op Step) bool {
		member := &m.Members[op.member]
		return cluster.IsVoter(member) && member.Running && len(m.Readers()) > 0
	},
	execute: func(c *Env, _ *cluster.Model, op Step) {
		member := c.Members[op.member]
		if c.Model.Members[op.member].DiskFull {
			cluster.Call[*pb.DefragmentResponse](member, &pb.DefragmentRequest{})
			return
		}
		c.Await(history.FailedAction, func() error {
			// A retry would only queue behind the first attempt, so that gets all the time.
			ctx, cancel := harness.Ctx(c.Patience)
			defer cancel()
			_, err := member.Call(ctx, &pb.DefragmentRequest{})
			return err
		})
	},
}

// bulkWrite makes the database large enough for snapshots and defragmentations to need space, and for a frozen client's
// buffers to fill.
var bulkWrite = &Kind{
	name: "bulk-write", group: "disk", weight: 2,
	allowed: func(m *cluster.Model, _ Step) bool { return m.HasHealthyQuorum() && m.BulkWrites < maxBulkWrites },
	apply:   func(m *cluster.Model, _ Step) { m.BulkWrites++ },
	execute: func(c *Env, _ *cluster.Model, _ Step) {
		value := make([]byte, bulkValueBytes)
		rand.New(rand.NewSource(int64(c.Model.BulkWrites))).Read(value)
		for i := range bulkValues {
			key := fmt.Sprintf("bulk/%d/%d", c.Model.BulkWrites, i)
			c.Put(c.AnyReader(), key, value)
		}
	},
}
