package delay

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxPendingSyncs is far more than the threads that a cluster has in fsync at one time.
const maxPendingSyncs = 1024

// A slowDisk delays each fsync and fdatasync of the processes that it starts. A seccomp filter suspends the calling
// thread and notifies this process, which lets the call continue after the delay. Unlike LD_PRELOAD this works on static
// Go programs, and unlike ptrace it does not stop other system calls. The delays of concurrent calls overlap.
type slowDisk struct {
	notifications *os.File
	// tasks run on the only thread of this process that has the filter. Its children inherit the filter.
	tasks chan func()
}

// seccompNotif is struct seccomp_notif of linux/seccomp.h.
type seccompNotif struct {
	id uint64
	_  [72]byte
}

// seccompNotifResp is struct seccomp_notif_resp.
type seccompNotifResp struct {
	id    uint64
	_     [12]byte
	flags uint32
}

type pendingSync struct {
	id  uint64
	due time.Time
}

func newSlowDisk(delay time.Duration) (*slowDisk, error) {
	t, err := newTimer()
	if err != nil {
		return nil, err
	}
	d := &slowDisk{tasks: make(chan func())}
	go func() {
		// Never unlocked: no other goroutine may run under the filter.
		runtime.LockOSThread()
		for task := range d.tasks {
			task()
		}
	}()
	if err := d.onFilteredThread(func() (err error) { d.notifications, err = installFilter(); return err }); err != nil {
		t.close()
		close(d.tasks)
		return nil, err
	}
	conn, _ := d.notifications.SyscallConn() // It fails only for a nil file.
	pending := make(chan pendingSync, maxPendingSyncs)
	go receiveSyncs(conn, delay, pending)
	go continueSyncs(conn, t, pending)
	return d, nil
}

func (d *slowDisk) onFilteredThread(task func() error) error {
	result := make(chan error)
	d.tasks <- func() { result <- task() }
	return <-result
}

// start starts a process that dies with this one.
func (d *slowDisk) start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return d.onFilteredThread(cmd.Start)
}

// close must come after the processes have ended: their syncs would fail from then on.
func (d *slowDisk) close() {
	close(d.tasks)
	d.notifications.Close()
}

// installFilter filters the calling thread, and returns the file that receives the notifications.
func installFilter() (*os.File, error) {
	const jumpIfEqual, ret = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // The number of the system call is at offset 0.
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jf: 1},
		{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return nil, os.NewSyscallError("prctl", err)
	}
	// Without WAIT_KILLABLE_RECV, each of the Go runtime's preemption signals would restart etcd's call and its delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return nil, os.NewSyscallError("seccomp", errno)
	}
	// This makes os.NewFile register it with the runtime's poller.
	if err := unix.SetNonblock(int(fd), true); err != nil {
		unix.Close(int(fd))
		return nil, err
	}
	return os.NewFile(fd, "seccomp"), nil
}

// receiveSyncs queues the suspended calls until the file is closed.
func receiveSyncs(conn syscall.RawConn, delay time.Duration, pending chan<- pendingSync) {
	defer close(pending)
	for {
		var call seccompNotif
		var errno syscall.Errno
		err := conn.Read(func(fd uintptr) (done bool) {
			// The ioctl ignores O_NONBLOCK.
			if !isReadable(fd) {
				return false
			}
			_, _, errno = unix.Syscall(unix.SYS_IOCTL, fd, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
			return true
		})
		// The poller can report a transient POLLERR (see isReadable). Control fails only if the file is closed.
		if err != nil && conn.Control(func(uintptr) {}) != nil {
			return
		}
		// The ioctl fails if a signal has interrupted the call, which then starts again.
		if err == nil && errno == 0 {
			pending <- pendingSync{call.id, time.Now().Add(delay)}
		}
	}
}

func isReadable(fd uintptr) bool {
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	for {
		// POLLERR means that a signal interrupted the wait for the filter's lock.
		if _, err := unix.Poll(fds, 0); err != unix.EINTR && fds[0].Revents&unix.POLLERR == 0 {
			return fds[0].Revents&unix.POLLIN != 0
		}
	}
}

// continueSyncs lets each call run when it is due.
func continueSyncs(conn syscall.RawConn, t *timer, pending <-chan pendingSync) {
	defer t.close()
	for call := range pending {
		if err := t.sleepUntil(call.due); err != nil {
			panic(err) // Going on would measure a fast disk under the name of a slow one.
		}
		conn.Control(func(fd uintptr) {
			response := seccompNotifResp{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			// Any other error means that the caller has been killed.
			for errno := unix.EINTR; errno == unix.EINTR; {
				_, _, errno = unix.Syscall(unix.SYS_IOCTL, fd, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
			}
		})
	}
}
