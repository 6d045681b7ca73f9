package randomops

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
)

const (
	// memberDiskBytes is the size of each member's tmpfs. It holds two WAL segments of 64 MB and the database.
	memberDiskBytes = 256 << 20
	// scratchBytes is the size of the tmpfs for copies and snapshots.
	scratchBytes = 1 << 30

	// The load is light, about 35 writes a second, so that many seeds can run at once.
	writers       = 3
	writerPause   = 80 * time.Millisecond
	maxValueBytes = 100
)

// programs holds the paths of the binaries.
type programs struct {
	rusd, etcdutl string
	etcd          map[version]string
}

// member is the process and the disk of one member.
type member struct {
	node *harness.Node
	disk string // the mount point of its tmpfs
	id   uint64 // as of the last membership check
	// joins is set if the member was added to a running cluster.
	joins bool
	// selfJoins is set if rusd runs with --self-join.
	selfJoins bool
	// started is set from a start until the test stops the process.
	started bool
	// mayExit is set while the process has a documented reason to exit by itself.
	mayExit bool
	// verifiedAt covers the writes that the member has been seen to hold.
	verifiedAt workload.Mark
}

func (m *member) fillerPath() string { return filepath.Join(m.disk, "filler") }

// cluster is the real counterpart of a model. It needs network and mount namespaces of its own, since its addresses are
// fixed and its file systems are never unmounted.
type cluster struct {
	programs programs
	dir      string // logs and mount points
	// patience bounds the wait for each condition that must eventually hold.
	patience time.Duration
	model    model
	members  [maxMembers]member
	history  workload.History
	counts   counts
	// targets are the members that the writers use: all that are running, healthy or not.
	targets     atomic.Pointer[[]*harness.Node]
	stopWriters func()
	// withoutSelfJoin starts wiped members as etcd would, which must violate a check.
	withoutSelfJoin bool
}

func newCluster(programs programs, dir string, patience time.Duration) *cluster {
	c := &cluster{programs: programs, dir: dir, patience: patience}
	for i := range c.members {
		name, host := memberName(i), fmt.Sprintf("127.0.0.%d", i+1)
		disk := filepath.Join(dir, name+".disk")
		step.Get(harness.MountTmpfs(disk, memberDiskBytes))
		c.members[i] = member{disk: disk, node: &harness.Node{
			Name: name, Cwd: dir, Dir: filepath.Join(disk, "data"), Log: filepath.Join(dir, name+".log"),
			Addr: host + ":2379", Peer: "http://" + host + ":2380",
		}}
	}
	step.Get(harness.MountTmpfs(c.scratchPath(""), scratchBytes))
	c.updateTargets()
	c.startWriters()
	return c
}

func (c *cluster) scratchPath(name string) string { return filepath.Join(c.dir, "scratch", name) }

func (c *cluster) clearScratch() {
	for _, entry := range step.Get(os.ReadDir(c.scratchPath(""))) {
		step.Must(os.RemoveAll(c.scratchPath(entry.Name())))
	}
}

func (c *cluster) startWriters() {
	c.stopWriters = c.history.Start(workload.Config{
		Writers: writers, MeanPause: writerPause, MaxValueBytes: maxValueBytes, Seed: int64(c.history.Now()),
		Targets: func() []*harness.Node { return *c.targets.Load() },
	})
}

func (c *cluster) updateTargets() {
	var targets []*harness.Node
	for i := range c.members {
		if c.members[i].started {
			targets = append(targets, c.members[i].node)
		}
	}
	c.targets.Store(&targets)
}

func (c *cluster) nodesOf(indexes []int) []*harness.Node {
	nodes := make([]*harness.Node, len(indexes))
	for i, index := range indexes {
		nodes[i] = c.members[index].node
	}
	return nodes
}

// anyReader returns a voter that must be serving.
func (c *cluster) anyReader() *harness.Node { return c.members[c.model.readers()[0]].node }

func (c *cluster) initialCluster() string {
	return harness.InitialCluster(c.nodesOf(c.model.indexes(isMember)))
}

