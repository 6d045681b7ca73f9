package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/k8s"
)

// The cost of the statistics and of the audit log. A few percent are less than the noise between two runs, so three
// members with different flags are measured at the same time, or in short turns.

const (
	kubernetesOverhead = "statistics and audit log: Kubernetes, 1 member"
	putOverhead        = "statistics and audit log: put, 64 clients"
	withoutStatistics  = "– without statistics"
	withAuditLog       = "– with the audit log"
	overheadTurns      = 40
)

// overheadRows use half of the nodes, so that three members and their clients fit into two cores.
func overheadRows(nodes, seconds int) []row {
	config := k8s.Config{Nodes: nodes / 2, Pods: usualPods / 10}
	return []row{
		{name: kubernetesOverhead, total: seconds, kubernetes: &config, own: overheadUnderKubernetes, alone: true},
		{name: putOverhead, clients: 64, total: 3_000, own: overheadOfPuts, alone: true},
	}
}

// withVariants gets the CPU time per 1,000 calls of the row's member, of one without statistics, and of one with an
// audit log.
func withVariants(c *cluster, r row, measure func(variants []*cluster) []float64) sample {
	dir := step.Get(os.MkdirTemp("", "rusd-audit-"))
	defer os.RemoveAll(dir)
	variants := []*cluster{c}
	for _, flag := range []string{"--call-statistics=false", "--audit-log=" + filepath.Join(dir, "audit.log")} {
		r.flags = []string{flag}
		variant := start(c.server, c.tools, r)
		defer harness.Discard(variant.nodes)
		variants = append(variants, variant)
	}
	cpu := measure(variants)
	return sample{CPU: cpu[0], more: []sample{{Row: withoutStatistics, CPU: cpu[1]}, {Row: withAuditLog, CPU: cpu[2]}}}
}

func overheadUnderKubernetes(c *cluster, r row) sample {
	return withVariants(c, r, func(variants []*cluster) []float64 {
		cpu := make([]float64, len(variants))
		harness.Parallel(len(variants), len(variants), func(i int) { cpu[i] = kubernetesLoad(variants[i], r).CPU })
		return cpu
	})
}

func overheadOfPuts(c *cluster, r row) sample {
	value := make([]byte, 256)
	return withVariants(c, r, func(variants []*cluster) []float64 {
		turns := make([][]float64, len(variants))
		for turn := range overheadTurns * len(variants) {
			// The order rotates, so that no member always follows the same other one.
			i := (turn + turn/len(variants)) % len(variants)
			before := variants[i].used().cpu
			variants[i].calls(r, func(conn *grpc.ClientConn, n int) {
				ask[*pb.PutResponse](conn, &pb.PutRequest{Key: []byte(podName(n)), Value: value})
			})
			// The audit log is written a moment later.
			time.Sleep(20 * time.Millisecond)
			turns[i] = append(turns[i], (variants[i].used().cpu-before)/float64(r.total)*1000)
		}
		return []float64{harness.Median(turns[0]), harness.Median(turns[1]), harness.Median(turns[2])}
	})
}

// overhead is the page's section on these rows; empty if the run has none of them.
func (r results) overhead(runs []int) string {
	var lines strings.Builder
	for _, s := range []selection{{label: "The Kubernetes workload on one member", row: kubernetesOverhead}, {label: "Puts of 64 clients", row: putOverhead}} {
		cpu := func(line sample) float64 { return columnNamed(cpuPerThousand).figure(r.Samples, line, rusdName) }
		usual, off, audited := cpu(sample{Row: s.row}), cpu(sample{Row: withoutStatistics, Of: s.row}), cpu(sample{Row: withAuditLog, Of: s.row})
		if min(usual, off, audited) > 0 {
			fmt.Fprintf(&lines, "- %s: %+.1f%% for the statistics, %+.1f%% for an audit log (run %d).\n",
				s.label, (usual/off-1)*100, (audited/usual-1)*100, r.runNumber(runs, s.row))
		}
	}
	if lines.Len() == 0 {
		return ""
	}
	return "\n## Cost of the statistics and the audit log\n\nThe table's figures are with the statistics and without an audit log. " +
		"They change rusd's CPU time per call as follows.\n\n" + lines.String()
}
