// Package k8sload has the tests that run the Kubernetes workload.
package k8sload

import (
	"fmt"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/delay"
	"rusd/e2e/workload/k8s"
)

const mib = 1 << 20

// Command measures one server, for profiling.
var Command = harness.Command{
	Name:     "k8s-load",
	Help:     "the Kubernetes workload of the benchmarks on one server: verifies every response, and prints the cost per call",
	Programs: []harness.Program{harness.Server},
	Run:      runLoad,
}

func runLoad(f *harness.Flags) {
	var config k8s.Config
	members := f.Int("members", 3, "members")
	f.IntVar(&config.Nodes, "nodes", 5000, "Kubernetes nodes; 5,000 make 800 calls a second")
	f.IntVar(&config.Pods, "pods", 30_000, "pods of 6 KiB")
	f.Var(&config.Traffic, "traffic", "the release of Kubernetes whose calls are sent: 1.37, the default, or 1.38")
	seconds := f.Int("seconds", 60, "length of the measured phase")
	unpaced := f.Bool("unpaced", false, "send calls without pauses")
	callers := f.Int("callers", k8s.DefaultCallers, "concurrent calls with --unpaced")
	flags := f.String("flags", "", "more flags for the server, separated by spaces")
	var delays delay.Config
	f.DurationVar(&delays.Fsync, "fsync-delay", 0, "added to each fsync and fdatasync of a member, such as 8ms")
	f.DurationVar(&delays.Peer, "peer-delay", 0, "added to each direction between members: 15ms makes a round trip of 30 ms")
	f.DurationVar(&config.SlowCallThreshold, "slow-calls", 0, "print the start time, member and latency of each call that takes longer")
	f.Parse()
	if min(*members, *seconds, *callers) < 1 {
		step.Failf("--members, --seconds and --callers must be positive")
	}
	if min(delays.Fsync, delays.Peer, config.SlowCallThreshold) < 0 {
		step.Failf("--fsync-delay, --peer-delay and --slow-calls must not be negative")
	}
	if *unpaced {
		config.UnpacedCallers = *callers
	}
	serverFlags := append([]string{"--log-level=error", "--quota-backend-bytes=17179869184"}, strings.Fields(*flags)...)
	cluster := harness.Cluster(k8s.ClusterOptions(f.Rusd, *members, serverFlags...))
	release := delays.Apply(cluster)
	defer release()
	defer harness.StopAll(cluster)
	step.Must(harness.StartAll(cluster, time.Minute))

	r := k8s.Measure(cluster, config, time.Duration(*seconds)*time.Second, func() {
		for _, m := range cluster {
			status := step.Get(m.Status())
			fmt.Printf("member %s pid %d dir %s addr %s leader %t\n", m.Name, m.Pid(), m.Dir, m.Addr, status.Leader == status.Header.MemberId)
		}
		fmt.Printf("measuring for %d s\n", *seconds)
	})
	for _, call := range r.SlowCalls {
		fmt.Println("slow call", call)
	}
	fmt.Printf("calls                      %d in %.1f s, with %d compactions\n", r.Calls, r.Elapsed.Seconds(), r.Compactions)
	fmt.Printf("calls per second           %.0f\n", r.CallsPerSecond())
	fmt.Printf("CPU per call               %.4f ms\n", r.PerCall(r.CPUSeconds)*1000)
	fmt.Printf("written per call           %.2f KiB\n", r.PerCall(r.WrittenBytes)/1024)
	if r.DeviceBytes > 0 {
		fmt.Printf("device writes per call     %.2f KiB\n", r.PerCall(r.DeviceBytes)/1024)
	} else {
		fmt.Println("device writes per call     unknown: the data directories are on no block device")
	}
	fmt.Printf("context switches per call  %.2f\n", r.PerCall(r.ContextSwitches))
	fmt.Printf("write p50                  %.2f ms\n", r.WriteP50.Seconds()*1000)
	fmt.Printf("write p99                  %.2f ms\n", r.WriteP99.Seconds()*1000)
	fmt.Printf("linearizable read p50      %.2f ms\n", r.ReadP50.Seconds()*1000)
	fmt.Printf("linearizable read p99      %.2f ms\n", r.ReadP99.Seconds()*1000)
	fmt.Printf("peak memory                %d MiB\n", r.PeakRSSBytes/mib)
	fmt.Printf("peak anonymous memory      %d MiB\n", r.PeakAnonymousBytes/mib)
	fmt.Printf("generator CPU per call     %.4f ms\n", r.PerCall(r.GeneratorCPUSeconds)*1000)
	// A build that is instrumented for scripts/release.sh writes its profile only when it stops cleanly.
	for _, m := range cluster {
		m.Term()
	}
}
