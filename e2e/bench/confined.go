package main

import (
	"math/rand"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	confinedBytes = 512e6
	confinedFor   = 20 * time.Second
	// So many of the callers ask for that many keys at once; the others page.
	greedyCallers, greedyKeys = 4, 100_000
)

// confined has a member in a control group that is smaller than its store, and callers who read it all and throw the
// bytes away. `judge memory` has more kinds of them. It needs root.
func confined(c *cluster, r row) (s sample) {
	n, group := c.nodes[0], harness.MemoryGroup(confinedBytes)
	defer func() { n.Kill(); group.Close() }()
	n.Term()
	group.Hold(n)
	step.Must(n.Serve(time.Minute))
	began := time.Now()
	err := step.Try(func() {
		c.load(r.total, keyName, 1024)
		var answers atomic.Int64
		keys, end := r.total, time.Now().Add(confinedFor)
		r.total = r.clients
		c.calls(r, func(conn *grpc.ClientConn, i int) {
			q := &pb.RangeRequest{RangeEnd: []byte("l"), Limit: pageKeys}
			if i < greedyCallers {
				q.Limit = greedyKeys
			}
			for time.Now().Before(end) {
				q.Key = []byte(keyName(rand.Intn(max(keys-int(q.Limit), 1))))
				ctx, cancel := harness.Ctx(patience)
				err := conn.Invoke(ctx, "/etcdserverpb.KV/Range", q, new(int), grpc.ForceCodec(harness.Lengths{}))
				cancel()
				if err == nil {
					answers.Add(1)
				} else if status.Code(err) != codes.Unavailable || !n.Alive() {
					step.Must(err)
				}
			}
		})
		s.Rate, s.RSS = float64(answers.Load())/confinedFor.Seconds(), c.peak()
	})
	if group.Kills() == 0 {
		step.Must(err)
		return s
	}
	return sample{wrong: "the kernel has ended the member for want of memory",
		more: []sample{{Row: oomKilled, Took: []float64{milliseconds(began)}}}}
}
