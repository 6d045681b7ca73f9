package testbed

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"rusd/e2e/step"
)

func (h *Host) fillerPath() string { return filepath.Join(h.Disk, "filler") }

// FillDisk takes all free space but leaveBytes, as another program would.
func (h *Host) FillDisk(leaveBytes int64) {
	// An allocation fails as a whole if the member takes a page meanwhile, so it is kept short.
	const chunkBytes = 4 << 20
	filler := step.Get(os.OpenFile(h.fillerPath(), os.O_CREATE|os.O_WRONLY, 0o600))
	defer filler.Close()
	for {
		var disk syscall.Statfs_t
		step.Must(syscall.Statfs(h.Disk, &disk))
		excess := int64(disk.Bavail)*int64(disk.Bsize) - leaveBytes
		if excess <= 0 {
			return
		}
		err := allocate(filler, step.Get(filler.Stat()).Size(), min(excess, chunkBytes))
		if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EINTR) {
			step.Must(err)
		}
	}
}

// FreeDisk releases what FillDisk took.
func (h *Host) FreeDisk() { step.Must(os.RemoveAll(h.fillerPath())) }
