package history

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// What is promised, and at which load.
const (
	putsPerSecond = 2000
	ageMax        = 2 * time.Second
	slowdownMax   = 1.05
	memoryMax     = 100 << 20
)

// put has 1 KiB that no compression helps with.
func put(key int) *pb.PutRequest {
	value := make([]byte, 1024)
	rand.Read(value)
	return &pb.PutRequest{Key: fmt.Appendf(nil, "/registry/things/%08d", key), Value: value}
}

// steady puts at the promised rate, notes when each revision was acknowledged, and gives the p99 in milliseconds.
func steady(n *harness.Node, seconds float64, acknowledged *sync.Map) float64 {
	took, start := make([]float64, int(seconds*putsPerSecond)), time.Now()
	harness.Parallel(200, len(took), func(i int) {
		request := put(i)
		time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / putsPerSecond)))
		sent := time.Now()
		answer := step.Get(harness.Ask[*pb.PutResponse](n, request))
		took[i] = time.Since(sent).Seconds() * 1000
		acknowledged.Store(answer.Header.Revision, time.Now())
	})
	slices.Sort(took)
	return took[len(took)*99/100]
}

// age measures how old the oldest put gets that is not safe on the disk.
func (j *judge) age(server string) {
	members := harness.Started(harness.Opts{Bins: []string{server}})
	defer harness.Discard(members)
	n, t := members[0], InFolder(j.Rusd)
	defer os.RemoveAll(t.dir)
	defer t.Record(members).Kill()
	t.Reach(1, n)
	var acknowledged sync.Map
	var age time.Duration
	done := make(chan error, 1)
	go func() { done <- step.Try(func() { steady(n, 15, &acknowledged) }) }()
	for ; len(done) == 0; time.Sleep(50 * time.Millisecond) {
		if at, waits := acknowledged.Load(step.Get(Ask[Stretch](t, "show"))[0].Last.Revision + 1); waits {
			age = max(age, time.Since(at.(time.Time)))
		}
	}
	step.Must(<-done)
	fmt.Printf("     all is safe after %.2f s\n", age.Seconds())
	if age > ageMax {
		step.Failf("promised are %v", ageMax)
	}
}

// large is a member with so many keys of 1 KiB.
func (j *judge) large(keys int) []*harness.Node {
	members := harness.Started(harness.Opts{Bins: []string{j.Rusd}, Extra: []string{"--quota-backend-bytes=8589934592"}})
	fill(members[0], keys, func(i int) int { return i })
	return members
}

func fill(n *harness.Node, puts int, key func(i int) int) {
	const together = 100
	harness.Parallel(4, puts/together, func(batch int) {
		var txn pb.TxnRequest
		for i := range together {
			txn.Success = append(txn.Success, harness.Op(put(key(batch*together+i))))
		}
		step.Must(harness.Eventually(patience, func() error { _, err := n.Ask(&txn); return err }))
	})
}

// memory has a recorder take its snapshot of 4 GB under load, and then follow writers that go as fast as they can.
func (j *judge) memory() {
	members, t := j.large(3_800_000), InFolder(j.Rusd)
	defer harness.Discard(members)
	defer os.RemoveAll(t.dir)
	n, recorder := members[0], t.Record(members)
	defer recorder.Kill()
	steady(n, 45, new(sync.Map))
	fill(n, 200_000, func(i int) int { return i })
	t.Reach(1, n)
	peak := recorder.PeakRSS()
	fmt.Printf("     at most %d MiB beside a store of %.1f GB\n", peak>>20, float64(step.Get(n.Status()).DbSize)/1e9)
	if peak > memoryMax {
		step.Failf("promised are %d MiB", memoryMax>>20)
	}
}

// saveTime compares `save` of a million keys and a million changes with etcdutl's restore of the file that it makes.
func (j *judge) saveTime() {
	const keys = 1_000_000
	members, t := j.large(keys), InFolder(j.Rusd)
	defer harness.Discard(members)
	defer os.RemoveAll(t.dir)
	recorder := t.Record(members)
	defer recorder.Kill()
	t.Reach(1, members[0])
	// Every other key twice, so that no part of the snapshot can be passed over.
	fill(members[0], keys, func(i int) int { return i * 2 * 7919 % keys })
	if snapshots := len(t.Reach(1, members[0])[0].Snapshots); snapshots != 1 {
		step.Failf("%d snapshots: the changes would not be read", snapshots)
	}
	recorder.Kill()
	harness.Discard(members)
	timed := func(do func()) float64 {
		syscall.Sync()
		start := time.Now()
		do()
		return time.Since(start).Seconds()
	}
	var saves, restores []float64
	for range 3 {
		file, dir := "", filepath.Join(t.dir, "restored")
		saves = append(saves, timed(func() { file = t.Save("--at=latest").File }))
		// Not by RunTool, which has etcdutl verify more than it does for people.
		restores = append(restores, timed(func() { step.Must(exec.Command(j.Etcdutl, "snapshot", "restore", file, "--data-dir", dir).Run()) }))
		step.Must(errors.Join(os.RemoveAll(dir), os.Remove(file)))
	}
	fmt.Printf("     seconds to save %.1f, for etcdutl to restore %.1f\n", saves, restores)
	if harness.Median(saves) > harness.Median(restores) {
		step.Failf("saving takes longer")
	}
}
