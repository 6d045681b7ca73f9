package snapshot

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "snapshot",
	Help:     "snapshots taken under writers: status, bbolt's check, restored into etcd, the same state; memory",
	Programs: []harness.Program{harness.Server, harness.Etcd, harness.Etcdctl, harness.Etcdutl},
	Run:      run,
}

type tools struct{ *harness.Flags }

func run(f *harness.Flags) {
	each := f.Seeds(3)
	ops := f.Int("ops", 1500, "requests of a history")
	big := f.Int("big", 200, "MB of the store whose snapshot is measured; 0 for none")
	size := f.Int("value", 8192, "bytes of a value in it")
	f.Parse()
	t := tools{f}
	each(func(seed int64) string { return takeHistory(t, seed, *ops) })
	if *big > 0 {
		takeLarge(t, *big, *size)
	}
}

// write has some clients write until halt is called; done counts what was acknowledged.
func write(n *harness.Node, size int) (done *atomic.Int64, halt func()) {
	done = &atomic.Int64{}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for i := 0; ctx.Err() == nil; i++ {
				if _, err := n.Put(fmt.Sprintf("writer/%d/%d", w, i%50), make([]byte, size)); err == nil {
					done.Add(1)
				}
			}
		}()
	}
	return done, func() { cancel(); wg.Wait() }
}

type fileStatus struct {
	Hash      uint32 `json:"hash"`
	Revision  int64  `json:"revision"`
	TotalKey  int    `json:"totalKey"`
	TotalSize int64  `json:"totalSize"`
}

func (t tools) status(file string) (st fileStatus) {
	out := step.Get(harness.RunTool(t.Etcdutl, "snapshot", "status", "-w", "json", file))
	step.Must(json.Unmarshal(out[bytes.IndexByte(out, '{'):], &st))
	return st
}

func takeHistory(t tools, seed int64, ops int) string {
	r := rand.New(rand.NewSource(seed))
	n := harness.Single(harness.Opts{Bins: []string{t.Rusd}, Extra: []string{"--experimental-compaction-batch-limit", "50"}})
	defer n.End()
	n.RandomHistory(r, ops)
	leaveEarly(n, r)
	writes, halt := write(n, 1+r.Intn(3000))
	file := filepath.Join(harness.TempDir(), fmt.Sprintf("snapshot-%d.db", seed))
	_, err := harness.RunTool(t.Etcdctl, "--endpoints", n.Addr, "snapshot", "save", file)
	halt()
	step.Must(err)
	st := t.status(file)
	step.During("bbolt on the snapshot", func() { exercise(file, r) })
	before := n.TellAt(st.Revision)
	for _, bin := range []string{t.Etcd, t.Rusd} {
		step.During(fmt.Sprintf("restored into %s", filepath.Base(bin)), func() { t.same(bin, file, before) })
	}
	step.During("restored into a cluster of three", func() { t.together(file, before) })
	return fmt.Sprintf("revision %d, %d rows, %d bytes, %d writes meanwhile; restored into both, taken over 4 times each, and into three together, with the same HashKV %08x, keys and leases",
		st.Revision, st.TotalKey, st.TotalSize, writes.Load(), before.Hash)
}

// same restores the snapshot, wants the same state, and lets the two servers take the directory over
// from each other, each after it wrote and was killed.
func (t tools) same(bin, file string, before harness.Told) {
	ns := harness.Restored(t.Etcdutl, file, bin)
	n := ns[0]
	defer harness.StopAll(ns)
	step.Must(harness.StartAll(ns, 30*time.Second))
	if at := step.Get(n.Revision()); at != before.Rev {
		step.Failf("it is at revision %d, status said %d", at, before.Rev)
	}
	step.Must(before.SameAs(n))
	for round := 0; round < 4; round++ {
		step.Must(n.Healthy(5 * time.Second))
		for i := 0; i < 200; i++ {
			step.Get(n.Put(fmt.Sprintf("round/%d/%d", round, i%60), make([]byte, i)))
		}
		before = n.Tell()
		n.Kill()
		n.Close()
		n.Bin = t.Etcd
		if round%2 == 0 {
			n.Bin = t.Rusd
		}
		step.Must(n.Serve(30 * time.Second))
		step.Mustf(before.SameAs(n), "%s took it over in round %d", filepath.Base(n.Bin), round)
	}
}

