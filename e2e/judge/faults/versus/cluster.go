package versus

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// diskBytes has room for two preallocated WAL files and for the space that rusd keeps free.
	diskBytes = 384 << 20
	// patience is the longest wait for a condition that must eventually hold.
	patience = 40 * time.Second

	// oldKey has had oldValue for one revision, for the faults that flip a bit.
	oldKey       = keyPrefix + "old"
	oldValueMark = "overwritten long ago"
)

// oldValue is larger than a page of the database, as are the values before and after it. So no live key shares its pages.
var oldValue = oldValueMark + strings.Repeat(".", 6000)

// cluster is the members of one server, their network, and what the clients have seen of them.
type cluster struct {
	schedule
	server, etcdutl string
	// dir holds the logs and the mount points.
	dir         string
	members     []*member
	router      *router
	nameServers *nameServers
	certs       *harness.Certs
	// admin is root's client with all endpoints.
	admin            *clientv3.Client
	history          *recorder
	oldValueRevision int64

	faultsBegan time.Time
	// faultsEnded is closed when all faults are to be taken away.
	faultsEnded chan struct{}
}

func (c *cluster) member(number int) *member { return c.members[number-1] }

// start returns when all members serve, the users and the old value exist, and the last member leads.
func (c *cluster) start() {
	size := c.schedule.members
	c.router = newRouter()
	c.nameServers = startNameServers(c.dir, size)
	var names, initialCluster []string
	for number := 1; number <= size; number++ {
		names = append(names, hostName(number), hostIP(number))
		initialCluster = append(initialCluster, fmt.Sprintf("m%d=%s", number, peerURL(number)))
	}
	c.certs = harness.MakeCerts(c.dir, names...)
	for number := 1; number <= size; number++ {
		c.members = append(c.members, c.newMember(number, strings.Join(initialCluster, ",")))
	}
	for _, m := range c.members {
		go m.supervise()
	}
	for _, m := range c.members {
		step.Must(harness.Poll(patience, func() error { return m.WaitReady(time.Second) }))
		m.id = step.Get(m.Status()).Header.MemberId
		m.Close()
	}
	c.admin = c.connect(rootUser, c.members...)
	for _, m := range c.members {
		m.admin = c.connect(rootUser, m)
	}
	c.populate()
	step.Must(harness.Poll(patience, func() error { return c.moveLeader(c.member(size)) }))
}

func (c *cluster) newMember(number int, initialCluster string) *member {
	name := fmt.Sprintf("m%d", number)
	m := &member{host: newHost(), number: number, disk: filepath.Join(c.dir, name)}
	c.router.connect(number, m.host)
	step.Get(harness.MountTmpfs(m.disk, diskBytes))
	m.Node = &harness.Node{
		Name: name, Bin: c.server, Dir: filepath.Join(m.disk, "data"), Log: filepath.Join(c.dir, name+".log"),
		Addr: fmt.Sprintf("%s:%d", m.ip(), clientPort), Spawn: m.spawn,
	}
	m.Args = []string{
		"--name=" + name, "--data-dir=" + m.Dir, "--initial-cluster=" + initialCluster,
		"--listen-client-urls=" + m.clientURL(), "--advertise-client-urls=" + m.clientURL(),
		fmt.Sprintf("--listen-peer-urls=https://%s:%d", m.ip(), peerPort), "--initial-advertise-peer-urls=" + peerURL(number),
		"--peer-cert-file=" + c.certs.Cert, "--peer-key-file=" + c.certs.Key,
		"--peer-trusted-ca-file=" + c.certs.CA, "--peer-client-cert-auth",
		fmt.Sprintf("--election-timeout=%d", c.electionTimeout.Milliseconds()),
		// With these, a member that misses the time of the faults needs a snapshot.
		"--snapshot-count=100", "--experimental-snapshot-catchup-entries=50",
		// clientv3 logs in for each new stream.
		"--bcrypt-cost=4",
		// The check would delay the replacement of a member until its peers have been connected for five seconds.
		"--strict-reconfig-check=false",
	}
	return m
}

