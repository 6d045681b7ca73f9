package main

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// A large store starts, moves and shrinks.

// restart is the time from SIGKILL to the first linearizable read, right after a load if there is one.
func restart(c *cluster, r row) sample {
	c.load(r.total, keyName, 100)
	s := once(func() {
		c.nodes[0].Kill()
		step.Must(c.nodes[0].Serve(patience))
	})
	s.RSS, s.Disk = c.peak(), mibIn(c.nodes[0].Dir)
	return s
}

// fillDisk has a store grow to three quarters of the room that is free, and starts it anew on the way.
func fillDisk(c *cluster, r row) (s sample) {
	var disk syscall.Statfs_t
	step.Must(syscall.Statfs(c.nodes[0].Dir, &disk))
	// A key takes a page.
	const valueBytes = 3900
	all, keys := min(int(disk.Bavail)*int(disk.Bsize)/4*3/pageBytes, r.total), 0
	for _, share := range []int{8, 4, 2, 1} {
		took := once(func() { c.load(all/share-keys, func(i int) string { return podName(keys + i) }, valueBytes) }).Took[0]
		keys, s.Rate, s.RSS = all/share, float64(all/share-keys)/took*1000, c.peak()
		line := restart(c, row{})
		line.Row = fmt.Sprintf("– SIGKILL to first read, with 1/%d of the keys", share)
		s.more, s.Disk = append(s.more, line), line.Disk
		q := &pb.RangeRequest{Key: []byte(podsPrefix), RangeEnd: []byte{0}, Limit: pageKeys}
		step.Must(isRange(ask[*pb.RangeResponse](c.nodes[0].Conn(), q), podName, 0, keys, pageKeys))
	}
	s.more = append(s.more, c.puts(500, "after that", func() { time.Sleep(5 * time.Second) }))
	return s
}

// takeover is a start on the directory of an etcd that was killed a second after its last put.
func takeover(c *cluster, r row) sample {
	n := c.nodes[0]
	n.Kill()
	step.Must(os.RemoveAll(n.Dir))
	n.Bin = filepath.Join(c.tools, "etcd")
	step.Must(n.Serve(time.Minute))
	c.load(r.total, keyName, 256)
	time.Sleep(time.Second)
	n.Kill()
	n.Bin = c.path
	s := once(func() { step.Must(n.Serve(patience)) })
	s.RSS = c.peak()
	return s
}

// snapshots saves one, restores it and starts on it.
func snapshots(c *cluster, r row) sample {
	n, file := c.nodes[0], filepath.Join(harness.TempDir(), "snapshot.db")
	defer os.Remove(file)
	c.forgetPeak()
	before := sample{Row: "– memory before it", RSS: c.peak()}
	// In turns, since memory that the host has yet to give makes a file's first pages twice as dear.
	const turns = 3
	var s sample
	client, plain, unkept := sample{Row: theClient}, sample{Row: plainCopy}, sample{Row: "– to a client that keeps nothing"}
	for range turns {
		os.Remove(file)
		plain.Took = append(plain.Took, copied(c.database()).Took...)
		unkept.Took = append(unkept.Took, once(func() { step.Get(n.SaveSnapshot(os.DevNull)) }).Took...)
		own, before := harness.OwnCPU(), c.used()
		s.Took = append(s.Took, once(func() { step.Get(n.SaveSnapshot(file)) }).Took...)
		client.CPU += (harness.OwnCPU() - own) * 1000 / turns
		s.CPU += (c.used().cpu - before.cpu) * 1000 / turns
	}
	s.RSS = c.peak()
	harness.Discard(c.nodes)
	c.nodes = harness.Restored(filepath.Join(c.tools, "etcdutl"), file, c.path)
	first := once(func() { step.Must(harness.StartAll(c.nodes, patience)) })
	first.Row, first.RSS = "– start on the restored directory to first read", c.peak()
	s.more = []sample{before, client, unkept, plain, first}
	return s
}

