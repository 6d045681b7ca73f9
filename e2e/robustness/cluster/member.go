package cluster

import (
	"context"
	"fmt"
	"log"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/history"
	"rusd/e2e/robustness/testbed"
	"rusd/e2e/step"
)

const (
	clientPort    = 2379
	firstPeerPort = 2380
	// restartDelay is the time after which the supervisor restarts a member that has exited.
	restartDelay = 2 * time.Second
	// logEndLines of a member's log are quoted in a violation.
	logEndLines = 3
)

// Member is a server on its host, with a supervisor as systemd or a kubelet would be.
type Member struct {
	*harness.Node
	// Host is nil until the first start.
	Host     *testbed.Host
	Index    int
	PeerPort int
	// ID is as of the last check of the membership.
	ID uint64
	// Login is root's.
	Login *Login
	// Joins is set if the operator has added it to a running cluster, and SelfJoins if it is to add itself.
	Joins, SelfJoins bool
	// Damaged is set once a fault has changed its files, and NeedsReplacement if the operator must then replace it.
	Damaged, NeedsReplacement bool
	// VerifiedAt is the time up to which it has been seen to hold every acknowledged write.
	VerifiedAt history.Instant
	// MayExit is set while the process has a documented reason to exit by itself.
	MayExit atomic.Bool

	peerListener string
	// started is set from the operator's start until the operator's stop.
	started atomic.Bool
	// mu guards the fields below, and the command of the Node.
	mu sync.Mutex
	// suspensions counts the reasons not to start the process.
	suspensions int
	starts      int
}

func MemberName(index int) string { return fmt.Sprintf("m%d", index+1) }

func (c *Cluster) newMember(index int, name string) *Member {
	m := &Member{Index: index}
	m.Node = &harness.Node{
		Name: name, Cwd: c.Dir, Dir: filepath.Join(c.Dir, name+".disk", "data"), Log: filepath.Join(c.Dir, name+".log"),
		Addr: fmt.Sprintf("%s:%d", m.IP(), clientPort),
	}
	if c.Model.ClientTLS {
		m.TLS = c.Certs.Client
	}
	m.Login = &Login{User: RootUser, Send: func(ctx context.Context, request proto.Message) (proto.Message, error) {
		response, err := harness.Call(ctx, m.Conn(), request)
		// A learner issues no tokens, but accepts those of the voters.
		if _, isLogin := request.(*pb.AuthenticateRequest); isLogin {
			for _, other := range c.Started() {
				if HasCause(err, rpctypes.ErrGPRCNotSupportedForLearner) {
					response, err = harness.Call(ctx, other.Conn(), request)
				}
			}
		}
		return response, err
	}}
	c.SetPeerPort(m, firstPeerPort)
	return m
}

// SetPeerPort changes the peer URL of a member that is not in the cluster.
func (c *Cluster) SetPeerPort(m *Member, port int) {
	m.PeerPort = port
	m.Peer = fmt.Sprintf("%s%s:%d", Scheme(c.Model.PeerTLS), testbed.HostName(m.HostNumber()), port)
	m.peerListener = fmt.Sprintf("%s%s:%d", Scheme(c.Model.PeerTLS), m.IP(), port)
}

// Scheme returns the beginning of a URL.
func Scheme(tls bool) string {
	if tls {
		return "https://"
	}
	return "http://"
}

func (m *Member) HostNumber() int   { return m.Index + 1 }
func (m *Member) IP() string        { return testbed.HostIP(m.HostNumber()) }
func (m *Member) ClientURL() string { return Scheme(m.TLS != nil) + m.Addr }
func (m *Member) LogEnd() string    { return m.LogTail(logEndLines) }

// Starts counts the processes that the member has had.
func (m *Member) Starts() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.starts
}

// Suspend leaves the member down if it exits, until Resume.
func (m *Member) Suspend() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspensions++
}

// Halt ends the process with SIGTERM ("term") or SIGKILL ("kill"), until Resume.
func (m *Member) Halt(how string) {
	log.Printf("stopping %s: %s", m.Name, how)
	if m.Suspend(); how == "kill" {
		m.Kill()
	} else {
		m.Term()
	}
}

// Resume undoes one Halt or Suspend. After the last, it starts the process unless that runs.
func (m *Member) Resume() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspensions--
	m.startIfDown()
}

func (m *Member) isDown() bool { return m.suspensions == 0 && !m.Alive() }

func (m *Member) startIfDown() {
	if m.isDown() {
		log.Printf("starting %s", m.Name)
		m.starts++
		step.Must(m.Start())
	}
}

// supervise notices when a member exits by itself. It runs until the program ends.
func (c *Cluster) supervise(m *Member) {
	const checkInterval = 200 * time.Millisecond
	for lastUp := history.Now(); ; time.Sleep(checkInterval) {
		m.mu.Lock()
		if !m.isDown() {
			lastUp = history.Now()
		} else if c.Timeline.Add(m.Name, "has exited", lastUp); !m.MayExit.Load() && !c.Reference {
			crash := history.Violationf(history.Crash, "%s (%s) exited; its log ends:\n%s", m.Name, filepath.Base(m.Bin), m.LogEnd())
			c.crash.CompareAndSwap(nil, &crash)
		} else if c.Supervised.Load() && history.Now() > lastUp+restartDelay {
			m.startIfDown()
			lastUp = history.Now()
		}
		m.mu.Unlock()
	}
}
