package faults

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// Paths in a data directory.
const (
	walPath      = "member/wal"
	databasePath = "member/snap/db"
)

// deleteFiles returns the fault that deletes a path in the data directory of a running member.
func deleteFiles(path string) func(*injection) {
	return func(f *injection) {
		// A restart on what is left could found a new cluster. That is for the operator to prevent, not the server.
		f.target.Suspend()
		f.target.NeedsReplacement = true
		// The member may create a file while its directory is being emptied.
		step.Must(harness.Poll(time.Second, func() error { return os.RemoveAll(filepath.Join(f.target.Dir, path)) }))
		if f.Model.Count(cluster.IsMember) == 1 {
			f.History.Record(func(h *history.History) { h.OnlyCopyDeleted = history.Now() })
		}
		f.wait()
	}
}

// flipDatabaseBit corrupts a value that has long been overwritten, while the member is stopped.
func flipDatabaseBit(f *injection) { f.flipBit(databasePath) }

// flipWALBit corrupts a committed entry while the member is stopped. Neither server has to start on that.
func flipWALBit(f *injection) {
	f.target.NeedsReplacement = true
	f.flipBit(walPath + "/*.wal")
}

// flipBit flips one bit in each copy of the old value, since a free page may hold another copy than the one in use.
func (f *injection) flipBit(pattern string) {
	f.target.Halt("term")
	flipped := 0
	for _, path := range step.Get(filepath.Glob(filepath.Join(f.target.Dir, pattern))) {
		content, file := step.Get(os.ReadFile(path)), step.Get(os.OpenFile(path, os.O_WRONLY, 0))
		for _, found := range regexp.MustCompile(cluster.OldValueMark).FindAllIndex(content, -1) {
			flipped += step.Get(file.WriteAt([]byte{content[found[1]] ^ 1}, int64(found[1])))
		}
		file.Close()
	}
	// Another fault may have kept the member from writing its database.
	if flipped == 0 {
		f.note("the old value is not in %s", pattern)
	}
	f.target.Resume()
	f.wait()
}

// proofOfLoss matches what etcd and rusd log when a leader's commit index is beyond their own log.
var proofOfLoss = regexp.MustCompile(`tocommit|commits beyond the log|lacks entries`)

// rollBack sets a follower back to a disk image that lacks entries which only it and the leader have. As soon as the
// follower has heard from the leader, the leader crashes. The two others must not elect a leader that lacks those entries.
func rollBack(f *injection) {
	// imageAge is the time for which the leader and the target acknowledge writes that the image lacks.
	const imageAge = 2 * time.Second
	// rusd goes on to fetch the lost entries within milliseconds.
	const logReadInterval = 2 * time.Millisecond
	target, leader, third := f.target, f.Members[0], f.Members[3-f.target.Index]
	defer f.clearScratch()
	image := f.scratchPath("image")
	target.Signal(syscall.SIGSTOP)
	copyTree(target.Dir, image)
	target.Signal(syscall.SIGCONT)
	third.Halt("kill")
	f.sleep(imageAge)

	// A leader that ran meanwhile would step down, and forget what the target has acknowledged.
	leader.Signal(syscall.SIGSTOP)
	target.Halt("kill")
	replaceTree(image, target.Dir)
	target.NeedsReplacement = true
	target.Resume()
	// Raft has no record of the proof, so a restart would rightly forget it.
	target.Suspend()
	f.attempt("start on the image", func() error {
		_, err := f.MemberList(target)
		return err
	})
	leader.Signal(syscall.SIGCONT)
	// A leader that has stepped down nevertheless gives no proof, but sends the entries once it is elected again.
	caughtUp, hasCaughtUp := context.WithCancel(f.ctx)
	defer hasCaughtUp()
	go func() {
		for target.Serves() != nil && cluster.Sleep(caughtUp, time.Second) {
		}
		hasCaughtUp()
	}()
	for !proofOfLoss.MatchString(target.LogText()) && cluster.Sleep(caughtUp, logReadInterval) {
	}
	leader.Halt("kill")
	if !proofOfLoss.MatchString(target.LogText()) {
		f.EscapedRollBack.Store(true)
	}
	third.Resume()
	f.wait()
	leader.Resume()
}

// offlineDefrag starts etcdutl defrag on the directory of a running member, and leaves it waiting for the lock. The
// member then replaces its database file. At the end it is restarted, and the tool may run in between.
func offlineDefrag(f *injection) {
	// toolStartTime is enough for the tool to open the file.
	const toolStartTime = 2 * time.Second
	// downtime lets clients find the port closed and move on. etcd takes that long to stop, and rusd milliseconds.
	const downtime = time.Second
	tool := &harness.Node{Bin: f.Programs.Etcdutl, Args: []string{"defrag", "--data-dir", f.target.Dir}, Log: filepath.Join(f.Dir, "etcdutl.log")}
	step.Must(tool.Start())
	defer tool.Kill()
	f.sleep(toolStartTime)
	f.attempt("defragment the member", func() error {
		_, err := cluster.Call[*pb.DefragmentResponse](f.target, &pb.DefragmentRequest{})
		return err
	})
	f.wait()
	f.target.Halt("term")
	tool.WaitExit(f.Patience)
	time.Sleep(downtime)
	f.target.Resume()
}
