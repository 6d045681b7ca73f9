package k8s

import (
	"context"
	"runtime/debug"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	warmUp = 2 * time.Second
	// The generator's heap is small, so the default of 100 would have it collect many times a second.
	gcPercent = 400
)

// A Result is a run's cost, summed over the members.
type Result struct {
	Stats
	CPUSeconds, WrittenBytes, ContextSwitches float64
	PeakRSSBytes                              int64
	// PeakAnonymousBytes is the highest sum over the members, of one sample a second.
	PeakAnonymousBytes int64
	// LastAnonymousBytes is the last of those samples. The peak can be from loading the pods, which etcd keeps in its log.
	LastAnonymousBytes int64
	// DeviceBytes is from DeviceWrittenBytes, and zero without a block device. WrittenBytes is from /proc/PID/io.
	DeviceBytes float64
	// GeneratorCPUSeconds is the CPU time of this process.
	GeneratorCPUSeconds float64
}

// PerCall divides a total by the number of calls.
func (r Result) PerCall(total float64) float64 { return total / float64(r.Calls) }

// CallsPerSecond is the rate that the cluster achieved.
func (r Result) CallsPerSecond() float64 { return float64(r.Calls) / r.Elapsed.Seconds() }

// Measure loads an empty cluster, warms it up, calls onStart, and measures a run with three compactions.
func Measure(members []*harness.Node, config Config, duration time.Duration, onStart func()) (r Result) {
	defer debug.SetGCPercent(debug.SetGCPercent(gcPercent))
	// The last compaction has almost a quarter of the run to finish, and no fourth one starts as the run ends.
	config.CompactInterval = duration * 26 / 100
	if config.Mix == NewPodsMix {
		// Each of the two runs may begin the mix once more.
		config.MaxPods = config.Pods + config.Nodes*int(warmUp+duration)/int(renewInterval)/renewalsPerNewPod + 2
	}
	load := Start(members, config)
	defer load.Close()
	harness.WaitForIdleDisk(members)
	load.Run(min(warmUp, duration/4))
	deviceBefore, deviceErr := DeviceWrittenBytes(members[0].Dir)
	onStart()

	for _, m := range members {
		step.Must(m.ForgetPeak())
		r.CPUSeconds -= m.CPU()
		r.WrittenBytes -= m.NetWritten()
	}
	switches := harness.NewSwitchCounter(members)
	r.GeneratorCPUSeconds -= harness.OwnCPU()
	r.Stats = load.Run(duration, func(running context.Context) {
		for sleep(running, time.Second) {
			switches.Poll()
			var anonymous int64
			for _, m := range members {
				anonymous += m.AnonymousRSS()
			}
			r.PeakAnonymousBytes, r.LastAnonymousBytes = max(r.PeakAnonymousBytes, anonymous), anonymous
		}
	})
	r.GeneratorCPUSeconds += harness.OwnCPU()
	r.ContextSwitches = float64(switches.Poll())
	for _, m := range members {
		r.CPUSeconds += m.CPU()
		r.WrittenBytes += m.NetWritten()
		r.PeakRSSBytes += m.PeakRSS()
	}
	if deviceErr == nil {
		r.DeviceBytes = step.Get(DeviceWrittenBytes(members[0].Dir)) - deviceBefore
	}
	if r.Compactions < 2 {
		step.Failf("the run had %d compactions, want at least 2: it is too short, or the watchers stalled", r.Compactions)
	}
	return r
}
