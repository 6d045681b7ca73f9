//go:build !linux

package harness

import "os/exec"

func startChild(cmd *exec.Cmd) error { return cmd.Start() }

// OnOneCore holds this process to one core only on Linux.
func OnOneCore(do func()) { do() }

// OffThatCore does nothing, like OnOneCore.
func (n *Node) OffThatCore() {}

// StartOnAllCores starts a command.
func StartOnAllCores(cmd *exec.Cmd) error { return cmd.Start() }
