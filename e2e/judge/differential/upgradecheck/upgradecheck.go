// Package upgradecheck compares what `rusd check --to` says of a directory with what etcd then does on it.
package upgradecheck

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "check",
	Help:     "`rusd check --to` says whether other etcds go on with the data of 3.5; they do, up to 3.7 and back",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

const (
	snapshotCount = 100
	readyLimit    = 20 * time.Second
	// versionLimit is how long members may take to raise their cluster's version, or to lower it.
	versionLimit = 30 * time.Second
	// downgradeLimit is how long etcd may take to end a downgrade after its last member has gone down.
	downgradeLimit = 30 * time.Second
)

// history is what members of 3.5 go through before somebody wants to replace them. It returns those that go on.
type history struct {
	name    string
	members int
	make    func([]*harness.Node) []*harness.Node
}

// histories of members alone.
var histories = []history{
	{"keys", 1, alone(func(n *harness.Node) { put(n, 10) })},
	{"many keys", 1, alone(func(n *harness.Node) { put(n, 3*snapshotCount) })},
	{"a v2 key", 1, alone(func(n *harness.Node) { v2(n, "PUT", "/a?value=x") })},
	{"a deleted v2 key", 1, alone(func(n *harness.Node) {
		v2(n, "PUT", "/a?value=x")
		v2(n, "DELETE", "/a")
	})},
	{"a v2 key deleted before the last snapshot", 1, alone(func(n *harness.Node) {
		v2(n, "PUT", "/a?value=x")
		v2(n, "DELETE", "/a")
		put(n, 3*snapshotCount)
	})},
	{"2 GiB", 1, alone(func(n *harness.Node) {
		value := make([]byte, 1_400_000)
		for i := range 1600 {
			step.Get(n.Put(fmt.Sprint("large", i), value))
		}
	})},
}

// histories of members, some of which 3.5.17 does not write down.
var ofMembers = []history{
	{"a member before a restore by etcdctl 3.4", 1, alone(func(n *harness.Node) {
		put(n, 10)
		n.Kill()
		db := step.Get(bolt.Open(filepath.Join(n.Dir, "member/snap/db"), 0o600, nil))
		step.Must(db.Update(func(tx *bolt.Tx) error {
			row := `{"id":2748,"peerURLs":["http://127.0.0.1:2"],"name":"old","clientURLs":["http://127.0.0.1:3"]}`
			return tx.Bucket([]byte("members")).Put([]byte("abc"), []byte(row))
		}))
		step.Must(db.Close())
	})},
	{"a removed member", 3, func(nodes []*harness.Node) []*harness.Node {
		put(nodes[0], 10)
		harness.RemoveMember(nodes[0], nodes[2], idOf(nodes[2]))
		put(nodes[0], 3*snapshotCount)
		return nodes[:2]
	}},
	{"a promoted learner", 3, func(nodes []*harness.Node) []*harness.Node {
		promote(nodes)
		put(nodes[0], 3*snapshotCount)
		return nodes
	}},
	{"a learner promoted just now", 3, promote},
	{"a member that has moved", 1, alone(func(n *harness.Node) {
		urls := []string{n.Peer, "http://127.0.0.1:1"}
		step.Get(n.Ask(&pb.MemberUpdateRequest{ID: idOf(n), PeerURLs: urls}))
		put(n, 3*snapshotCount)
	})},
	{"one of three that went on alone", 3, func(nodes []*harness.Node) []*harness.Node {
		put(nodes[0], 10)
		harness.StopAll(nodes)
		args := nodes[0].Args
		nodes[0].Args = append(args[:len(args):len(args)], "--force-new-cluster")
		step.Must(nodes[0].Serve(readyLimit))
		put(nodes[0], 3*snapshotCount)
		nodes[0].Args = args
		return nodes[:1]
	}},
}

func alone(make func(*harness.Node)) func([]*harness.Node) []*harness.Node {
	return func(nodes []*harness.Node) []*harness.Node {
		make(nodes[0])
		return nodes
	}
}

// promote exchanges the last member for one that begins as a learner.
func promote(nodes []*harness.Node) []*harness.Node {
	last := nodes[2]
	harness.RemoveMember(nodes[0], last, idOf(last))
	step.Must(os.RemoveAll(last.Dir))
	last.Args = append(last.Args, "--initial-cluster-state", "existing")
	harness.StartAdded(nodes[0], last, harness.AddMember(nodes[0], last, true), true)
	return nodes
}

func put(n *harness.Node, count int) {
	for i := range count {
		// The leader may be changing.
		step.Must(harness.Eventually(readyLimit, func() error {
			_, err := n.Put(fmt.Sprint("k", i), []byte("v"))
			return err
		}))
	}
}

func idOf(n *harness.Node) uint64 { return step.Get(n.Status()).Header.MemberId }

func v2(n *harness.Node, method, path string) {
	answer, conn, err := n.Send(harness.WebRequest{Method: method, Path: "/v2/keys" + path}, readyLimit)
	step.Must(err)
	defer conn.Close()
	if answer.StatusCode >= 300 {
		step.Failf("%s %s: %s", method, path, answer.Status)
	}
}

