package testbed

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"rusd/e2e/step"
)

// newHost starts a host whose network namespace is empty.
func newHost() *Host {
	h := &Host{Fsyncs: newFsyncGate(), work: make(chan func())}
	go func() {
		// The runtime runs no other goroutine on a locked thread, and clones no thread from it.
		runtime.LockOSThread()
		for f := range h.work {
			f()
		}
	}()
	step.Must(h.onThread(func() error {
		h.threadID = unix.Gettid()
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create a network namespace: %w", err)
		}
		return interceptFsyncs(h.Fsyncs)
	}))
	return h
}

// Spawn starts a process on the host. The kernel kills it when this program ends.
func (h *Host) Spawn(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return h.onThread(cmd.Start)
}

// seccompNotification is the kernel's struct seccomp_notif.
type seccompNotification struct {
	id uint64
	_  [72]byte // the caller, its system call and the arguments
}

// seccompResponse is the kernel's struct seccomp_notif_resp.
type seccompResponse struct {
	id    uint64
	_     int64
	errno int32
	flags uint32
}

// interceptFsyncs sends each fsync and fdatasync of the calling thread and its future children through a gate. It uses
// seccomp's user notification, since etcd makes its system calls without a C library that could be replaced.
func interceptFsyncs(gate *FsyncGate) error {
	const loadCallNumber, jumpIfEqual = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: loadCallNumber},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// Without the second flag, any signal would interrupt a call that is held up.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("install a seccomp filter, which needs Linux 5.19: %w", errno)
	}
	go serveFsyncs(listener, gate)
	return nil
}

func serveFsyncs(listener uintptr, gate *FsyncGate) {
	for {
		var call seccompNotification
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
		if errno == unix.EINTR || errno == unix.ENOENT { // ENOENT: a signal has withdrawn the call.
			continue
		} else if errno != 0 {
			panic(fmt.Sprintf("receive an fsync: %v", errno))
		}
		go func() {
			response := seccompResponse{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			if !gate.pass() {
				response = seccompResponse{id: call.id, errno: -int32(unix.EIO)}
			}
			// Any other error means that the caller has been killed.
			for errno := unix.EINTR; errno == unix.EINTR; {
				_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
			}
		}()
	}
}

// openTunnel creates a TUN device. Each read returns one IP packet that was routed to it, and each write injects one.
func openTunnel(name string) *os.File {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	step.Mustf(err, "open /dev/net/tun")
	request := step.Get(unix.NewIfreq(name))
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	step.Mustf(unix.IoctlIfreq(fd, unix.TUNSETIFF, request), "create the device %s", name)
	return os.NewFile(uintptr(fd), name)
}

func allocate(file *os.File, offset, length int64) error {
	return unix.Fallocate(int(file.Fd()), 0, offset, length)
}

func bindMount(source, target string) error { return unix.Mount(source, target, "", unix.MS_BIND, "") }
