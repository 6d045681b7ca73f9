package mixedcluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "mixed",
	Help:     "two etcd members and one rusd in one new cluster; the leader is killed until each has led",
	Programs: []harness.Program{harness.Etcd, harness.Rusd},
	Run:      run,
}

// electedCycles are left to elections; then leadership is moved to those that have not led. The odds are uneven:
// after a crash etcd's members campaign at random times, and rusd's at fixed ones, in the order of their IDs.
const electedCycles = 10

func run(f *harness.Flags) {
	nrusd := f.Int("rusd-members", 1, "how many of the three are rusd")
	tlsMode := f.String("tls", "", "self (own CA, client and peer, both verified) or peer-auto")
	plain := f.Bool("plain", false, "no TLS (the default)")
	unix := f.Bool("unix", false, "peers over unix sockets")
	cycles := f.Int("cycles", 30, "kill the leader at most so often")
	min := f.Int("min-cycles", 4, "and at least so often")
	down := f.Int("down-writes", 50, "writes while the killed member is down")
	extra := f.String("rusd-flags", "", "further flags of rusd, by space")
	f.Parse()
	if *plain && *tlsMode != "" {
		step.Failf("--plain and --tls exclude each other")
	}
	if *unix && *tlsMode != "" {
		step.Failf("--unix and --tls exclude each other: etcd 3.5.17 itself serves no TLS on a unix peer socket")
	}
	bins := []string{f.Etcd, f.Etcd, f.Etcd}
	for i := 0; i < *nrusd && i < 3; i++ {
		bins[2-i] = f.Rusd
	}
	nodes := harness.Cluster(harness.Opts{Bins: bins, PeerUnix: *unix, TLS: *tlsMode, Token: fmt.Sprintf("mixed-%d", time.Now().UnixNano()), Extra: []string{"--log-level", "warn"}})
	for i := 3 - *nrusd; i < 3; i++ {
		nodes[i].Args = append(nodes[i].Args, strings.Fields(*extra)...)
	}
	defer harness.StopAll(nodes)
	step.Must(harness.StartAll(nodes, 30*time.Second))
	what := func(n *harness.Node) string {
		if n.Bin == f.Rusd && n.Bin != f.Etcd {
			return n.Name + " (rusd)"
		}
		return n.Name
	}
	m := &harness.Mixer{}
	m.Agree(nodes, 100, "after the first writes")
	led := map[string]int{}
	for c := 1; c <= *cycles; c++ {
		l := step.Get(harness.FindLeader(nodes))
		if i := slices.IndexFunc(nodes, func(n *harness.Node) bool { return led[n.Name] == 0 }); i >= 0 && c > electedCycles && nodes[i] != l {
			l.AskAll(&pb.MoveLeaderRequest{TargetID: step.Get(nodes[i].Status()).Header.MemberId})
			l = step.Get(harness.FindLeader(nodes))
		}
		led[l.Name]++
		// A lease and a delete too, so that more than puts goes through each leader.
		m.Put(nodes, 30)
		step.During(fmt.Sprintf("cycle %d, leader %s, through %s", c, what(l), what(nodes[c%3])), func() { m.Other(nodes[c%3]) })
		l.Kill()
		var rest []*harness.Node
		for _, n := range nodes {
			if n != l {
				rest = append(rest, n)
			}
		}
		t := time.Now()
		for _, n := range rest {
			step.Mustf(n.WaitReady(20*time.Second), "cycle %d, after the kill of %s", c, what(l))
		}
		gap := time.Since(t)
		m.Put(rest, *down)
		m.Same(rest, fmt.Sprintf("cycle %d with %s down", c, what(l)))
		step.Mustf(l.Serve(20*time.Second), "cycle %d, restart of %s", c, what(l))
		m.Put(nodes, 30)
		m.Same(nodes, fmt.Sprintf("cycle %d", c))
		fmt.Printf("cycle %d: killed leader %s, %d writes so far, %v without a leader, HashKV equal at revision %d\n", c, what(l), len(m.Want), gap.Round(time.Millisecond), m.Rev)
		if len(led) == 3 && c >= *min {
			break
		}
	}
	for _, n := range nodes {
		fmt.Printf("%s led %d times\n", what(n), led[n.Name])
	}
	m.All(nodes)
	if len(led) < 3 {
		step.Failf("not every member has been leader in %d cycles", *cycles)
	}
	fmt.Println("mixed cluster agrees")
}
