package harness

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"
)

// Node is one server process.
type Node struct {
	Name string
	Bin  string
	Args []string
	Dir  string // data directory
	Cwd  string
	Log  string
	Addr string // client host:port
	Peer string // peer URL
	Adv  string // peer URL for the others, if that is another
	TLS  *tls.Config
	Env  []string // added to the environment
	// Spawn, when set, starts the process. It must make sure that the process dies with the judge.
	Spawn func(*exec.Cmd) error

	mu   sync.Mutex
	cmd  *exec.Cmd
	done chan struct{}
	err  error
	conn *grpc.ClientConn
	kept []*grpc.ClientConn
}

// Start runs the process; it does not wait for it to serve.
func (n *Node) Start() error {
	f, err := os.OpenFile(n.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	cmd := exec.Command(n.Bin, n.Args...)
	cmd.Stdout, cmd.Stderr = f, f
	cmd.Dir = n.Cwd
	cmd.Env = append(cleanEnv(), n.Env...)
	spawn := n.Spawn
	if spawn == nil {
		spawn = startChild
	}
	if err := spawn(cmd); err != nil {
		return fmt.Errorf("start %s: %w", n.Bin, err)
	}
	done := make(chan struct{})
	n.mu.Lock()
	n.cmd, n.done, n.err = cmd, done, nil
	n.mu.Unlock()
	mu.Lock()
	running[n], logs[n.Log] = true, true
	mu.Unlock()
	go func() {
		err := cmd.Wait()
		n.mu.Lock()
		n.err = err
		n.mu.Unlock()
		close(done)
	}()
	return nil
}

func cleanEnv() []string {
	var out []string
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, "ETCD") {
			out = append(out, e)
		}
	}
	return out
}

// Pid of the running (or last) process.
func (n *Node) Pid() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return 0
	}
	return n.cmd.Process.Pid
}

// Alive tells whether the process runs.
func (n *Node) Alive() bool {
	n.mu.Lock()
	d := n.done
	n.mu.Unlock()
	if d == nil {
		return false
	}
	select {
	case <-d:
		return false
	default:
		return true
	}
}

// WaitExit waits for the process to end by itself; code is -1 for a signal.
func (n *Node) WaitExit(d time.Duration) (code int, exited bool) {
	n.mu.Lock()
	done := n.done
	n.mu.Unlock()
	select {
	case <-done:
		mu.Lock()
		delete(running, n)
		mu.Unlock()
		return n.cmd.ProcessState.ExitCode(), true
	case <-time.After(d):
		return 0, false
	}
}

// Signal sends a signal to a process that runs, and waits for nothing.
func (n *Node) Signal(s syscall.Signal) {
	if n.Alive() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.cmd.Process.Signal(s)
	}
}

// Kill sends SIGKILL and waits for the process to be gone.
func (n *Node) Kill() { n.signal(syscall.SIGKILL) }

// Term sends SIGTERM and waits up to 10 s, then SIGKILL.
func (n *Node) Term() { n.signal(syscall.SIGTERM) }

func (n *Node) signal(s syscall.Signal) {
	n.mu.Lock()
	cmd, done := n.cmd, n.done
	n.mu.Unlock()
	if cmd == nil {
		return
	}
	select {
	case <-done:
	default:
		cmd.Process.Signal(s)
		select {
		case <-done:
		case <-time.After(10 * time.Second):
			cmd.Process.Kill()
			<-done
		}
	}
	mu.Lock()
	delete(running, n)
	mu.Unlock()
}

// LogText is all of its log, or "" when there is none.
func (n *Node) LogText() string {
	b, _ := os.ReadFile(n.Log)
	return string(b)
}

// LogTail returns the last lines of the log.
func (n *Node) LogTail(lines int) string {
	b, err := os.ReadFile(n.Log)
	if err != nil {
		return err.Error()
	}
	s := strings.Split(strings.TrimSpace(string(b)), "\n")
	for i := range s {
		if strings.HasPrefix(s[i], "panic: ") {
			s = s[i:] // the beginning of a panic says more than its end
			if len(s) > lines {
				s = s[:lines]
			}
			break
		}
	}
	if len(s) > lines {
		s = s[len(s)-lines:]
	}
	for i := range s {
		if len(s[i]) > 500 {
			s[i] = s[i][:500] + "…"
		}
	}
	return strings.Join(s, "\n")
}

// End kills the node and closes its connection.
func (n *Node) End() {
	n.Kill()
	n.Close()
}
