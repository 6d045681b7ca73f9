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

// apiServerRows measure a real kube-apiserver at a follower. Their total is the length of the measured phase in seconds.
func apiServerRows(seconds int) []row {
	newRow := func(name string, delays delay.Config) row {
		return row{
			name: name, members: 3, total: seconds, delays: delays, own: apiServerLatencies, as: goalsEtcd, asked: true,
			// As kubeadm sets it.
			flags: []string{"--watch-progress-notify-interval=5s"},
		}
	}
	return []row{
		newRow("kube-apiserver at a follower: list", delay.Config{}),
		newRow("kube-apiserver at a follower, peers +15 ms each way: list", regionDelays),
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
