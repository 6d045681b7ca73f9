package main

import (
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// Further lines of the restarts case.
const (
	afterQuiet      = "– SIGKILL after ten quiet seconds"
	afterCompaction = "– SIGKILL after a compaction"
	afterCleanStop  = "– after a clean stop"
)

// restarts times four starts of one member, each from exec to the first linearizable read. Before each it overwrites
// some keys. The case's own figure is for a SIGKILL right after those writes.
func restarts(c *cluster, r row) sample {
	n := c.nodes[0]
	restartAfter := func(name string, stop func()) sample {
		harness.WaitForIdleDisk(c.nodes) // Work left over from the previous start must not slow this one.
		c.load(r.preload/100, keyName, r.size)
		revision := c.revision()
		stop()
		s := once(func() { step.Must(n.Serve(patience)) })
		s.Row, s.RSS = name, c.peak()
		got := ask[*pb.RangeResponse](n.Conn(), &pb.RangeRequest{Key: []byte(keyName(0)), RangeEnd: []byte("l"), CountOnly: true})
		if got.Count != int64(r.preload) || got.Header.Revision != revision {
			step.Failf("%d keys at revision %d after a restart, want %d at %d", got.Count, got.Header.Revision, r.preload, revision)
		}
		return s
	}
	s := restartAfter("", n.Kill)
	s.more = []sample{
		restartAfter(afterQuiet, func() {
			time.Sleep(10 * time.Second)
			n.Kill()
		}),
		restartAfter(afterCompaction, func() {
			ask[*pb.CompactionResponse](n.Conn(), &pb.CompactionRequest{Revision: c.revision(), Physical: true})
			n.Kill()
		}),
		restartAfter(afterCleanStop, func() {
			// Term would send SIGKILL to a member that is slow to stop.
			n.Signal(syscall.SIGTERM)
			if _, exited := n.WaitExit(patience); !exited {
				step.Failf("the member still runs %v after SIGTERM", patience)
			}
		}),
	}
	return s
}
