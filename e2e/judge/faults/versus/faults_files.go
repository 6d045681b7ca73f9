package versus

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// Paths in a data directory.
const (
	walPath      = "member/wal"
	databasePath = "member/snap/db"
)

// deleteFiles returns the fault that deletes a path in the data directory of a running member.
func deleteFiles(path string) func(*cluster, *member) {
	return func(c *cluster, target *member) {
		// A restart on what is left could found a new cluster. That is for the operator to prevent, not the server.
		target.suspendRestarts()
		target.needsReplacement = true
		// The member may create a file while its directory is being emptied.
		step.Must(harness.Poll(time.Second, func() error { return os.RemoveAll(filepath.Join(target.Dir, path)) }))
		c.history.record(func(h *history) { h.filesDeleted = c.history.now() })
		c.awaitFaultsEnd()
	}
}

// flipDatabaseBit corrupts a value that has long been overwritten, while the member is stopped.
func flipDatabaseBit(c *cluster, target *member) {
	target.stop(syscall.SIGTERM)
	flipBitInOldValue(filepath.Join(target.Dir, databasePath))
	target.resume()
	c.awaitFaultsEnd()
}

// flipWALBit corrupts a committed entry while the member is stopped. Neither server has to start on that.
func flipWALBit(c *cluster, target *member) {
	target.stop(syscall.SIGTERM)
	target.needsReplacement = true
	flipBitInOldValue(step.Get(filepath.Glob(filepath.Join(target.Dir, walPath, "*.wal")))...)
	target.resume()
	c.awaitFaultsEnd()
}

// flipBitInOldValue flips one bit in each copy of oldValue, since a free page may hold another copy than the one in use.
func flipBitInOldValue(paths ...string) {
	flipped := 0
	for _, path := range paths {
		content := step.Get(os.ReadFile(path))
		file := step.Get(os.OpenFile(path, os.O_WRONLY, 0))
		defer file.Close()
		for offset := 0; ; flipped++ {
			found := bytes.Index(content[offset:], []byte(oldValueMark))
			if found < 0 {
				break
			}
			offset += found + len(oldValueMark)
			step.Get(file.WriteAt([]byte{content[offset] ^ 1}, int64(offset)))
		}
	}
	if flipped == 0 {
		step.Failf("the old value is not in %v", paths)
	}
}

// rollBack sets a follower back to a disk image that lacks entries which only it and the leader have. Once the follower
// has heard from the leader, and so has proof of its loss, the leader crashes. The two others must not elect a leader
// that lacks those entries.
func rollBack(c *cluster, target *member) {
	// imageAge is the time for which the leader and the target acknowledge writes that the image lacks.
	const imageAge = 2 * time.Second
	// startTime is enough for a member to listen for its peers.
	const startTime = 1500 * time.Millisecond
	leader, third := c.member(firstLeader), c.member(2+3-target.number)
	image := filepath.Join(target.disk, "image")
	target.Signal(syscall.SIGSTOP)
	step.Get(harness.RunTool("cp", "-a", "--sparse=always", target.Dir, image))
	target.Signal(syscall.SIGCONT)
	third.stop(syscall.SIGKILL)
	c.sleep(imageAge)

	// A leader that ran meanwhile would step down, and forget what the target has acknowledged.
	leader.Signal(syscall.SIGSTOP)
	target.stop(syscall.SIGKILL)
	step.Must(os.RemoveAll(target.Dir))
	step.Must(os.Rename(image, target.Dir))
	target.needsReplacement = true
	target.resume()
	// Raft has no record of the proof, so a restart would rightly forget it.
	target.suspendRestarts()
	c.sleep(startTime)
	leader.Signal(syscall.SIGCONT)
	if c.awaitProofOfLoss(target) {
		leader.stop(syscall.SIGKILL)
		defer leader.resume()
	}
	third.resume()
	c.awaitFaultsEnd()
}

// proofOfLoss matches what etcd and rusd log when a leader's commit index is beyond their own log.
var proofOfLoss = regexp.MustCompile(`tocommit|commits beyond the log|lacks entries`)

// awaitProofOfLoss reads the member's log often, since rusd goes on to fetch the lost entries within milliseconds.
func (c *cluster) awaitProofOfLoss(m *member) bool {
	const readInterval = 2 * time.Millisecond
	for deadline := time.Now().Add(c.callTimeout()); time.Now().Before(deadline); time.Sleep(readInterval) {
		if proofOfLoss.MatchString(m.LogText()) {
			return true
		}
	}
	c.history.note("%s did not log that it has lost entries, so the leader was left running", m.Name)
	return false
}