// together restores the snapshot into an etcd and two of the server, which go on as one cluster, each
// killed and started again in turn while the others write.
func (t tools) together(file string, before harness.Told) {
	ns := harness.Restored(t.Etcdutl, file, t.Etcd, t.Rusd, t.Rusd)
	defer harness.StopAll(ns)
	step.Must(harness.StartAll(ns, 30*time.Second))
	for _, n := range ns {
		step.Mustf(before.SameAs(n), "%s", n.Name)
	}
	for i, n := range ns {
		n.Kill()
		done, halt := write(ns[(i+1)%3], 300)
		// With its leader gone the cluster elects another first.
		for end := time.Now().Add(15 * time.Second); done.Load() < 100 && time.Now().Before(end); {
			time.Sleep(50 * time.Millisecond)
		}
		wrote := done.Load()
		err := n.Serve(30 * time.Second)
		halt()
		step.Must(err)
		if wrote < 100 {
			step.Failf("without %s (%s), two of three took %d writes in 15 s", n.Name, filepath.Base(n.Bin), wrote)
		}
		step.Get(harness.SameHash(ns))
	}
}

// leaveEarly begins snapshots and goes away.
func leaveEarly(n *harness.Node, r *rand.Rand) {
	for i := 0; i < 20; i++ {
		ctx, c := harness.Ctx(5 * time.Second)
		s, err := n.Maint().Snapshot(ctx, &pb.SnapshotRequest{})
		for k := r.Intn(3); k > 0 && err == nil; k-- {
			_, err = s.Recv()
		}
		c()
		if err != nil && err != io.EOF {
			step.Failf("a snapshot that is left early: %w", err)
		}
	}
	step.Must(n.Healthy(5 * time.Second))
}

// exercise lets bbolt check the file, change it in many ways, and check it again.
func exercise(file string, r *rand.Rand) {
	b := step.Get(os.ReadFile(file))
	if len(b)%512 != 32 {
		step.Failf("%d bytes are not pages and a digest", len(b))
	}
	copied := file + ".changed"
	step.Must(os.WriteFile(copied, b[:len(b)-32], 0o600))
	defer os.Remove(copied)
	db := step.Get(bolt.Open(copied, 0o600, &bolt.Options{Timeout: time.Second}))
	defer db.Close()
	step.Must(harness.CheckBolt(db))
	for round := 0; round < 6; round++ {
		step.Must(db.Update(func(tx *bolt.Tx) error {
			return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
				var keys [][]byte
				b.ForEach(func(k, _ []byte) error { keys = append(keys, append([]byte(nil), k...)); return nil })
				for i, k := range keys {
					// Ends of the tree first, then more and more of all of it.
					last := len(keys)-i < 40
					if (round < 2 && last && r.Intn(2) == 0) || (round >= 2 && r.Intn(8) < round) {
						if err := b.Delete(k); err != nil {
							return err
						}
					}
				}
				for i := 0; i < r.Intn(30); i++ {
					k := []byte(fmt.Sprintf("\xff%d/%d", round, r.Intn(1000)))
					if err := b.Put(k, make([]byte, r.Intn(6000))); err != nil {
						return err
					}
				}
				return nil
			})
		}))
		step.Mustf(harness.CheckBolt(db), "after round %d", round)
	}
}

// takeLarge takes a snapshot of a large store beside a client that has begun one and stands still: the server may not
// hold it in memory for them.
func takeLarge(t tools, mb, size int) {
	const most = 64 << 20
	n := harness.Single(harness.Opts{Bins: []string{t.Rusd}})
	defer n.End()
	value := make([]byte, size)
	rand.New(rand.NewSource(1)).Read(value)
	harness.Parallel(16, mb<<20/size, func(i int) { step.Get(n.Put(fmt.Sprintf("big/%d", i), value)) })
	time.Sleep(2 * time.Second)
	before := n.RSS()
	step.Must(n.ForgetPeak())
	still := n.Dial()
	defer still.Close()
	ctx, cancel := harness.Ctx(5 * time.Minute)
	defer cancel()
	s := step.Get(pb.NewMaintenanceClient(still).Snapshot(ctx, &pb.SnapshotRequest{}))
	step.Get(s.Recv())
	bytes := step.Get(n.SaveSnapshot(filepath.Join(harness.TempDir(), "snapshot-big.db")))
	grown := n.PeakRSS() - before
	fmt.Printf("snapshot: %d bytes; the server grew by %d MB from %d MB, with one client standing still\n", bytes, grown>>20, before>>20)
	if grown > most {
		step.Failf("the server grew by %d MB", grown>>20)
	}
}
