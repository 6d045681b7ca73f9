package faults

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/robustness/testbed"
)

// slowFsync makes each fsync take as long as the fault's strength.
func slowFsync(f *injection) { f.holdFsyncMode(testbed.FsyncMode{Delay: f.strength}) }
func hangFsync(f *injection) { f.holdFsyncMode(testbed.FsyncMode{Hang: true}) }
func failFsync(f *injection) { f.holdFsyncMode(testbed.FsyncMode{Fail: true}) }

func (f *injection) holdFsyncMode(mode testbed.FsyncMode) {
	f.target.Host.Fsyncs.Set(mode)
	f.wait()
	f.target.Host.Fsyncs.Set(testbed.FsyncMode{})
}

// hangFsyncTwice stalls the disk for the time of an election. The member recovers, leads, and stalls again.
func hangFsyncTwice(f *injection) {
	f.target.Host.Fsyncs.Set(testbed.FsyncMode{Hang: true})
	f.sleep(2 * f.Model.ElectionTimeout)
	f.target.Host.Fsyncs.Set(testbed.FsyncMode{})
	f.sleep(time.Second)
	f.attempt("move the leadership back", func() error { return f.MoveLeader(f.target) })
	hangFsync(f)
}

// fullDisk has another program take all free space, and whatever the member frees later. In half of the cases
// one large put follows: rusd would otherwise outlast the light load in its WAL.
func fullDisk(f *injection) {
	const refillInterval, largePutBytes = 500 * time.Millisecond, 1100 << 10
	wantsPut := f.random.Intn(2) == 0
	for f.target.Host.FillDisk(0); f.sleep(refillInterval); f.target.Host.FillDisk(0) {
		if wantsPut && !f.hasPutOnFullDisk.Swap(true) {
			// It may well fail.
			go f.target.Call(f.ctx, &pb.PutRequest{Key: []byte("bulk/full"), Value: make([]byte, largePutBytes)})
		}
	}
	f.target.Host.FreeDisk()
}

// restartOnFullDisk fills the disk while the member is stopped.
func restartOnFullDisk(f *injection) {
	f.target.Halt("term")
	f.target.Host.FillDisk(0)
	f.target.Resume()
	f.wait()
	f.target.Host.FreeDisk()
}

var (
	slowWAL    = []string{"wal-sync=20%sleep(300)", "wal-sync=sleep(30)", "wal-sync=3%sleep(3000)", "wal-write=5%sleep(200)"}
	failingWAL = []string{"wal-write=200*off->return(ENOSPC)", "wal-sync=300*off->return(EIO)", "wal-written=200*off->panic"}
)

// failpoints returns the fault that runs a member with one of these settings. It needs a build with failpoints.
func failpoints(settings ...string) func(*injection) {
	return func(f *injection) {
		for _, variables := range [][]string{{"FAILPOINTS=" + pick(f.random, settings...)}, nil} {
			f.target.Halt("kill")
			f.target.Env = variables
			f.target.Resume()
			f.wait()
		}
	}
}