// populate creates the users and the old value, and enables authentication if the schedule has it.
func (c *cluster) populate() {
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	for _, user := range []string{rootUser, appUser} {
		step.Get(c.admin.RoleAdd(ctx, user))
		step.Get(c.admin.UserAdd(ctx, user, password))
		step.Get(c.admin.UserGrantRole(ctx, user, user))
	}
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	step.Get(c.admin.RoleGrantPermission(ctx, appUser, keyPrefix, clientv3.GetPrefixRangeEnd(keyPrefix), readWrite))
	padding := strings.Repeat(".", len(oldValue))
	for _, value := range []string{padding, padding, padding, oldValue, padding, padding, padding, "current"} {
		if response := step.Get(c.admin.Put(ctx, oldKey, value)); value == oldValue {
			c.oldValueRevision = response.Header.Revision
		}
	}
	if c.auth {
		step.Get(c.admin.AuthEnable(ctx))
		// A member that has not applied this yet would give a new client no token.
		for _, m := range c.members {
			step.Get(m.admin.Get(ctx, oldKey))
		}
	}
}

// moveLeader asks the leader to transfer its leadership, unless the target already has it.
func (c *cluster) moveLeader(target *member) error {
	status, err := target.status()
	if err != nil || status.Leader == target.id {
		return err
	}
	for _, m := range c.members {
		if m.id == status.Leader {
			ctx, cancel := harness.Ctx(c.callTimeout())
			defer cancel()
			_, err := m.maintenance().MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: target.id})
			return err
		}
	}
	return errors.New("there is no leader")
}

// replace removes a member and adds it again with an empty directory, through one of the others.
func (c *cluster) replace(m *member) error {
	m.stop(syscall.SIGKILL)
	peer := c.member(m.number%len(c.members) + 1).admin
	// A call that timed out may have succeeded, so the error that says so counts as success.
	change := func(alreadyDone error, call func(context.Context) error) error {
		return harness.Eventually(patience, func() error {
			ctx, cancel := harness.Ctx(c.callTimeout())
			defer cancel()
			if err := call(ctx); !errors.Is(err, alreadyDone) {
				return err
			}
			return nil
		})
	}
	if err := change(rpctypes.ErrMemberNotFound, func(ctx context.Context) error {
		_, err := peer.MemberRemove(ctx, m.id)
		return err
	}); err != nil {
		return fmt.Errorf("remove %s: %w", m.Name, err)
	}
	if err := change(rpctypes.ErrPeerURLExist, func(ctx context.Context) error {
		_, err := peer.MemberAdd(ctx, []string{peerURL(m.number)})
		return err
	}); err != nil {
		return fmt.Errorf("add %s: %w", m.Name, err)
	}
	// A new member takes its ID from the first peer that answers, as in etcd, so none may list the old ID still.
	for _, other := range c.members {
		if other != m {
			c.attempt("wait for "+other.Name+" to apply the change", c.callTimeout(), func() error {
				ctx, cancel := harness.Ctx(c.callTimeout())
				defer cancel()
				_, err := other.admin.Get(ctx, oldKey, clientv3.WithCountOnly())
				return err
			})
		}
	}
	step.Must(os.RemoveAll(m.Dir))
	m.Args = append(m.Args, "--initial-cluster-state=existing")
	m.resumeAll()
	return nil
}

func (c *cluster) awaitFaultsEnd() { <-c.faultsEnded }

// sleep returns early, with false, when the faults end.
func (c *cluster) sleep(duration time.Duration) bool { return sleepUnless(c.faultsEnded, duration) }

func sleepUnless(done <-chan struct{}, duration time.Duration) (slept bool) {
	select {
	case <-done:
		return false
	case <-time.After(duration):
		return true
	}
}

// attempt retries a step of a fault that another fault may prevent. The outcome notes it if the step is given up.
func (c *cluster) attempt(what string, timeout time.Duration, try func() error) {
	const retryInterval = 100 * time.Millisecond
	for deadline := time.Now().Add(timeout); ; {
		err := try()
		if err == nil {
			log.Printf("did %s", what)
			return
		}
		if time.Now().After(deadline) || !c.sleep(retryInterval) {
			c.history.note("could not %s: %v", what, err)
			return
		}
	}
}
