package main

import (
	"fmt"
	"time"

	"rusd/e2e/workload/k8s"
)

const (
	defaultNodes = 5000
	usualPods    = 30_000
)

// Names of the Kubernetes cases. Those with a schedule are named by pacedName.
const (
	unpacedCluster = "Kubernetes: 3 members, no pauses"
	unpacedSingle  = "Kubernetes: 1 member, no pauses, 30,000 pods"
	unpacedLarge   = "Kubernetes: 1 member, no pauses, 150,000 pods"
)

func pacedName(nodes int) string {
	return fmt.Sprintf("Kubernetes: 3 members, %s nodes", rounded(float64(nodes)))
}

// kubernetesRows are the main cases. Their total is the length of the measured phase in seconds.
func kubernetesRows(nodes, seconds int) []row {
	newRow := func(name string, members int, config k8s.Config, goals ...goal) row {
		return row{name: name, members: members, total: seconds, kubernetes: &config, own: kubernetesLoad, goals: goals}
	}
	unpaced := func(pods int) k8s.Config {
		return k8s.Config{Nodes: nodes, Pods: pods, UnpacedCallers: k8s.DefaultCallers}
	}
	cpu, written := goal{"", cpuPerThousand, 0.4, ofEtcd}, goal{"", writtenPerThousand, 1, ofEtcd}
	return []row{
		newRow(pacedName(nodes), 3, k8s.Config{Nodes: nodes, Pods: usualPods}, cpu, written, goal{"", p99, 10, absolute}),
		newRow(pacedName(nodes/10), 3, k8s.Config{Nodes: nodes / 10, Pods: usualPods}, cpu, written),
		newRow(unpacedCluster, 3, unpaced(usualPods), goal{"", requestsPerSecond, 3.5, ofEtcd}),
		newRow(unpacedSingle, 1, unpaced(usualPods), goal{"", cpuPerThousand, 1.0 / 6, ofEtcd}),
		// The same cost as with fewer pods, within the noise of a run.
		newRow(unpacedLarge, 1, unpaced(150_000), goal{"", cpuPerThousand, 1.1, unpacedSingle}),
	}
}

// kubernetesLoad measures a Kubernetes case. The latencies are those of writes.
func kubernetesLoad(c *cluster, r row) sample {
	got := k8s.Measure(c.nodes, *r.kubernetes, time.Duration(r.total)*time.Second, func() {})
	return sample{
		Rate: got.CallsPerSecond(), P50: got.WriteP50.Seconds() * 1000, P99: got.WriteP99.Seconds() * 1000,
		CPU: got.PerCall(got.CPUSeconds) * 1000, Written: got.PerCall(got.WrittenBytes) / mib * 1000,
		Switches: got.PerCall(got.ContextSwitches), RSS: float64(got.PeakRSSBytes) / mib,
	}
}
