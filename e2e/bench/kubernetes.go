package main

import (
	"fmt"
	"strings"
	"time"

	"rusd/e2e/bench/lowerbound"
	"rusd/e2e/workload/delay"
	"rusd/e2e/workload/k8s"
)

const (
	defaultNodes = 5000
	usualPods    = 30_000
	// readsLine has the latencies of the linearizable reads.
	readsLine = "– linearizable reads"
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

// name138 names the same case with Kubernetes 1.38's traffic.
func name138(name string) string { return strings.Replace(name, "Kubernetes", "Kubernetes 1.38", 1) }

// The delays of the cases with a network disk or distant members.
var (
	slowDiskDelays = delay.Config{Fsync: 8 * time.Millisecond}
	zoneDelays     = delay.Config{Fsync: 2 * time.Millisecond, Peer: 500 * time.Microsecond}
	regionDelays   = delay.Config{Peer: 15 * time.Millisecond}
)

// mediumNodes is the size of the cases with delays, and of one without: 2,000 nodes by default.
func mediumNodes(nodes int) int { return nodes * 2 / 5 }

func delayedName(nodes int, delays delay.Config) string {
	name := pacedName(mediumNodes(nodes))
	if delays.Fsync > 0 {
		name += fmt.Sprintf(", fsync +%g ms", delays.Fsync.Seconds()*1000)
	}
	if delays.Peer > 0 {
		name += fmt.Sprintf(", peers +%g ms each way", delays.Peer.Seconds()*1000)
	}
	return name
}

func lowerBoundName(nodes int) string { return pacedName(nodes) + ", lower bound" }

// kubernetesRows are the main cases. Their total is the length of the measured phase in seconds.
func kubernetesRows(nodes, seconds int) []row {
	newRow := func(name string, members int, config k8s.Config, goals ...goal) row {
		return row{name: name, members: members, total: seconds, kubernetes: &config, own: kubernetesLoad, goals: goals}
	}
	unpaced := func(pods int) k8s.Config {
		return k8s.Config{Nodes: nodes, Pods: pods, UnpacedCallers: k8s.DefaultCallers}
	}
	delayed := func(delays delay.Config, goals ...goal) row {
		r := newRow(delayedName(nodes, delays), 3, k8s.Config{Nodes: mediumNodes(nodes), Pods: usualPods}, goals...)
		r.delays = delays
		return r
	}
	as138 := func(r row) row {
		r.name, r.kubernetes.Traffic = name138(r.name), k8s.Traffic138
		return r
	}
	onRequest := func(r row) row {
		r.asked = true
		return r
	}
	cpu, written := goal{"", cpuPerThousand, 0.4, ofEtcd}, goal{"", devicePerThousand, 1, ofEtcd}
	return []row{
		as138(newRow(pacedName(nodes), 3, k8s.Config{Nodes: nodes, Pods: usualPods})),
		as138(delayed(slowDiskDelays)),
		newRow(pacedName(nodes), 3, k8s.Config{Nodes: nodes, Pods: usualPods}, goal{"", cpuPerThousand, 0.5, ofEtcd}, written,
			goal{"", p99, 10, absolute}, goal{"", contextSwitches, 20, absolute}),
		{name: lowerBoundName(nodes), total: seconds, kubernetes: &k8s.Config{Nodes: nodes}, serverless: lowerBound, alone: true},
		// On two cores the full load saturates etcd, whose larger batches then lower its CPU time per call.
		newRow(pacedName(mediumNodes(nodes)), 3, k8s.Config{Nodes: mediumNodes(nodes), Pods: usualPods}),
		newRow(pacedName(nodes/10), 3, k8s.Config{Nodes: nodes / 10, Pods: usualPods}, cpu, written),
		delayed(slowDiskDelays, goal{"", p50, 18, absolute}, goal{"", p99, 40, absolute}),
		delayed(zoneDelays, goal{"", p50, 0.75, ofEtcd}, goal{"", p99, 0.75, ofEtcd}),
		delayed(regionDelays, goal{readsLine, p99, 70, absolute}),
		newRow(unpacedCluster, 3, unpaced(usualPods), goal{"", requestsPerSecond, 3.5, ofEtcd}),
		newRow(unpacedSingle, 1, unpaced(usualPods), goal{"", cpuPerThousand, 1.0 / 6, ofEtcd}),
		// The same cost as with fewer pods, within the noise of a run.
		newRow(unpacedLarge, 1, unpaced(150_000), goal{"", cpuPerThousand, 1.1, unpacedSingle}),
		onRequest(as138(delayed(regionDelays))),
		onRequest(as138(newRow(unpacedSingle, 1, unpaced(usualPods)))),
	}
}

// referenceTimeoutRetries lets a run go on when a compaction stalls etcd beyond its request timeout. A timeout of rusd
// ends the run.
const referenceTimeoutRetries = 5

// kubernetesLoad measures a Kubernetes case. The latencies of its first line are those of writes.
func kubernetesLoad(c *cluster, r row) sample {
	config := *r.kubernetes
	if c.name != rusdName {
		config.TimeoutRetries = referenceTimeoutRetries
	}
	got := k8s.Measure(c.nodes, config, time.Duration(r.total)*time.Second, func() {})
	further := sample{Row: readsLine, P50: got.ReadP50.Seconds() * 1000, P99: got.ReadP99.Seconds() * 1000}
	if config.Mix == k8s.NewPodsMix {
		// It has no reads, and its generator competes with the server.
		further = sample{Row: theClient, CPU: got.PerCall(got.GeneratorCPUSeconds) * 1000}
	}
	return sample{
		Rate: got.CallsPerSecond(), P50: got.WriteP50.Seconds() * 1000, P99: got.WriteP99.Seconds() * 1000,
		CPU: got.PerCall(got.CPUSeconds) * 1000, Written: got.PerCall(got.WrittenBytes) / mib * 1000,
		Switches: got.PerCall(got.ContextSwitches), RSS: float64(got.PeakRSSBytes) / mib,
		Device: got.PerCall(got.DeviceBytes) / mib * 1000, Anonymous: float64(got.LastAnonymousBytes) / mib,
		more: []sample{further},
	}
}

// lowerBound measures Raft's I/O alone for a Kubernetes case.
func lowerBound(r row) sample {
	got := lowerbound.Measure(*r.kubernetes, time.Duration(r.total)*time.Second)
	calls := float64(got.Calls)
	return sample{CPU: got.CPUSeconds / calls * 1000, Switches: got.ContextSwitches / calls, Device: got.DeviceBytes / calls / mib * 1000}
}
