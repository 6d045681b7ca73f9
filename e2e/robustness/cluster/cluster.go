// Package cluster runs members of rusd and etcd on a testbed, and predicts their state with a model.
package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/history"
	"rusd/e2e/robustness/testbed"
	"rusd/e2e/step"
)

// Programs are the binaries and their further flags.
type Programs struct {
	Rusd, Etcdutl string
	// Etcd35, if set, is the etcd for version 3.5, and rusd then emulates its default release. Otherwise each minor
	// version is its newest release.
	Etcd35 string
	// Flags are by server.
	Flags map[string][]string
}

// Etcd returns the etcd of a version. It builds it next to this program if it is missing.
func (p Programs) Etcd(version Version) string {
	if version == OldestVersion && p.Etcd35 != "" {
		return p.Etcd35
	}
	return harness.BuildEtcd(filepath.Dir(step.Get(os.Executable())), version.String())
}

// Cluster is the real counterpart of a Model. Only the goroutine that plays the scenario changes its fields.
type Cluster struct {
	Programs Programs
	// Reference runs etcd wherever the model has rusd.
	Reference bool
	// Dir holds the logs and the mount points.
	Dir string
	// Token is the value of --initial-cluster-token, from which the member IDs follow.
	Token string
	// Patience bounds the wait for each condition that must eventually hold.
	Patience time.Duration

	Model       Model
	Members     [MaxMembers]*Member
	Router      *testbed.Router
	NameServers *testbed.NameServers
	Certs       *harness.Certs
	// History is that of the current round.
	History  *history.Recorder
	Timeline history.Timeline
	// Supervised is set while members that exit are restarted.
	Supervised atomic.Bool

	// crash is the first exit that had no documented reason.
	crash            atomic.Pointer[history.Violation]
	isolatedHost     *testbed.Host
	oldValueRevision int64
}

// Create sets up the testbed, and returns when the members of the model serve.
func (c *Cluster) Create() {
	c.Router, c.NameServers = testbed.NewRouter(), testbed.StartNameServers(c.Dir)
	names := []string{"127.0.0.1"}
	for number := 1; number <= testbed.MaxHosts; number++ {
		names = append(names, testbed.HostName(number), testbed.HostIP(number), testbed.RouterIP(number))
	}
	c.Certs = harness.MakeCerts(c.Dir, names...)
	step.Must(os.WriteFile(c.passwordFile(), []byte(Password), 0o600))
	// The clients have a copy, since a fault replaces the peers' file.
	step.Must(os.Link(c.Certs.CA, c.ClientCA()))
	for i := range c.Members {
		c.Members[i] = c.newMember(i, MemberName(i))
	}
	c.StartAll()
	c.populate()
	go c.recordLeaders()
}

// ClientCA is the file with which clients verify the members.
func (c *Cluster) ClientCA() string     { return filepath.Join(c.Dir, "client-ca.crt") }
func (c *Cluster) passwordFile() string { return filepath.Join(c.Dir, "password") }

// MembersOf returns the members with these indexes.
func (c *Cluster) MembersOf(indexes []int) (members []*Member) {
	for _, i := range indexes {
		members = append(members, c.Members[i])
	}
	return members
}

// Started returns the members that the operator has started, healthy or not. Any goroutine may call it.
func (c *Cluster) Started() []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members[:]), func(m *Member) bool { return m == nil || !m.started.Load() })
}

// AnyReader returns a voter that must be serving.
func (c *Cluster) AnyReader() *Member { return c.Members[c.Model.Readers()[0]] }

// PeerOf returns another voter that must be serving.
func (c *Cluster) PeerOf(index int) *Member {
	return c.Members[slices.DeleteFunc(c.Model.Readers(), func(i int) bool { return i == index })[0]]
}

// Server returns the program that a member runs: Rusd or Etcd.
func (c *Cluster) Server(index int) string {
	if c.Reference {
		return Etcd
	}
	return c.Model.Members[index].Server
}

// InitialCluster is the value of --initial-cluster.
func (c *Cluster) InitialCluster() string {
	var entries []string
	for _, m := range c.MembersOf(c.Model.Indexes(IsMember)) {
		entries = append(entries, m.Name+"="+m.Peer)
	}
	return strings.Join(entries, ",")
}

