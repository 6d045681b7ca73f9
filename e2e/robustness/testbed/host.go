// Package testbed provides machines for the members of a cluster, with links, name servers and disks that can fail. It
// needs no help from the server. It takes over the network and mount namespaces of the process, which must be new.
package testbed

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"

	"rusd/e2e/step"
)

// Host stands for a member's machine. It is a thread with a network namespace and a seccomp filter of its own, which
// every process that it starts inherits. The thread never ends.
type Host struct {
	// threadID names the network namespace to the ip command.
	threadID int
	Fsyncs   *FsyncGate
	work     chan func()
	// Disk is the mount point of its tmpfs.
	Disk string
}

// onThread runs a function on the host's thread.
func (h *Host) onThread(f func() error) error {
	result := make(chan error)
	h.work <- func() { result <- f() }
	return <-result
}

// runScript runs a command with lines on its standard input.
func runScript(lines []string, command ...string) error {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %q: %w: %s", command[0], lines, err, bytes.TrimSpace(output))
	}
	return nil
}

// runIP runs commands of ip in the network namespace of the calling thread.
func runIP(commands ...string) error { return runScript(commands, "ip", "-batch", "-") }

func runNft(commands ...string) { step.Must(runScript(commands, "nft", "-f", "-")) }
