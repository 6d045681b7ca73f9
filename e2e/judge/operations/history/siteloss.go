package history

import (
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// What is promised of a bucket that is so far away.
const (
	bucketLatency = 30 * time.Millisecond
	lossMax       = 6 * time.Second
	saveTimeMax   = 30 * time.Second
	saveMemoryMax = 256 << 20
	dayOfSegments = 17280
)

// siteLoss kills three members and their recorder under load, and starts each of the servers on the file of `save --bump`.
func (j *judge) siteLoss(servers ...string) {
	m, members := j.startMinio(), harness.Started(harness.Opts{Bins: harness.Copies(3, j.Rusd)})
	defer m.stop()
	defer harness.Discard(members)
	m.latency.Store(int64(bucketLatency))
	t := j.inBucket(m, "site", "-o")
	t.env = append(t.env, "AWS_SERVER_SIDE_ENCRYPTION=aws:kms", "AWS_SSE_KMS_KEY_ID=etcd")
	recorder := t.Record(members)
	defer recorder.Kill()
	t.Reach(1, members[0])
	var acknowledged sync.Map
	d := harness.StartDrill(nil, 0, 0, 0)
	d.Go(func() {
		for key := 0; !d.Stopped(); key++ {
			if revision, err := members[0].Put(fmt.Sprint("k", key), nil); err == nil {
				acknowledged.Store(revision, time.Now())
			}
			time.Sleep(5 * time.Millisecond)
		}
	})
	// Just before the third segment, which is the worst time.
	for segments := m.segmentsOf("site"); m.segmentsOf("site") < segments+2; {
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(4900 * time.Millisecond)
	recorder.Kill()
	lostAt := time.Now()
	harness.StopAll(members)
	d.Halt()

	saved, loss := t.Save("--at=latest", "--bump"), time.Duration(0)
	if first, isLost := acknowledged.Load(saved.Revision + 1); isLost {
		loss = lostAt.Sub(first.(time.Time))
	}
	check := func(n *harness.Node) {
		all := step.Get(harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}))
		_, err := n.Ask(&pb.RangeRequest{Key: []byte("k0"), Revision: saved.Revision})
		if all.Count != saved.Revision-1 || all.Header.Revision != saved.Revision+1e9 || !strings.Contains(fmt.Sprint(err), "compacted") {
			step.Failf("%s on revision %d, bumped: %v, %v", n.Bin, saved.Revision, all, err)
		}
	}
	j.found(saved, check)
	for _, server := range servers {
		alone := harness.Cluster(harness.Opts{Bins: []string{server}})
		defer harness.Discard(alone)
		saved.Replace(j.Etcdutl, alone...)
		check(alone[0])
		compact(alone[0], step.Get(alone[0].Put("k0", nil)))
	}
	// The printed commands work as they stand.
	for _, s := range []Saved{saved, t.Save("--at=latest")} {
		printed := exec.Command(j.Etcdutl, strings.Fields(s.Restore)[1:]...)
		printed.Dir = step.Get(os.MkdirTemp(t.dir, "restored-"))
		out, err := printed.CombinedOutput()
		step.Mustf(err, "%s: %s", s.Restore, out)
	}
	fmt.Printf("     the writes of the last %.1f s were lost\n", loss.Seconds())
	if loss > lossMax || m.withKMS.Load() == 0 {
		step.Failf("promised are %v; puts with server-side encryption: %d", lossMax, m.withKMS.Load())
	}
}

// found makes three new members of a file, and returns how long it takes until all of them serve.
func (j *judge) found(saved Saved, check func(*harness.Node)) time.Duration {
	flags := []string{"--self-join=create", "--self-join-snapshot", saved.File, "--quota-backend-bytes=8589934592"}
	members, began := harness.Cluster(harness.Opts{Bins: harness.Copies(3, j.Rusd), Extra: flags}), time.Now()
	defer harness.Discard(members)
	step.Must(harness.StartAll(members, patience))
	took := time.Since(began)
	for _, n := range members {
		check(n)
	}
	return took
}

