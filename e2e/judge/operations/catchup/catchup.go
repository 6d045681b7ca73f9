package catchup

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "behind",
	Help:     "members of one kind send snapshots to one of the other, which then goes on under either binary",
	Programs: []harness.Program{harness.Etcd, harness.Rusd},
	Run:      run,
}

func run(f *harness.Flags) {
	rounds := f.Int("rounds", 2, "how often the member falls behind")
	bytes := f.Int("value-bytes", 20_000, "bytes of the values that make up the store")
	keys := f.Int("values", 300, "and their number")
	f.Parse()
	for _, scene := range []struct{ senders, receiver, from, to string }{
		{f.Etcd, f.Rusd, "etcd", "rusd"},
		{f.Rusd, f.Etcd, "rusd", "etcd"},
		{f.Rusd, f.Rusd, "rusd", "rusd"},
	} {
		name := scene.from + " to " + scene.to
		step.During(name, func() { fallBehind(scene.senders, scene.receiver, *rounds, *keys, *bytes) })
		fmt.Printf("%s: %d snapshots, under kills, and a learner that joined by one: all agree\n", name, *rounds)
	}
}

// fallBehind has the last of three members fall behind again and again.
func fallBehind(senders, receiver string, rounds, keys, bytes int) {
	bins := []string{senders, senders, receiver, receiver}
	nodes := harness.Cluster(harness.Opts{Bins: bins, Token: fmt.Sprintf("behind-%d", time.Now().UnixNano()), Extra: []string{
		"--log-level", "info", "--snapshot-count", "50", "--experimental-snapshot-catchup-entries", "10"}})
	defer harness.StopAll(nodes)
	late := nodes[3]
	late.Args = append(late.Args, "--initial-cluster", harness.InitialCluster(nodes), "--initial-cluster-state", "existing")
	nodes = nodes[:3]
	for _, n := range nodes {
		n.Args = append(n.Args, "--initial-cluster", harness.InitialCluster(nodes))
	}
	step.Must(harness.StartAll(nodes, 30*time.Second))
	m := &harness.Mixer{}
	m.Put(nodes, 50)
	value := strings.Repeat("v", bytes)
	for i := 0; i < keys; i++ {
		step.Get(nodes[0].Put(fmt.Sprintf("bulk/%d", i), []byte(value)))
	}
	n, rest, applied := nodes[2], nodes[:2], 0
	for r := 1; r <= rounds; r++ {
		n.Kill()
		step.During(fmt.Sprintf("round %d", r), func() { outrun(m, rest) })
		for i := 0; i < 3; i++ {
			m.Other(rest[i%2])
		}
		step.Must(n.Start())
		// In the middle of it, and then in peace.
		time.Sleep(time.Duration(r*137%400) * time.Millisecond)
		n.Kill()
		m.Put(rest, 20)
		step.Mustf(n.Serve(40*time.Second), "round %d", r)
		m.Same(nodes, fmt.Sprintf("round %d", r))
		if came := strings.Count(n.LogText(), "received and saved database snapshot"); came <= applied {
			step.Failf("round %d: no snapshot came", r)
		} else {
			applied = came
		}
		step.During(fmt.Sprintf("round %d", r), func() { sameLeases(nodes) })
		m.Put(nodes, 30)
	}
	// The other binary finds in the directory what it needs, and falls behind in its turn.
	n.Kill()
	n.Bin = senders
	step.Mustf(n.Serve(40*time.Second), "under the senders' binary")
	m.Agree(nodes, 30, "under the senders' binary")
	outrun(m, nodes)
	harness.StartAdded(nodes[1], late, harness.AddMember(nodes[1], late, true), true)
	nodes = append(nodes, late)
	m.Put(nodes, 40)
	m.Same(nodes, "with the one that joined")
	m.All(nodes)
}

// outrun writes until the leader has let go of what a member that is down would need. It keeps its
// log for 30 s after it has sent a snapshot.
func outrun(m *harness.Mixer, nodes []*harness.Node) {
	l := step.Get(harness.FindLeader(nodes))
	status := step.Get(l.Status())
	step.Must(harness.Eventually(2*time.Minute, func() error {
		m.Put(nodes, 60)
		if begins := logBegins(l); begins <= status.RaftIndex {
			return fmt.Errorf("the leader's log still begins at %d, and its other member has what is before %d", begins, status.RaftIndex)
		}
		return nil
	}))
}

var compactIndex = regexp.MustCompile(`"compact-index":(\d+)`)

// logBegins is the newest index up to which the member says that it has let go of its log.
func logBegins(n *harness.Node) (index uint64) {
	for _, found := range compactIndex.FindAllStringSubmatch(n.LogText(), -1) {
		index, _ = strconv.ParseUint(found[1], 10, 64)
	}
	return index
}

// sameLeases compares which leases each member has.
func sameLeases(nodes []*harness.Node) {
	said := make([]string, len(nodes))
	for i, n := range nodes {
		r := step.Get(harness.Ask[*pb.LeaseLeasesResponse](n, &pb.LeaseLeasesRequest{}))
		ids := map[int64]bool{}
		for _, l := range r.Leases {
			ids[l.ID] = true
		}
		said[i] = fmt.Sprint(ids)
		if said[i] != said[0] {
			step.Failf("leases differ: %s has %s, %s has %s", nodes[0].Name, said[0], n.Name, said[i])
		}
	}
}
