package main

import (
	"slices"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/judge/operations/kubernetes"
	"rusd/e2e/step"
	"rusd/e2e/workload/delay"
)

// The further lines of a case with an API server. Its own line has the lists.
const (
	getsLine    = "– get"
	updatesLine = "– update"
)

// Names of the cases with an API server.
const (
	nearAPIServer    = "kube-apiserver at a follower: list"
	distantAPIServer = "kube-apiserver at a follower, peers +15 ms each way: list"
)

// apiServerRows measure a real kube-apiserver at a follower. Their total is the length of the measured phase in seconds.
func apiServerRows(seconds int) []row {
	newRow := func(name string, delays delay.Config, goals ...goal) row {
		return row{
			name: name, members: 3, total: seconds, delays: delays, own: apiServerLatencies, as: goalsEtcd, asked: true, goals: goals,
			// As kubeadm sets it.
			flags: []string{"--watch-progress-notify-interval=5s"},
		}
	}
	return []row{
		newRow(nearAPIServer, delay.Config{}, goal{"", p50, 5, absolute}),
		// An update takes two round trips on both servers.
		newRow(distantAPIServer, regionDelays, goal{"", p50, 42, absolute}, goal{getsLine, p50, 38, absolute},
			goal{updatesLine, p50, 1 + margin, ofEtcd}),
	}
}

func apiServerLatencies(c *cluster, r row) sample {
	leader := step.Get(harness.FindLeader(c.nodes))
	follower := c.nodes[slices.IndexFunc(c.nodes, func(n *harness.Node) bool { return n != leader })]
	got := kubernetes.MeasureLatencies(c.tools, follower, time.Duration(r.total)*time.Second)
	if step.Get(harness.FindLeader(c.nodes)) != leader {
		step.Failf("the leader changed during the measurement")
	}
	line := func(name string, took []float64) sample {
		return sample{Row: name, P50: quantile(took, 0.5), P99: quantile(took, 0.99)}
	}
	lists := line("", got.List)
	lists.more = []sample{line(getsLine, got.Get), line(updatesLine, got.Update)}
	return lists
}