// dayInBucket measures the restore of a million keys and a million changes in a day's segments. `beside` is an older rusd.
func (j *judge) dayInBucket(beside string) {
	const keys = 1_000_000
	m, members := j.startMinio(), j.large(keys)
	defer m.stop()
	defer harness.Discard(members)
	plain, sealed := j.inBucket(m, "plain"), j.inBucket(m, "sealed", "-o")
	var recorders []*harness.Node
	for _, t := range []*Target{plain, sealed} {
		defer os.RemoveAll(t.dir)
		recorders = append(recorders, t.Record(members, "--interval=10ms"))
		defer harness.StopAll(recorders)
		t.Reach(1, members[0])
	}
	for segment := range dayOfSegments {
		var txn pb.TxnRequest
		for first, i := rand.Intn(keys), 0; i < keys/dayOfSegments+1; i++ {
			txn.Success = append(txn.Success, harness.Op(put((first+i*7919)%keys)))
		}
		step.Get(members[0].Ask(&txn))
		for min(m.segmentsOf("plain"), m.segmentsOf("sealed")) <= segment {
			time.Sleep(time.Millisecond)
		}
	}
	for _, t := range []*Target{plain, sealed} {
		if snapshots := len(t.Reach(1, members[0])[0].Snapshots); snapshots != 1 {
			step.Failf("%d snapshots: the changes would not be read", snapshots)
		}
	}
	fmt.Printf("     %d and %d segments; the recorders' memory was at most %d and %d MiB\n", m.segmentsOf("plain"), m.segmentsOf("sealed"),
		recorders[0].PeakRSS()>>20, recorders[1].PeakRSS()>>20)
	harness.StopAll(recorders)
	m.latency.Store(int64(bucketLatency))
	verified := step.Get(Ask[struct {
		Seconds float64 `json:"rebuild_seconds"`
	}](sealed, "verify", "--endpoints", members[0].Addr))
	fmt.Printf("     verify rebuilds in %.1f s\n", verified[0].Seconds)
	harness.Discard(members)
	if beside != "" {
		m.timeSave("the older rusd, plain", beside, plain)
	}
	isKept := m.timeSave("plain", j.Rusd, plain, "--bump")
	os.Remove(filepath.Join(plain.dir, "saved.db"))
	isKept = m.timeSave("encrypted", j.Rusd, sealed, "--bump") && isKept
	took := j.found(Saved{File: filepath.Join(sealed.dir, "saved.db")}, func(n *harness.Node) {
		all := step.Get(harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}))
		if all.Count != keys {
			step.Failf("%s has %d keys", n.Name, all.Count)
		}
	})
	fmt.Printf("     three members serve that file after %.1f s\n", took.Seconds())
	if !isKept {
		step.Failf("promised are %v and %d MiB", saveTimeMax, saveMemoryMax>>20)
	}
}

// timeSave prints what one `save` costs, and returns whether that is as promised.
func (m *minio) timeSave(what, rusd string, t *Target, flags ...string) bool {
	args := append([]string{"history", "save", "--from", t.place, "--at=latest", filepath.Join(t.dir, "saved.db")}, t.readFlags...)
	save := &harness.Node{Name: "save", Bin: rusd, Args: append(args, flags...), Env: t.env, Log: filepath.Join(t.dir, "save.log")}
	syscall.Sync()
	began, requests, peak := time.Now(), m.requests.Load(), int64(0)
	step.Must(save.Start())
	// Not by its rusage, which begins with the size of this process.
	for ; save.Alive(); time.Sleep(50 * time.Millisecond) {
		step.Try(func() { peak = max(peak, int64(save.PeakRSS())) })
	}
	took := time.Since(began)
	if code, _ := save.WaitExit(patience); code != 0 {
		step.Failf("save: %s", save.LogTail(5))
	}
	fmt.Printf("     save, %s: %.1f s, %d MiB, %d requests\n", what, took.Seconds(), peak>>20, m.requests.Load()-requests)
	return took <= saveTimeMax && peak <= saveMemoryMax
}
