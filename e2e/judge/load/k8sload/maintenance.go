package k8sload

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/k8s"
)

// NoMaintenanceCommand checks that a cluster under Kubernetes needs no operator.
var NoMaintenanceCommand = harness.Command{
	Name:     "no-maintenance",
	Help:     "half an hour of the Kubernetes workload while the pods grow, shrink and grow: no alarm, level memory, the file shrinks",
	Programs: []harness.Program{harness.Server},
	Run:      runNoMaintenance,
}

const (
	// Memory at the second peak may exceed that at the first by this factor, and at any time by memorySpikeMax.
	memoryGrowthMax  = 1.2
	memorySpikeMax   = 2
	memorySlackBytes = 32 * mib
	// A file may keep this much free space however little is in use: a defragmentation must gain 100 MB.
	freeBytesAllowed = 128 * mib
)

// A phase is a part of the run, at whose end the pods are at their peak or at a tenth of it.
type phase struct {
	name    string
	percent int
	atPeak  bool
}

var (
	firstPeak  = phase{"first peak", 10, true}
	trough     = phase{"trough", 25, false}
	secondPeak = phase{"second peak", 10, true}
	phases     = []phase{{"growth", 25, true}, firstPeak, {"shrinkage", 10, false}, trough, {"regrowth", 20, true}, secondPeak}
)

// A usage is one member's sizes at one time, in bytes.
type usage struct {
	phase            phase
	file, inUse, rss int64
}

func runNoMaintenance(f *harness.Flags) {
	members := f.Int("members", 3, "members")
	nodes := f.Int("nodes", 5000, "Kubernetes nodes")
	duration := f.Duration("duration", 30*time.Minute, "length of the run, at least 20s; compactions are a thirtieth of it apart")
	peakMB := f.Int("peak-mb", 1500, "size of all pods at their peak, in MB")
	quotaMiB := f.Int64("quota-mib", 4096, "the server's quota, in MiB")
	flags := f.String("flags", "", "more flags for the server, separated by spaces")
	f.Parse()
	if min(*members, *peakMB, int(*quotaMiB)) < 1 || *duration < 20*time.Second {
		step.Failf("--members, --peak-mb and --quota-mib must be positive, and --duration at least 20s")
	}
	serverFlags := append([]string{fmt.Sprintf("--quota-backend-bytes=%d", *quotaMiB*mib)}, strings.Fields(*flags)...)
	cluster := harness.Started(k8s.ClusterOptions(f.Rusd, *members, serverFlags...))
	defer harness.StopAll(cluster)
	peakPods := *peakMB * 1e6 / k8s.PodBytes
	// Events expire early in the run, so that both peaks have the same data.
	load := k8s.Start(cluster, k8s.Config{
		Nodes: *nodes, Pods: peakPods / 10, MaxPods: peakPods, CompactInterval: *duration / 30, EventTTL: max(*duration/6, 5*time.Second),
	})
	defer load.Close()

	history := make([][]usage, len(cluster))
	begin := time.Now()
	for _, p := range phases {
		length, pods := *duration*time.Duration(p.percent)/100, peakPods/10
		if p.atPeak {
			pods = peakPods
		}
		step.During(p.name, func() {
			stats := load.Run(length, func(context.Context) { load.ResizePods(pods, length) }, func(running context.Context) {
				for ; running.Err() == nil; time.Sleep(min(length/10, time.Second)) {
					for i, m := range cluster {
						history[i] = append(history[i], inspect(m, p))
					}
				}
			})
			fmt.Printf("%5.0f s  end of %s: %d pods, %d calls, write p99 %.1f ms\n",
				time.Since(begin).Seconds(), p.name, pods, stats.Calls, stats.WriteP99.Seconds()*1000)
		})
		for i, m := range cluster {
			u := inspect(m, p)
			history[i] = append(history[i], u)
			fmt.Printf("         %s: file %d MiB, in use %d MiB, memory %d MiB\n", m.Name, u.file/mib, u.inUse/mib, u.rss/mib)
		}
	}
	step.Get(harness.SameHash(cluster))
	var failures []error
	for i, m := range cluster {
		for _, err := range []error{checkFileShrank(history[i]), checkMemoryLevel(history[i])} {
			if err != nil {
				failures = append(failures, fmt.Errorf("%s: %w", m.Name, err))
			}
		}
	}
	step.Must(errors.Join(failures...))
	fmt.Println("no alarm, memory is level, and every file followed the data down")
}

// inspect measures a member, and fails if it reports an alarm or another error.
func inspect(m *harness.Node, p phase) usage {
	status := step.Get(harness.Ask[*pb.StatusResponse](m, &pb.StatusRequest{}))
	if len(status.Errors) > 0 {
		step.Failf("%s reports %q", m.Name, status.Errors)
	}
	file := step.Get(os.Stat(filepath.Join(m.Dir, "member", "snap", "db")))
	return usage{p, file.Size(), status.DbSizeInUse, m.RSS()}
}

// checkFileShrank requires a time in the trough at which the file has at most half of its earlier size, and is not
// mostly free space.
func checkFileShrank(history []usage) error {
	var largest int64
	var last usage
	for _, u := range history {
		largest = max(largest, u.file)
		if u.phase != trough {
			continue
		}
		if u.file <= largest/2 && u.file-u.inUse <= max(u.inUse, freeBytesAllowed) {
			return nil
		}
		last = u
	}
	return fmt.Errorf("the database file did not follow the data down: it has %d MiB at the end of the trough, with %d MiB in use",
		last.file/mib, last.inUse/mib)
}

// checkMemoryLevel compares the median at the second peak, and the maximum of the run, with the median at the first.
func checkMemoryLevel(history []usage) error {
	var all []int64
	byPhase := map[phase][]int64{}
	for _, u := range history {
		all, byPhase[u.phase] = append(all, u.rss), append(byPhase[u.phase], u.rss)
	}
	first, second, highest := harness.Median(byPhase[firstPeak]), harness.Median(byPhase[secondPeak]), slices.Max(all)
	if float64(second) > float64(first)*memoryGrowthMax+memorySlackBytes || highest > first*memorySpikeMax+memorySlackBytes {
		return fmt.Errorf("memory is not level: %d MiB at the first peak, %d MiB at the second, and %d MiB at most",
			first/mib, second/mib, highest/mib)
	}
	return nil
}
