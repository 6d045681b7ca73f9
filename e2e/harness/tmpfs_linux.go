package harness

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// MountTmpfs creates dir and mounts an empty tmpfs of the given size on it. The returned function unmounts it.
func MountTmpfs(dir string, bytes int64) (unmount func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := unix.Mount("judge", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", bytes)); err != nil {
		return nil, fmt.Errorf("mount a tmpfs on %s: %w", dir, err)
	}
	return func() { unix.Unmount(dir, unix.MNT_DETACH) }, nil
}
