package filedamage

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// fullDisk gives a server a small file system of its own and writes until that is full. The server must refuse puts
// with etcd's alarm and do all else, also when others take the last byte; on a larger disk it must go on by itself.
// apart puts the WAL on the large disk, so that only the store's is full. sudden has others fill it under the puts.
func fullDisk(bin string, apart, sudden bool, ready time.Duration) {
	n := harness.Cluster(harness.Opts{Bins: []string{bin}, Extra: []string{"--log-level", "warn"}})[0]
	defer n.End()
	step.Must(os.MkdirAll(n.Dir, 0o700))
	size := "size=150m" // two segments of the WAL and a little
	if apart {
		size = "size=20m"
		wal := n.Dir + ".wal"
		step.Must(os.MkdirAll(wal, 0o700))
		n.Args = append(n.Args, "--wal-dir", wal)
	}
	if !mountIfPermitted(n.Dir, size) {
		return
	}
	defer func() { n.Kill(); unmountSmall(n.Dir) }()
	step.Must(n.Serve(ready))
	var mu sync.Mutex
	acks := map[string]int64{}
	// It ends with an error, when nothing is left.
	fill := func() {
		harness.RunTool("dd", "if=/dev/zero", "of="+n.Dir+"/other", "bs=64k", "count=4096", "oflag=append", "conv=notrunc")
	}
	refusal := step.Try(func() {
		harness.Parallel(4, 20_000, func(i int) { // far more than there is room for
			if sudden && i == 200 {
				fill()
			}
			k := fmt.Sprintf("full/%05d", i)
			rev := step.Get(n.Put(k, []byte(strings.Repeat(k, 4000))))
			mu.Lock()
			defer mu.Unlock()
			acks[k] = rev
		})
	})
	if refusal == nil || !strings.Contains(refusal.Error(), "database space exceeded") {
		step.Failf("on a full disk after %d writes: %v; its log ends:\n%s", len(acks), refusal, n.LogTail(8))
	}
	fill()
	alarms := func(want int) {
		step.Must(harness.Eventually(ready, func() error {
			if got := step.Get(harness.Ask[*pb.AlarmResponse](n, &pb.AlarmRequest{})).Alarms; len(got) != want {
				return fmt.Errorf("alarms are %v; its log ends:\n%s", got, n.LogTail(8))
			}
			return nil
		}))
	}
	alarms(1)
	time.Sleep(3 * time.Second)
	n.AskAll(&pb.RangeRequest{Key: []byte("full/00000")}, &pb.DeleteRangeRequest{Key: []byte("other")})
	if !strings.Contains(strings.ToLower(n.LogText()), "no space left on device") {
		step.Failf("no line of its log says that the disk is full; it ends:\n%s", n.LogTail(8))
	}
	if len(acks) == 0 {
		step.Failf("nothing was acknowledged before the disk was full")
	}
	step.Must(mountSmall(n.Dir, "size=1g", true))
	alarms(0)
	acks["full/after"] = step.Get(n.Put("full/after", nil))
	n.Kill()
	step.Must(n.Serve(ready))
	r := step.Get(harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte("full/"), RangeEnd: []byte("full0"), KeysOnly: true}))
	for _, kv := range r.Kvs {
		if acks[string(kv.Key)] == kv.ModRevision {
			delete(acks, string(kv.Key))
		}
	}
	if len(acks) > 0 {
		step.Failf("%d acknowledged writes are lost", len(acks))
	}
	step.Must(n.Healthy(2 * time.Second))
}

// fullDiskWithFewWrites checks that a member reports a full disk, and serves for 1 MiB of writes although checkpoints fail.
func fullDiskWithFewWrites(bin string, ready time.Duration) {
	n := harness.Cluster(harness.Opts{Bins: []string{bin}})[0]
	defer n.End()
	step.Must(os.MkdirAll(n.Dir, 0o700))
	if !mountIfPermitted(n.Dir, "size=300m") {
		return
	}
	defer func() { n.Kill(); unmountSmall(n.Dir) }()
	step.Must(n.Serve(ready))
	// It ends with an error, when nothing is left.
	harness.RunTool("dd", "if=/dev/zero", "of="+n.Dir+"/other", "bs=64k")
	const valueBytes = 64 << 10
	put := func(key int) error {
		_, err := n.Put(fmt.Sprint(key), make([]byte, valueBytes))
		return err
	}
	await := func(metric string) {
		step.Must(harness.Eventually(ready, func() error {
			if value, _ := n.Metric(metric); value == 0 {
				return fmt.Errorf("%s is 0", metric)
			}
			return nil
		}))
	}
	step.Must(put(0))
	await("rusd_checkpoint_failures_total")
	await("rusd_disk_full")
	acknowledged := 1
	for ; acknowledged < 64; acknowledged++ {
		time.Sleep(50 * time.Millisecond)
		if err := put(acknowledged); err != nil && strings.Contains(err.Error(), "database space exceeded") {
			break
		} else if err != nil {
			step.Failf("a put on a full disk: %w", err)
		}
	}
	if written := acknowledged * valueBytes; written < 900<<10 || written > 2<<20 {
		step.Failf("it took %d bytes, and not about 1 MiB; its log ends:\n%s", written, n.LogTail(8))
	}
	// Only the WAL has these writes.
	n.Kill()
	step.Must(os.Remove(n.Dir + "/other"))
	step.Must(n.Serve(ready))
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}
	if count := step.Get(harness.Ask[*pb.RangeResponse](n, all)).Count; count < int64(acknowledged) {
		step.Failf("%d of %d acknowledged writes are left", count, acknowledged)
	}
}

// mountIfPermitted mounts a small file system, or says that the case is left out.
func mountIfPermitted(dir, size string) bool {
	err := mountSmall(dir, size, false)
	if errors.Is(err, os.ErrPermission) {
		fmt.Println("left out: this user may not mount a file system")
		return false
	}
	step.Mustf(err, "mount")
	return true
}
