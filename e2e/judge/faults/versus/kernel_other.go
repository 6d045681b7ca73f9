//go:build !linux

package versus

import (
	"errors"
	"os"
	"os/exec"
)

var errNeedsLinux = errors.New("injecting faults needs Linux")

func newHost() *host                        { panic(errNeedsLinux) }
func (h *host) spawn(*exec.Cmd) error       { return errNeedsLinux }
func openTunnel(string) *os.File            { panic(errNeedsLinux) }
func allocate(*os.File, int64, int64) error { return errNeedsLinux }
func bindMount(string, string) error        { return errNeedsLinux }
