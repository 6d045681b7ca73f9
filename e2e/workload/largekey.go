package workload

import (
	"bytes"
	"crypto/rand"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// LargeKeyWatchers each have a connection of their own.
	LargeKeyWatchers = 250
	// LargeKeyFlag lets a server accept the key.
	LargeKeyFlag = "--max-request-bytes=10485760"

	largeKeyBytes, largeKeyChanges = 2_300_000, 4
)

// WatchLargeKey changes a key of 2.3 MB four times while its watchers read nothing. It fails unless each of them then
// gets every change, in order.
func WatchLargeKey(n *harness.Node) {
	const key = "large-key"
	ctx, cancel := harness.Ctx(5 * time.Minute)
	defer cancel()
	streams := make([]pb.Watch_WatchClient, LargeKeyWatchers)
	for i := range streams {
		conn := n.Dial()
		defer conn.Close()
		streams[i] = step.Get(pb.NewWatchClient(conn).Watch(ctx))
		step.Must(streams[i].Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: []byte(key)})))
		step.Get(streams[i].Recv())
	}
	values := make([][]byte, largeKeyChanges)
	for i := range values {
		values[i] = make([]byte, largeKeyBytes)
		step.Get(rand.Read(values[i]))
		step.Get(n.Put(key, values[i]))
	}
	harness.Parallel(16, len(streams), func(i int) {
		for seen := 0; seen < len(values); {
			for _, event := range step.Get(streams[i].Recv()).Events {
				if seen == len(values) || !bytes.Equal(event.Kv.Value, values[seen]) {
					step.Failf("watcher %d got revision %d as its event %d", i, event.Kv.ModRevision, seen)
				}
				seen++
			}
		}
	})
}
