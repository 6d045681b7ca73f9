package join

import (
	"fmt"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "join",
	Help:     "members of one kind join a cluster that the other began, as voters and as learner, until the founder leaves",
	Programs: []harness.Program{harness.Etcd, harness.Rusd},
	Run:      run,
}

func run(f *harness.Flags) {
	f.Parse()
	kinds := map[string]string{"etcd": f.Etcd, "rusd": f.Rusd}
	for _, order := range [][]string{{"rusd", "etcd", "etcd"}, {"etcd", "rusd", "rusd"}, {"etcd", "rusd", "etcd"}, {"rusd", "etcd", "rusd"}} {
		bins := []string{kinds[order[0]], kinds[order[1]], kinds[order[2]]}
		step.During(strings.Join(order, ", "), func() { grow(bins) })
		fmt.Printf("%s founded, %s joined as voter, %s as learner and was promoted, %s was removed: all agree\n", order[0], order[1], order[2], order[0])
	}
}

// grow grows a cluster from bins[0] to all three, and takes the founder out.
func grow(bins []string) {
	nodes := harness.Cluster(harness.Opts{Bins: bins, Token: fmt.Sprintf("join-%d", time.Now().UnixNano()), Extra: []string{"--log-level", "warn"}})
	defer harness.StopAll(nodes)
	for i, n := range nodes {
		n.Args = append(n.Args, "--initial-cluster", harness.InitialCluster(nodes[:i+1]))
		if i > 0 {
			n.Args = append(n.Args, "--initial-cluster-state", "existing")
		}
	}
	m := &harness.Mixer{}
	founder := nodes[0]
	step.Must(harness.StartAll(nodes[:1], 30*time.Second))
	m.Put(nodes[:1], 200)
	harness.StartAdded(founder, nodes[1], harness.AddMember(founder, nodes[1], false), false)
	m.Put(nodes[:2], 100)
	m.Same(nodes[:2], "two members")
	// Asked of the one that need not lead, so that the promotion is forwarded in half the scenes.
	harness.StartAdded(nodes[1], nodes[2], harness.AddMember(nodes[1], nodes[2], true), true)
	m.Put(nodes, 100)
	m.Other(nodes[2])
	m.Same(nodes, "three members")
	harness.SameMembers(nodes)
	harness.RemoveMember(founder, founder, step.Get(founder.Status()).Header.MemberId)
	left := nodes[1:]
	for _, n := range left {
		step.Mustf(n.WaitReady(30*time.Second), "without the founder")
	}
	m.Put(left, 100)
	// Who has the cluster from its own log only.
	for _, n := range left {
		n.Kill()
	}
	step.Mustf(harness.StartAll(left, 30*time.Second), "started again")
	m.Put(left, 20)
	m.Same(left, "two left")
	m.All(left)
}
