package main

import (
	"fmt"
	"math"
	"sort"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
	"rusd/e2e/workload/k8s"
)

// The rows about memory. The first two need root, for control groups.
const (
	kubernetesMemory  = "memory: 3 members, Kubernetes workload"
	smallestContainer = "memory: smallest container for a member, two fifths of the nodes"
	largeKeyRow       = "memory: 250 watchers of a 2.3 MB key"
)

// containerSizes are the limits that are tried, in MiB.
var containerSizes = []int64{48, 64, 96, 128, 192, 256, 384, 512, 768, 1024}

// heldP99 is the write latency below which a member counts as holding its load, in milliseconds.
const heldP99 = 50

func memoryRows(nodes, seconds int) []row {
	newRow := func(name string, nodes int, own func(*cluster, row) sample, goals ...goal) row {
		config := &k8s.Config{Nodes: nodes, Pods: usualPods}
		return row{name: name, members: 3, total: seconds, kubernetes: config, own: own, goals: goals, asked: true}
	}
	return []row{
		newRow(kubernetesMemory, nodes, memoryWithCache, goal{"", anonymousMemory, 0.6, ofEtcd}),
		newRow(smallestContainer, mediumNodes(nodes), smallestLimit),
		{name: largeKeyRow, total: 1, own: largeKey, asked: true, goals: []goal{{"", peakMemory, 320, absolute}},
			flags: []string{workload.LargeKeyFlag}, env: []string{"ETCD_MEMORY_LIMIT=256Mi"}},
	}
}

// inContainers measures a Kubernetes row on a new cluster, whose members each have a control group with this limit.
func inContainers(c *cluster, r row, limitBytes int64) (s sample, err error) {
	harness.Discard(c.nodes)
	c.nodes = harness.Cluster(k8s.ClusterOptions(c.path, r.members, usualFlags...))
	var groups []*harness.Group
	for _, n := range c.nodes {
		groups = append(groups, harness.MemoryGroup(limitBytes))
		groups[len(groups)-1].Hold(n)
	}
	err = step.Try(func() {
		step.Must(harness.StartAll(c.nodes, time.Minute))
		s = kubernetesLoad(c, r)
	})
	for i, group := range groups {
		s.Group += float64(group.Peak()) / mib
		c.nodes[i].Kill()
		group.Close()
	}
	return s, err
}

// memoryWithCache also counts the page cache, of which no limit makes the kernel reclaim any.
func memoryWithCache(c *cluster, r row) sample {
	s := step.Get(inContainers(c, r, math.MaxInt64))
	return sample{Anonymous: s.Anonymous, Group: s.Group}
}

// smallestLimit searches containerSizes for the least with which a run has no error and a p99 below heldP99.
func smallestLimit(c *cluster, r row) sample {
	i := sort.Search(len(containerSizes), func(i int) bool {
		s, err := inContainers(c, r, containerSizes[i]*mib)
		fmt.Printf("  %s in %d MiB: p99 %.1f ms, error: %.100v\n", c.name, containerSizes[i], s.P99, err)
		return err == nil && s.P99 < heldP99
	})
	if i == len(containerSizes) {
		return sample{wrong: "no container is large enough"}
	}
	return sample{Group: float64(containerSizes[i])}
}

func largeKey(c *cluster, _ row) sample {
	workload.WatchLargeKey(c.nodes[0])
	return sample{RSS: c.peak()}
}
