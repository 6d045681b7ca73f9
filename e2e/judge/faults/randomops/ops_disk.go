package randomops

// This file has the operations that take or release disk space.

import (
	"fmt"
	"math/rand"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// fullDiskTime is how long the load runs after a fill, so that the member notices before the checks begin.
	fullDiskTime = 1500 * time.Millisecond
	// lastFillStepBytes is more than a member writes during one allocation.
	lastFillStepBytes = 2 << 20

	// A bulk write adds bulkValues values of bulkValueBytes. maxBulkWrites of them fit on a disk, with a second copy.
	bulkValues     = 12
	bulkValueBytes = 256 << 10
	maxBulkWrites  = 3
)

// fillDisk has another program take the free space of a member's tmpfs. 34 MiB are enough for puts, but not for a copy
// of the database on top of rusd's reserve.
var fillDisk = &operationKind{
	name: "fill", family: "disk", weight: 6, hasMember: true,
	options: []option{{"leave-mib", []string{"0", "0", "1", "34"}}},
	allowed: func(m *model, op operation) bool {
		member := &m.members[op.member]
		return isMember(member) && !member.diskFull && m.hasHealthyQuorum()
	},
	apply: func(m *model, op operation) { m.members[op.member].diskFull = true },
	execute: func(c *cluster, _ *model, op operation) {
		member := &c.members[op.member]
		// etcd exits when a write fails.
		member.mayExit = runsEtcd(&c.model.members[op.member])
		// The allocation fails if the member takes space at the same moment.
		c.await(checkOperation, func() error { return member.fillDisk(int64(op.number("leave-mib")) << 20) })
		time.Sleep(fullDiskTime)
	},
}

// fillDisk grows the filler file until leaveBytes are free. A large allocation takes long and fails as a whole if the
// member takes a page meanwhile, so the last bytes are taken in a small step of their own.
func (m *member) fillDisk(leaveBytes int64) error {
	for {
		var disk unix.Statfs_t
		if err := unix.Statfs(m.disk, &disk); err != nil {
			return err
		}
		if size := int64(disk.Blocks) * int64(disk.Bsize); size != memberDiskBytes {
			step.Failf("refusing to fill %s: a file system of %d bytes is not the test's tmpfs", m.disk, size)
		}
		excess := int64(disk.Bavail)*int64(disk.Bsize) - leaveBytes
		if excess <= 0 {
			return nil
		}
		var offset int64
		if filler, err := os.Stat(m.fillerPath()); err == nil {
			offset = filler.Size()
		}
		length := max(excess-lastFillStepBytes, min(excess, lastFillStepBytes))
		if _, err := harness.RunTool("fallocate", "--offset", fmt.Sprint(offset), "--length", fmt.Sprint(length), m.fillerPath()); err != nil {
			return err
		}
	}
}

// freeDisk releases the space that fillDisk took, either under the running member or while it is stopped.
var freeDisk = &operationKind{
	name: "free", weight: 2, hasMember: true,
	options: []option{{"restart", []string{"no", "no", "yes"}}},
	allowed: func(m *model, op operation) bool { return m.members[op.member].diskFull },
	apply: func(m *model, op operation) {
		m.members[op.member].diskFull, m.members[op.member].startedOnFullDisk = false, false
	},
	execute: func(c *cluster, before *model, op operation) {
		member := &c.members[op.member]
		// A member that may exit for lack of space could be about to, so it is restarted in any case.
		restart := before.members[op.member].running && (op.option("restart") == "yes" || member.mayExit)
		if restart {
			c.stop(op.member, "term")
		}
		step.Must(os.RemoveAll(member.fillerPath()))
		if restart {
			c.start(op.member)
		}
	},
}

// defragment must succeed on a healthy member. On a full disk it may fail, but must not harm the cluster.
var defragment = &operationKind{
	name: "defragment", family: "disk", weight: 3, hasMember: true,
	allowed: func(m *model, op operation) bool {
		member := &m.members[op.member]
		return isVoter(member) && member.running && len(m.readers()) > 0
	},
	execute: func(c *cluster, _ *model, op operation) {
		node := c.members[op.member].node
		if c.model.members[op.member].diskFull {
			call[*pb.DefragmentResponse](node, &pb.DefragmentRequest{})
			return
		}
		c.await(checkOperation, func() error {
			// A retry would only queue behind the first attempt, so that gets all the time.
			ctx, cancel := harness.Ctx(c.patience)
			defer cancel()
			_, err := node.Maint().Defragment(ctx, &pb.DefragmentRequest{})
			return err
		})
	},
}

// bulkWrite makes the database large enough for snapshots and defragmentations to need space, and for a frozen client's
// buffers to fill.
var bulkWrite = &operationKind{
	name: "bulk-write", family: "disk", weight: 2,
	allowed: func(m *model, _ operation) bool { return m.hasHealthyQuorum() && m.bulkWrites < maxBulkWrites },
	apply:   func(m *model, _ operation) { m.bulkWrites++ },
	execute: func(c *cluster, _ *model, _ operation) {
		value := make([]byte, bulkValueBytes)
		rand.New(rand.NewSource(int64(c.model.bulkWrites))).Read(value)
		for i := range bulkValues {
			key := fmt.Sprintf("bulk/%d/%d", c.model.bulkWrites, i)
			c.put(c.anyReader(), key, value)
		}
	},
}
