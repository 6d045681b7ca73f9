package versus

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"rusd/e2e/step"
)

// slowFsync makes each fsync take 30% of the election timeout, which the timeout is meant to tolerate.
func slowFsync(c *cluster, target *member) {
	c.holdFsyncMode(target, fsyncMode{delay: c.electionTimeout * 3 / 10})
}

func hangFsync(c *cluster, target *member) { c.holdFsyncMode(target, fsyncMode{hang: true}) }

func failFsync(c *cluster, target *member) { c.holdFsyncMode(target, fsyncMode{fail: true}) }

// hangFsyncTwice stalls the disk for the time of an election. The member recovers, leads, and stalls for good.
func hangFsyncTwice(c *cluster, target *member) {
	target.fsyncs.set(fsyncMode{hang: true})
	c.sleep(2 * c.electionTimeout)
	target.fsyncs.set(fsyncMode{})
	c.sleep(time.Second)
	c.attempt("move the leadership back", c.callTimeout(), func() error { return c.moveLeader(target) })
	hangFsync(c, target)
}

func (c *cluster) holdFsyncMode(target *member, mode fsyncMode) {
	target.fsyncs.set(mode)
	c.awaitFaultsEnd()
	target.fsyncs.set(fsyncMode{})
}

// fullDisk has another program take all free space, and whatever the member frees later.
func fullDisk(c *cluster, target *member) {
	const refillInterval = 500 * time.Millisecond
	filler := createFiller(target)
	defer removeFiller(filler)
	for full := true; full; full = c.sleep(refillInterval) {
		fill(filler)
	}
}

// restartOnFullDisk fills the disk while the member is stopped.
func restartOnFullDisk(c *cluster, target *member) {
	filler := createFiller(target)
	defer removeFiller(filler)
	target.stop(syscall.SIGTERM)
	fill(filler)
	target.resume()
	c.awaitFaultsEnd()
}

func createFiller(m *member) *os.File { return step.Get(os.Create(filepath.Join(m.disk, "filler"))) }

func removeFiller(filler *os.File) {
	filler.Close()
	step.Must(os.Remove(filler.Name()))
}

// fill extends a file until its file system has no free page.
func fill(filler *os.File) {
	for chunk := int64(16 << 20); chunk >= int64(os.Getpagesize()); {
		if err := allocate(filler, step.Get(filler.Stat()).Size(), chunk); errors.Is(err, syscall.ENOSPC) {
			chunk /= 4
		} else if !errors.Is(err, syscall.EINTR) {
			step.Must(err)
		}
	}
}
