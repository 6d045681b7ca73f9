package harness

import (
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"rusd/e2e/step"
)

// allCores are those that this process was given.
var allCores = sync.OnceValue(func() (all unix.CPUSet) {
	step.Must(unix.SchedGetaffinity(0, &all))
	return all
})

func cores() (numbers []int) {
	for all, core := allCores(), 0; len(numbers) < all.Count(); core++ {
		if all.IsSet(core) {
			numbers = append(numbers, core)
		}
	}
	return numbers
}

// OffThatCore has a node, from its next start on, keep to the cores that OnOneCore leaves.
func (n *Node) OffThatCore() {
	var others []string
	for _, core := range cores()[1:] {
		others = append(others, strconv.Itoa(core))
	}
	n.Bin, n.Args = "taskset", append([]string{"--cpu-list", strings.Join(others, ","), n.Bin}, n.Args...)
}

// StartOnAllCores starts a command that is not held to one core, even if this process is.
func StartOnAllCores(cmd *exec.Cmd) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var own unix.CPUSet
	all := allCores()
	step.Must(unix.SchedGetaffinity(0, &own))
	step.Must(unix.SchedSetaffinity(0, &all))
	defer unix.SchedSetaffinity(0, &own)
	return cmd.Start()
}

// OnOneCore holds this process to one core while it does something. Programs that run already keep theirs.
func OnOneCore(do func()) {
	var one unix.CPUSet
	all := allCores()
	one.Set(cores()[0])
	hold := func(cores *unix.CPUSet) {
		for _, thread := range step.Get(os.ReadDir("/proc/self/task")) {
			// It fails for one that has ended meanwhile.
			unix.SchedSetaffinity(step.Get(strconv.Atoi(thread.Name())), cores)
		}
	}
	hold(&one)
	defer hold(&all)
	do()
}

var (
	starterOnce sync.Once
	toStart     chan start
)

// start is a command, and where its error goes.
type start struct {
	cmd *exec.Cmd
	err chan error
}

// startChild starts a command whose process dies with the judge, whatever ends the judge.
//
// The kernel sends that signal when the thread that started the process ends, not when the judge
// does, and Go ends threads as it likes. So one thread, which is never given back, starts them all.
func startChild(cmd *exec.Cmd) error {
	starterOnce.Do(func() {
		toStart = make(chan start)
		go func() {
			runtime.LockOSThread()
			for s := range toStart {
				s.err <- s.cmd.Start()
			}
		}()
	})
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	s := start{cmd, make(chan error, 1)}
	toStart <- s
	return <-s.err
}
