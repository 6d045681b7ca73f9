//go:build !linux

package testbed

import (
	"errors"
	"os"
	"os/exec"
)

var errNeedsLinux = errors.New("injecting faults needs Linux")

func newHost() *Host                        { panic(errNeedsLinux) }
func (h *Host) Spawn(*exec.Cmd) error       { return errNeedsLinux }
func openTunnel(string) *os.File            { panic(errNeedsLinux) }
func allocate(*os.File, int64, int64) error { return errNeedsLinux }
func bindMount(string, string) error        { return errNeedsLinux }
