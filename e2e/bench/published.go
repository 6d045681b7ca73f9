package main

import (
	"cmp"
	"fmt"
	"syscall"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/k8s"
)

// The rates and sizes of the largest published Kubernetes clusters, on one machine.

const (
	gkeRow = "largest clusters: GKE's rate, 15,000 watched writes a second at 1 member"
	eksRow = "largest clusters: EKS's objects of 3 KB, a new member gets them"

	// How the names of their further lines end.
	objectsLine      = "– objects"
	duringCompaction = "during the compaction"
	compactionLine   = "– physical compaction of a tenth"
	defragLine       = "– defragmentation"

	gkeNodes       = 130_000
	eksObjects     = 10_000_000
	eksObjectBytes = 3000
)

// publishedRows take seconds for GKE's rate. objects limits EKS's size; with 0 only the disk does.
func publishedRows(seconds, objects int) []row {
	// A run also ends with the calls in flight and the watchers' last events, so its rate is just below the schedule's.
	const gkeRateMin = 14_900
	noStall := func(line string) goal { return goal{line, longest, 100, absolute} }
	return []row{
		{name: gkeRow, total: seconds, own: kubernetesLoad, asked: true,
			kubernetes: &k8s.Config{Nodes: gkeNodes, Pods: usualPods, Traffic: k8s.Traffic138, Mix: k8s.NewPodsMix},
			goals:      []goal{{"", requestsPerSecond, gkeRateMin, absolute}, {"", p99, 50, absolute}}},
		{name: eksRow, total: cmp.Or(objects, eksObjects), own: largestStores(), asked: true,
			flags: []string{"--snapshot-count", "1000", "--quota-backend-bytes", "200000000000"},
			goals: []goal{{"", p50, 3, plainCopy}, noStall(besideIt), noStall(duringCompaction), noStall(duringDefrag)}},
	}
}

// objectsThatFit returns how many of the wanted objects leave the disk room for three copies: the leader's, a new
// member's, and the plain copy. It rounds down to whole millions.
func objectsThatFit(wanted int, freeBytes int64) int {
	// An object takes a page. The rest is for tree nodes, the rewritten tenth and the WALs.
	const bytesPerObject, million = 3 * pageBytes * 5 / 4, 1_000_000
	fitting := int(freeBytes / bytesPerObject)
	if fitting >= million {
		fitting -= fitting % million
	}
	return min(wanted, fitting)
}

// largestStores returns a measurement that sizes the store at its first run, so that all servers get as many objects.
func largestStores() func(*cluster, row) sample {
	objects := 0
	return func(c *cluster, r row) sample {
		if objects == 0 {
			var disk syscall.Statfs_t
			step.Must(syscall.Statfs(c.nodes[0].Dir, &disk))
			objects = objectsThatFit(r.total, int64(disk.Bavail)*int64(disk.Bsize))
		}
		return largestStore(c, r, objects)
	}
}

// largestStore has a member join, and then compacts and defragments the leader, each beside puts.
func largestStore(c *cluster, r row, objects int) sample {
	fmt.Printf("  %s gets %s objects\n", c.name, rounded(float64(objects)))
	c.load(objects, podName, eksObjectBytes)
	c.load(objects/10, func(i int) string { return podName(10 * i) }, eksObjectBytes)
	harness.WaitForIdleDisk(c.nodes)
	onDisk := mibIn(c.nodes[0].Dir)

	s := join(c, r)
	s.Disk = onDisk
	for _, member := range ask[*pb.MemberListResponse](c.nodes[0].Conn(), &pb.MemberListRequest{}).Members {
		if member.IsLearner {
			ask[*pb.MemberRemoveResponse](c.nodes[0].Conn(), &pb.MemberRemoveRequest{ID: member.ID})
		}
	}
	harness.WaitForIdleDisk(c.nodes)
	var compacted, defragmented sample
	besideCompaction := c.puts(joinPace, duringCompaction, func() { compacted = c.compact() })
	besideDefrag := c.puts(joinPace, duringDefrag, func() { defragmented = c.defragment() })
	compacted.Row, defragmented.Row = compactionLine, defragLine
	s.more = append(s.more, sample{Row: objectsLine, Objects: objects}, compacted, besideCompaction, defragmented, besideDefrag)
	return s
}
