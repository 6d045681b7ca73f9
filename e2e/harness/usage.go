package harness

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"rusd/e2e/step"
)

// proc is a file that the kernel has about the process, "" when there is none.
func (n *Node) proc(name string) string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", n.Pid(), name))
	return string(b)
}

// number stands behind a name at the beginning of a line.
func number(text, name string) (value int64) {
	_, rest, _ := strings.Cut("\n"+text, "\n"+name)
	fmt.Sscan(rest, &value)
	return value
}

// RSS in bytes.
func (n *Node) RSS() int64 { return number(n.proc("status"), "VmRSS:") << 10 }

// AnonymousRSS is the part of RSS that is in no file, which the kernel cannot reclaim.
func (n *Node) AnonymousRSS() int64 { return number(n.proc("status"), "RssAnon:") << 10 }

// PeakRSS is the most that it has been, since ForgetPeak.
func (n *Node) PeakRSS() int64 { return number(n.proc("status"), "VmHWM:") << 10 }

func (n *Node) ForgetPeak() error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", n.Pid()), []byte("5"), 0)
}

// Written is how many bytes the process has sent to the disk.
func (n *Node) Written() float64 { return float64(number(n.proc("io"), "write_bytes:")) }

// NetWritten is Written without the bytes that never reached the disk, because their file was truncated or removed.
func (n *Node) NetWritten() float64 {
	io := n.proc("io")
	return float64(number(io, "write_bytes:") - number(io, "cancelled_write_bytes:"))
}

// WaitForIdleDisk waits until the members have written nothing for a while, since both servers go on after a load.
// rusd pauses for up to two seconds in between.
func WaitForIdleDisk(nodes []*Node) {
	const quiet, limit = 3 * time.Second, 2 * time.Minute
	before := 0.0
	for last, end := time.Now(), time.Now().Add(limit); time.Since(last) < quiet && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
		written := 0.0
		for _, n := range nodes {
			written += n.Written()
		}
		if written != before {
			before, last = written, time.Now()
		}
	}
}

// A SwitchCounter counts the context switches of running members, voluntary or not. The kernel reports them by thread
// and only while the thread lives, so a thread that exits loses those since the last Poll.
type SwitchCounter struct {
	nodes    []*Node
	byThread map[string]int64
	total    int64
}

// NewSwitchCounter starts counting at zero.
func NewSwitchCounter(nodes []*Node) *SwitchCounter {
	c := &SwitchCounter{nodes: nodes, byThread: map[string]int64{}}
	c.Poll()
	c.total = 0
	return c
}

// Poll returns the count so far.
func (c *SwitchCounter) Poll() int64 {
	for _, n := range c.nodes {
		for _, thread := range step.Get(os.ReadDir(fmt.Sprintf("/proc/%d/task", n.Pid()))) {
			status := n.proc("task/" + thread.Name() + "/status")
			if status == "" {
				continue // It has just exited.
			}
			count := number(status, "voluntary_ctxt_switches:") + number(status, "nonvoluntary_ctxt_switches:")
			c.total += count - c.byThread[thread.Name()]
			c.byThread[thread.Name()] = count
		}
	}
	return c.total
}

// OwnCPU is the CPU time of this process, in seconds.
func OwnCPU() float64 {
	var used unix.Rusage
	step.Must(unix.Getrusage(unix.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano()).Seconds()
}

// CPU is how many seconds of it the process has spent, 0 when there is none.
func (n *Node) CPU() float64 {
	// The clock that clock_getcpuclockid names; /proc counts only hundredths.
	var spent unix.Timespec
	unix.ClockGettime(int32(^n.Pid()<<3|2), &spent)
	return time.Duration(spent.Nano()).Seconds()
}

func Median[T int64 | float64](of []T) T {
	if len(of) == 0 {
		return 0
	}
	sorted := slices.Clone(of)
	slices.Sort(sorted)
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
