//go:build !linux

package harness

import "errors"

// MountTmpfs works only on Linux.
func MountTmpfs(string, int64) (unmount func(), err error) {
	return nil, errors.New("mounting a tmpfs needs Linux")
}
