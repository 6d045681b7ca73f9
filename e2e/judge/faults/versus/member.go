package versus

import (
	"fmt"
	"log"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/e2e/harness"
)

const (
	clientPort = 2379
	peerPort   = 2380
	// restartDelay is the time after which the supervisor restarts a member that has exited.
	restartDelay = 2 * time.Second
	// stopTimeout is the time that the supervisor gives a member between SIGTERM and SIGKILL.
	stopTimeout = 5 * time.Second
	// statusTimeout is the deadline of the calls that poll a member's state.
	statusTimeout = time.Second
)

// member is a server on its host, with a supervisor that restarts it as systemd or a kubelet would.
type member struct {
	*harness.Node
	*host
	number int
	id     uint64
	// disk is the mount point of the file system that holds the data directory.
	disk string
	// admin is root's client for this member alone.
	admin *clientv3.Client
	// needsReplacement is set by a fault after which the operator has to remove the member and add it again.
	needsReplacement bool

	mu sync.Mutex
	// suspensions counts the faults that keep the supervisor from starting the member.
	suspensions int
	starts      []time.Time
}

func (m *member) ip() string        { return hostIP(m.number) }
func (m *member) clientURL() string { return fmt.Sprintf("http://%s:%d", m.ip(), clientPort) }
func peerURL(number int) string     { return fmt.Sprintf("https://%s:%d", hostName(number), peerPort) }

// startIfDue starts the member, unless it runs or its restarts are suspended.
func (m *member) startIfDue() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.suspensions > 0 || m.Alive() {
		return
	}
	log.Printf("starting %s", m.Name)
	m.starts = append(m.starts, time.Now())
	if err := m.Start(); err != nil {
		log.Print(err)
	}
}

// supervise runs until the program ends.
func (m *member) supervise() {
	const checkInterval = 100 * time.Millisecond
	for m.startIfDue(); ; time.Sleep(checkInterval) {
		if !m.Alive() {
			time.Sleep(restartDelay)
			m.startIfDue()
		}
	}
}

// suspendRestarts leaves the member down if it exits, until resume.
func (m *member) suspendRestarts() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspensions++
}

// stop ends the member and leaves it down, until resume.
func (m *member) stop(signal syscall.Signal) {
	log.Printf("stopping %s: %v", m.Name, signal)
	m.suspendRestarts()
	m.Signal(signal)
	m.WaitExit(stopTimeout)
	m.Kill()
}

// resume undoes one stop or suspendRestarts.
func (m *member) resume() {
	m.mu.Lock()
	m.suspensions--
	m.mu.Unlock()
	m.startIfDue()
}

// resumeAll undoes every stop and suspendRestarts.
func (m *member) resumeAll() {
	m.mu.Lock()
	m.suspensions = 0
	m.mu.Unlock()
	m.startIfDue()
}

func (m *member) startsAfter(t time.Time) (count int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, start := range m.starts {
		if start.After(t) {
			count++
		}
	}
	return count
}

func (m *member) maintenance() pb.MaintenanceClient {
	return pb.NewMaintenanceClient(m.admin.ActiveConnection())
}

func (m *member) status() (*pb.StatusResponse, error) {
	ctx, cancel := harness.Ctx(statusTimeout)
	defer cancel()
	m.admin.ActiveConnection().ResetConnectBackoff()
	return m.maintenance().Status(ctx, &pb.StatusRequest{})
}
