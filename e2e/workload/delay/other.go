//go:build !linux

package delay

import (
	"errors"
	"os/exec"
	"time"
)

type slowDisk struct{}

func newSlowDisk(time.Duration) (*slowDisk, error) { return nil, errors.ErrUnsupported }
func (*slowDisk) start(*exec.Cmd) error            { return errors.ErrUnsupported }
func (*slowDisk) close()                           {}

type timer struct{}

func newTimer() (*timer, error)           { return nil, errors.ErrUnsupported }
func (*timer) sleepUntil(time.Time) error { return errors.ErrUnsupported }
func (*timer) close()                     {}