func run(f *harness.Flags) {
	cases := f.Cases()
	f.Parse()
	bin := filepath.Dir(step.Get(os.Executable()))
	old := harness.BuildEtcd(bin, "3.5")
	// The newest of those that end over any entry of the v2 store.
	last := filepath.Join(bin, "etcd-3.7.3")
	harness.BuildProgram(last, "go.etcd.io/etcd/server/v3@v3.7.3", "")
	etcds := map[string]string{"3.5": old, "3.6": harness.BuildEtcd(bin, "3.6"), "3.7": last}
	for _, from := range []string{old, f.Rusd} {
		for _, h := range histories {
			cases.Run(filepath.Base(from)+", "+h.name, func() { h.judge(f.Rusd, from, etcds) })
		}
	}
	for _, from := range []string{f.Etcd, old, f.Rusd} {
		for _, h := range ofMembers {
			cases.Run(filepath.Base(from)+", "+h.name, func() { h.judge(f.Rusd, from, etcds) })
		}
	}
	cases.End()
}

// judge takes members through their history, to 3.7, and back, as far as real etcds go.
func (h history) judge(rusd, from string, etcds map[string]string) {
	extra := []string{"--enable-v2", "--snapshot-count", fmt.Sprint(snapshotCount), "--quota-backend-bytes", fmt.Sprint(8 << 30)}
	nodes := harness.Cluster(harness.Opts{Bins: harness.Copies(h.members, from), Extra: extra})
	defer harness.Discard(nodes)
	for _, n := range nodes {
		n.Env = []string{"RUSD_ETCD_VERSION=3.5"}
	}
	step.Must(harness.StartAll(nodes, readyLimit))
	for _, n := range nodes {
		n.WaitVersion("3.5", versionLimit)
	}
	before := members(nodes[0])
	c := &cluster{rusd: rusd, etcds: etcds, nodes: h.make(nodes), members: before}
	if c.nodes[0].Alive() {
		c.members = members(c.nodes[0])
	}
	harness.StopAll(nodes)
	for _, n := range c.nodes {
		at := slices.Index(n.Args, extra[0])
		n.Args = slices.Delete(n.Args, at, at+len(extra))
	}
	if first := c.goOn("3.6"); first != "" {
		fmt.Printf("     to 3.6: %s\n", first)
		return
	}
	back := []string{"3.6", "3.5"}
	if first := c.goOn("3.7"); first != "" {
		fmt.Printf("     to 3.7: %s\n", first)
		back = back[1:]
	}
	for _, version := range back {
		if first := c.goOn(version); !strings.Contains(first, "downgrade enable "+version) {
			step.Failf("down to %s: %q", version, first)
		}
		c.lower(version)
		if first := c.goOn(version); first != "" {
			step.Failf("down to %s: %s", version, first)
		}
	}
}

type cluster struct {
	rusd    string
	etcds   map[string]string
	nodes   []*harness.Node
	members string
}

// verdict is what has to be done first, "" for nothing.
func (c *cluster) verdict(to string) string {
	var first []string
	for _, n := range c.nodes {
		out, err := exec.Command(c.rusd, "check", "--to", to, n.Dir).CombinedOutput()
		if code, exited := err.(*exec.ExitError); err != nil && (!exited || code.ExitCode() != 1) {
			step.Failf("check --to %s: %v: %s", to, err, out)
		}
		found := len(first)
		for _, line := range strings.Split(string(out), "\n") {
			if text, is := strings.CutPrefix(line, "first "); is {
				first = append(first, strings.TrimSpace(text))
			}
		}
		if (err == nil) != (len(first) == found) {
			step.Failf("the exit code is not what is said: %v: %s", err, out)
		}
	}
	return strings.Join(first, "; ")
}

// goOn has etcds of this version go on with the data. They must serve, with the same members, if the verdict is that
// nothing has to be done first, and only then.
func (c *cluster) goOn(version string) (first string) {
	first = c.verdict(version)
	before := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		before[i], n.Bin, n.Env = n.Bin, c.etcds[version], nil
	}
	err := step.Try(func() { c.serve(version) })
	harness.StopAll(c.nodes)
	if (err == nil) != (first == "") {
		step.Failf("%s on it: %v, but first: %q", filepath.Base(c.etcds[version]), err, first)
	}
	if err != nil {
		for i, n := range c.nodes {
			n.Bin = before[i]
		}
	}
	return first
}

func (c *cluster) serve(version string) {
	step.Must(harness.StartAll(c.nodes, readyLimit))
	for _, n := range c.nodes {
		if now := members(n); now != c.members {
			step.Failf("the members are %s, and were %s", now, c.members)
		}
		n.WaitVersion(version, versionLimit)
		// An etcd compares its quota with what its last commit left, and may let a put in before that has all that it
		// found in the log. A hash commits first.
		step.Get(n.Ask(&pb.HashRequest{}))
		step.Get(n.Put("on", []byte("v")))

	}
}

// lower has the cluster get ready for members of the version below.
func (c *cluster) lower(version string) {
	step.Must(harness.StartAll(c.nodes, readyLimit))
	enable := &pb.DowngradeRequest{Action: pb.DowngradeRequest_ENABLE, Version: version + ".0"}
	step.Must(harness.Eventually(downgradeLimit, func() error {
		_, err := c.nodes[0].Ask(enable)
		return err
	}))
	for _, n := range c.nodes {
		n.WaitVersion(version, versionLimit)
	}
	// etcd says so some time before it has written it.
	for _, n := range c.nodes {
		n.Term()
	}
	harness.StopAll(c.nodes)
}

// members returns a member's list of IDs, peer URLs and learner flags. The read is linearizable, since a follower
// responds to a promotion that it forwarded before it has applied it.
func members(n *harness.Node) string {
	var all []string
	for _, m := range step.Get(harness.Ask[*pb.MemberListResponse](n, &pb.MemberListRequest{Linearizable: true})).Members {
		all = append(all, fmt.Sprintf("%x %v learner: %v", m.ID, m.PeerURLs, m.IsLearner))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}