// configure gives a process the command with which a server runs as the member of this index.
func (c *Cluster) configure(process *Member, index int, server string) {
	config, m := &c.Model.Members[index], c.Members[index]
	state, renamed := "new", "--"
	if m.Joins {
		state = "existing"
	}
	args := []string{
		"--name=" + m.Name, "--advertise-client-urls=" + m.ClientURL(), "--initial-advertise-peer-urls=" + m.Peer,
		"--data-dir=" + process.Dir, "--listen-client-urls=" + process.ClientURL(), "--listen-peer-urls=" + process.peerListener,
		"--initial-cluster=" + c.InitialCluster(), "--initial-cluster-state=" + state, "--initial-cluster-token=" + c.Token,
		fmt.Sprint("--election-timeout=", c.Model.ElectionTimeout.Milliseconds()),
		fmt.Sprint("--heartbeat-interval=", min(100, c.Model.ElectionTimeout.Milliseconds()/10)),
		fmt.Sprint("--strict-reconfig-check=", c.Model.StrictReconfig),
		fmt.Sprint("--snapshot-count=", config.SnapshotCount), fmt.Sprint("--quota-backend-bytes=", int64(config.QuotaGiB)<<30),
		// clientv3 logs in for each new stream.
		"--bcrypt-cost=4",
	}
	if config.Version < MaxLearnersVersion {
		renamed = "--experimental-"
	} else if server == Etcd {
		// etcd checks the changes that it replays against the current limit, and 3.6 panics if one exceeds it.
		args = append(args, fmt.Sprint("--max-learners=", max(config.MaxLearners, c.Model.MostLearners)))
	} else {
		args = append(args, fmt.Sprint("--max-learners=", config.MaxLearners))
	}
	args = append(args, fmt.Sprint(renamed+"snapshot-catchup-entries=", config.CatchUpEntries), renamed+"downgrade-check-time=500ms")
	if c.Model.PeerTLS {
		args = append(args, "--peer-cert-file="+c.Certs.Cert, "--peer-key-file="+c.Certs.Key,
			"--peer-trusted-ca-file="+c.Certs.CA, "--peer-client-cert-auth")
	}
	if c.Model.ClientTLS {
		args = append(args, "--cert-file="+c.Certs.Cert, "--key-file="+c.Certs.Key)
	}
	if process.Bin = c.Programs.Rusd; server == Etcd {
		process.Bin = c.Programs.Etcd(config.Version)
	} else if config.Version != OldestVersion || c.Programs.Etcd35 == "" {
		args = append(args, "--etcd-version="+config.Version.String())
	}
	if server == Rusd && process == m && (m.SelfJoins || c.Model.SelfJoin && !m.Joins) {
		if args = append(args, "--self-join=create", "--self-join-trusted-ca-file="+c.ClientCA()); c.Model.Auth {
			args = append(args, "--self-join-password-file="+c.passwordFile())
		}
	}
	if server == Rusd && c.Model.CloseWhenGone {
		args = append(args, "--close-when-gone")
	}
	if server == Rusd && c.Model.PrefixQuota {
		args = append(args, "--prefix-quota-auto")
	}
	process.Args = append(args, c.Programs.Flags[server]...)
}

// StartProcess starts a member as the model describes it, and does not wait for it.
func (c *Cluster) StartProcess(index int, mayExit bool) {
	m := c.Members[index]
	m.mu.Lock()
	if m.Host == nil {
		m.Host = c.Router.AddHost(m.HostNumber(), filepath.Dir(m.Dir), c.Model.DiskBytes)
		m.Spawn = m.Host.Spawn
		go c.supervise(m)
	}
	c.configure(m, index, c.Server(index))
	m.MayExit.Store(mayExit)
	m.suspensions = 1
	m.started.Store(true)
	m.mu.Unlock()
	m.Resume()
}

// Start starts a member and waits until it has opened its directory. Serving clients also takes a quorum.
func (c *Cluster) Start(index int) {
	c.StartProcess(index, c.Model.Members[index].DiskFull)
	c.awaitPeerPort(c.Members[index])
}

// StartAll is Start for all members at once.
func (c *Cluster) StartAll() {
	for _, i := range c.Model.Indexes(IsMember) {
		c.StartProcess(i, false)
	}
	for _, m := range c.Started() {
		c.awaitPeerPort(m)
	}
}

func (c *Cluster) awaitPeerPort(m *Member) {
	c.Await(history.Unavailable, func() error {
		if _, err := c.MemberList(m); err != nil && m.Alive() {
			return fmt.Errorf("%s does not finish starting: %w", m.Name, err)
		}
		return nil
	})
}

// Stop ends a member's process with SIGTERM ("term") or SIGKILL ("kill"), until the next Start.
func (c *Cluster) Stop(index int, how string) {
	c.Members[index].started.Store(false)
	c.Members[index].Halt(how)
}

// StopAll stops all members at once.
func (c *Cluster) StopAll(how string) {
	members := c.Started()
	harness.Parallel(len(members), len(members), func(i int) { c.Stop(members[i].Index, how) })
}

// StartIsolated starts a server on dir with the flags of a member, on a host that cannot reach the cluster.
func (c *Cluster) StartIsolated(index int, server, dir string, flags ...string) *Member {
	m := c.newMember(MaxMembers, "copy-"+server)
	if c.isolatedHost == nil {
		c.isolatedHost = c.Router.AddHost(m.HostNumber(), filepath.Dir(m.Dir), c.Model.DiskBytes)
		c.Router.Filter("ip saddr " + m.IP() + " meta l4proto tcp reject with tcp reset")
	}
	m.Dir, m.Spawn = dir, c.isolatedHost.Spawn
	c.configure(m, index, server)
	m.Args = append(m.Args, flags...)
	step.Must(m.Start())
	return m
}

// KeepData kills the members and copies their directories next to the logs, which outlive the namespace.
func (c *Cluster) KeepData() {
	c.StopAll("kill")
	for _, m := range c.Members {
		if m != nil && m.Host != nil {
			harness.RunTool("cp", "-a", "--sparse=always", m.Dir, filepath.Join(c.Dir, m.Name+".data"))
		}
	}
}
