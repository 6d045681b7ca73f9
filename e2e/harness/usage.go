package harness

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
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

// PeakRSS is the most that it has been, since ForgetPeak.
func (n *Node) PeakRSS() int64 { return number(n.proc("status"), "VmHWM:") << 10 }

func (n *Node) ForgetPeak() error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", n.Pid()), []byte("5"), 0)
}

// Written is how many bytes the process has sent to the disk.
func (n *Node) Written() float64 { return float64(number(n.proc("io"), "write_bytes:")) }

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
