//go:build !linux

package powercut

import "errors"

var errNeedsLinux = errors.New("loop devices and FS_IOC_SHUTDOWN need Linux")

type loopDisk struct{ dir string }

func newLoopDisk(string, string, string, int64) (*loopDisk, error) { return nil, errNeedsLinux }

func (*loopDisk) shutDown() error { return errNeedsLinux }

func (*loopDisk) remount() error { return errNeedsLinux }

func (*loopDisk) close() {}