// streamed reads all keys by etcd 3.7's RangeStream.
func streamed(c *cluster, r row) sample {
	c.forgetPeak()
	before := sample{Row: "– memory before it", RSS: c.peak()}
	s := once(func() {
		ctx, cancel := harness.Ctx(patience)
		defer cancel()
		stream := step.Get(c.nodes[0].Conn().NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/etcdserverpb.KV/RangeStream", grpc.ForceCodec(harness.Lengths{})))
		step.Must(stream.SendMsg(&pb.RangeRequest{Key: []byte(keyName(0)), RangeEnd: []byte("l")}))
		step.Must(stream.CloseSend())
		var read int
		var err error
		for err == nil {
			err = stream.RecvMsg(&read)
		}
		if err != io.EOF || read < r.preload*1024 {
			step.Failf("%d bytes, then %v", read, err)
		}
	})
	s.RSS = c.peak()
	s.more = []sample{before}
	return s
}

// defragment gives back the room of half of the keys, while there are puts.
func defragment(c *cluster, r row) (s sample) {
	const pace = 500
	c.deleteHalf(r.preload)
	before := c.puts(pace, beforeIt, func() { time.Sleep(5 * time.Second) })
	beside := c.puts(pace, besideIt, func() { s = c.defragment() })
	s.more = []sample{before, beside}
	return s
}

// defragmentAlone is the same defragmentation without other clients, so a server has no reason to throttle it.
func defragmentAlone(c *cluster, r row) sample {
	c.deleteHalf(r.preload)
	return c.defragment()
}

// deleteHalf deletes the first half of the keys, and compacts them away.
func (c *cluster) deleteHalf(keys int) {
	conn := c.nodes[0].Conn()
	ask[*pb.DeleteRangeResponse](conn, &pb.DeleteRangeRequest{Key: []byte(keyName(0)), RangeEnd: []byte(keyName(keys / 2))})
	// Deletions at the compacted revision would stay.
	ask[*pb.CompactionResponse](conn, &pb.CompactionRequest{Revision: step.Get(c.nodes[0].Put("w", nil)), Physical: true})
	harness.WaitForIdleDisk(c.nodes)
}

func (c *cluster) defragment() sample {
	return once(func() { ask[*pb.DefragmentResponse](c.nodes[0].Conn(), &pb.DefragmentRequest{}) })
}

// newcomer is a learner that was added and is not started yet.
func newcomer(c *cluster) *harness.Node {
	// The second of a cluster, for its name.
	n := harness.Cluster(harness.Opts{Bins: harness.Copies(2, c.path), Extra: usualFlags})[1]
	n.Args = append(n.Args, "--initial-cluster", harness.InitialCluster([]*harness.Node{c.nodes[0], n}), "--initial-cluster-state", "existing")
	harness.AddMember(c.nodes[0], n, true)
	return n
}

// joining is the time from the start of a newcomer until it has all keys, while there are puts.
func joining(c *cluster, n *harness.Node) (s sample) {
	before := c.puts(joinPace, beforeIt, func() { time.Sleep(5 * time.Second) })
	revision := c.revision()
	beside := c.puts(joinPace, besideIt, func() {
		s = once(func() {
			step.Must(n.Start())
			step.Must(harness.Eventually(patience, func() error {
				_, err := n.Ask(&pb.RangeRequest{Key: []byte(keyName(0)), Revision: revision, Serializable: true})
				return err
			}))
		})
	})
	s.more = []sample{before, beside}
	return s
}

const joinPace = 500

// besideCopy names the puts beside the plain copy, when no member joins. They wait for that copy's one large fsync,
// and so measure the disk.
const besideCopy = "beside that copy"

// joinApart shows what a newcomer costs the leader. For want of a second machine it has its files in memory, and only
// the processor time that nobody else wants.
func joinApart(c *cluster, _ row) sample {
	n, dir := newcomer(c), step.Get(os.MkdirTemp("/dev/shm", "member-"))
	defer os.RemoveAll(dir)
	defer harness.Discard([]*harness.Node{n})
	n.Bin, n.Args = "chrt", slices.Concat([]string{"--idle", "0", n.Bin}, n.Args, []string{"--data-dir", dir})
	return joining(c, n)
}

// join has a newcomer share disk and processors with the leader.
func join(c *cluster, _ row) sample {
	leader, n := c.nodes[0], newcomer(c)
	defer harness.Discard([]*harness.Node{n})
	s := joining(c, n)
	s.RSS = float64(n.PeakRSS()) / mib
	from := step.Get(leader.Status()).Leader
	seconds, known := n.Metric(fmt.Sprintf(`etcd_network_snapshot_receive_total_duration_seconds_sum{From="%x"}`, from))
	var plain sample
	stalled := c.puts(joinPace, besideCopy, func() { plain = copied(c.database()) })
	s.more = append(s.more, plain, stalled)
	// A small store comes by the log.
	if known {
		s.more = append(s.more, sample{Row: "– the store's way alone, with its check", Took: []float64{seconds * 1000}})
	}
	return s
}

// mibIn adds up the files in a directory and below it.
func mibIn(dir string) (sum float64) {
	filepath.Walk(dir, func(_ string, file fs.FileInfo, err error) error {
		// One may have gone meanwhile.
		if err == nil {
			sum += float64(file.Size()) / mib
		}
		return nil
	})
	return sum
}