// command returns the binary and the flags with which a server runs as a member, except for its directory and listeners.
func (c *cluster) command(index int, server string) (binary string, args []string) {
	config, node := &c.model.members[index], c.members[index].node
	state := "new"
	if c.members[index].joins {
		state = "existing"
	}
	args = []string{
		"--name=" + node.Name, "--advertise-client-urls=http://" + node.Addr, "--initial-advertise-peer-urls=" + node.Peer,
		"--initial-cluster=" + c.initialCluster(), "--initial-cluster-state=" + state,
		"--heartbeat-interval=50", "--election-timeout=500",
		// The model keeps the quorum. The server's check would delay every change by five seconds after a restart.
		"--strict-reconfig-check=false",
		"--snapshot-count=" + strconv.Itoa(config.snapshotCount),
		"--quota-backend-bytes=" + strconv.FormatInt(int64(config.quotaGiB)<<30, 10),
	}
	renamedFlag := "--"
	if config.version < maxLearnersVersion {
		renamedFlag = "--experimental-"
	} else if server == etcd {
		// etcd judges the changes that it replays by the current limit, and 3.6 panics if one exceeds it.
		args = append(args, "--max-learners="+strconv.Itoa(max(config.maxLearners, c.model.mostLearners)))
	} else {
		args = append(args, "--max-learners="+strconv.Itoa(config.maxLearners))
	}
	args = append(args, renamedFlag+"snapshot-catchup-entries="+strconv.Itoa(config.catchUpEntries), renamedFlag+"downgrade-check-time=500ms")
	if server == etcd {
		return c.programs.etcd[config.version], args
	}
	return c.programs.rusd, append(args, "--etcd-version="+config.version.String())
}

// startProcess starts a member as the model describes it, and does not wait for it.
func (c *cluster) startProcess(index int, mayExit bool) {
	member := &c.members[index]
	node := member.node
	binary, args := c.command(index, c.model.members[index].server)
	node.Bin = binary
	node.Args = slices.Concat(args, []string{"--data-dir=" + node.Dir, "--listen-client-urls=http://" + node.Addr, "--listen-peer-urls=" + node.Peer})
	if member.selfJoins && binary == c.programs.rusd {
		node.Args = append(node.Args, "--self-join=create")
	}
	step.Must(node.Start())
	member.started, member.mayExit = true, mayExit
	c.updateTargets()
}

// start starts a member and waits until it has opened its directory. Serving clients also takes a quorum.
func (c *cluster) start(index int) {
	c.startProcess(index, c.model.members[index].diskFull)
	c.awaitPeerPort(index)
}

func (c *cluster) startAll() {
	for _, i := range c.model.indexes(isMember) {
		c.startProcess(i, false)
	}
	for _, i := range c.model.indexes(isMember) {
		c.awaitPeerPort(i)
	}
}

func (c *cluster) awaitPeerPort(index int) {
	node := c.members[index].node
	c.await(checkAvailability, func() error {
		if _, err := peerMembers(peerClient, node.Peer); err != nil && node.Alive() {
			return fmt.Errorf("%s does not finish starting: %w", node.Name, err)
		}
		return nil
	})
}

// stop ends a member's process with SIGTERM ("term") or SIGKILL ("kill").
func (c *cluster) stop(index int, how string) {
	c.members[index].started = false
	c.updateTargets()
	terminate(c.members[index].node, how)
}

func terminate(node *harness.Node, how string) {
	if how == "kill" {
		node.Kill()
	} else {
		node.Term()
	}
}

// stopAll stops all processes at once.
func (c *cluster) stopAll(how string) {
	for i := range c.members {
		c.members[i].started = false
	}
	c.updateTargets()
	harness.Parallel(maxMembers, maxMembers, func(i int) { terminate(c.members[i].node, how) })
}

// keepData kills the members and copies their directories next to the logs, which outlive the namespace.
func (c *cluster) keepData() {
	c.stopAll("kill")
	for i := range c.members {
		if node := c.members[i].node; node.Pid() != 0 {
			harness.RunTool("cp", "-a", "--sparse=always", node.Dir, filepath.Join(c.dir, node.Name+".data"))
		}
	}
}
