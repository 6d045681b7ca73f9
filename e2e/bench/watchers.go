package main

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// Very many watchers, and slow ones.

// watch opens a stream for each of the row's clients, on up to a hundred connections, with so many watchers each.
// They last as long as the context.
func (c *cluster) watch(ctx context.Context, r row, each int, watcher func(int) *pb.WatchCreateRequest) []pb.Watch_WatchClient {
	clients := make([]pb.WatchClient, min(r.clients, 100))
	for i := range clients {
		conn := c.nodes[0].Dial()
		context.AfterFunc(ctx, func() { conn.Close() })
		clients[i] = pb.NewWatchClient(conn)
	}
	streams := make([]pb.Watch_WatchClient, r.clients)
	harness.Parallel(16, r.clients, func(i int) {
		stream := step.Get(clients[i%len(clients)].Watch(ctx))
		go func() {
			for n := range each {
				// An error also meets who receives.
				stream.Send(harness.CreateWatch(watcher(i*each + n)))
			}
		}()
		for range each {
			if got := step.Get(stream.Recv()); !got.Created || got.Canceled {
				step.Failf("instead of a watcher: %v", got)
			}
		}
		streams[i] = stream
	})
	return streams
}

// manyWatchers each have a key of their own.
func manyWatchers(c *cluster, r row) sample {
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	each, began := max(r.total/r.clients, 1), time.Now()
	streams := c.watch(ctx, r, each, func(i int) *pb.WatchCreateRequest { return &pb.WatchCreateRequest{Key: []byte(keyName(i))} })
	rate := float64(r.total) / time.Since(began).Seconds()
	harness.Parallel(16, r.clients, func(i int) {
		key := keyName(i*each + i%each)
		step.Get(c.nodes[0].Put(key, nil))
		if got := step.Get(streams[i].Recv()); len(got.Events) != 1 || string(got.Events[0].Kv.Key) != key {
			step.Failf("instead of the event of %s: %v", key, got)
		}
	})
	return sample{Rate: rate, RSS: c.peak()}
}

// fanOut is the time from sending a put until the last watcher of its key has the event.
func fanOut(c *cluster, r row) (s sample) {
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	each := r.events / r.clients
	streams := c.watch(ctx, r, each, func(int) *pb.WatchCreateRequest { return &pb.WatchCreateRequest{Key: []byte("event")} })
	before, own := c.used(), harness.OwnCPU()
	for range r.total {
		time.Sleep(20 * time.Millisecond)
		began := time.Now()
		revision := step.Get(c.nodes[0].Put("event", make([]byte, 256)))
		harness.Parallel(r.clients, r.clients, func(i int) {
			for range each {
				if got := step.Get(streams[i].Recv()); len(got.Events) != 1 || got.Events[0].Kv.ModRevision != revision {
					step.Failf("instead of the event of revision %d: %v", revision, got)
				}
			}
		})
		s.Took = append(s.Took, milliseconds(began))
	}
	s.RSS, s.CPU = c.peak(), (c.used().cpu-before.cpu)*1000/float64(r.total)
	s.more = []sample{{Row: theClient, CPU: (harness.OwnCPU() - own) * 1000 / float64(r.total)}}
	return s
}

// laggards read nothing while keys are written. Then one of them reads all that it has missed.
func laggards(c *cluster, r row) (s sample) {
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	const pace = 500
	wait := func() { time.Sleep(3 * time.Second) }
	before := c.puts(pace, beforeIt, wait)
	streams := c.watch(ctx, r, 1, func(int) *pb.WatchCreateRequest {
		return &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte{0}}
	})
	c.load(r.total, keyName, 1024)
	harness.WaitForIdleDisk(c.nodes)
	peak := c.peak()
	catchUp := func(stream pb.Watch_WatchClient) sample {
		wait()
		return once(func() {
			for left := r.total; left > 0; {
				left -= len(step.Get(stream.Recv()).Events)
			}
		})
	}
	beside := c.puts(pace, besideIt, func() { s = catchUp(streams[0]) })
	bare := c.probe(probe{bareSyncs, pace}, "while the next one reads", func() { catchUp(streams[1]) })
	s.RSS, s.more = max(peak, beside.RSS), []sample{before, beside, bare}
	return s
}
