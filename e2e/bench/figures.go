package main

import "slices"

// Which figures the pages show, and how their cases are described.

// A selection names one figure of the results for the page.
type selection struct {
	label  string
	row    string
	line   string // how the name of a further line of the row ends; empty for the row itself
	column string
}

// A section is a group of cases, with their method. The page also shows those of its figures in which rusd is no better.
type section struct {
	title, text string
	figures     []selection
}

const (
	smallPages      = "page of 500 keys, out of 300,000"
	largePages      = "page of 500 keys, out of 3,000,000"
	lonePut         = "put, 1 client"
	manyPuts        = "put, 1,000 clients"
	clusterPuts     = "put, 3 members, 1,000 clients"
	hugeLists       = "8 callers on one core who each list 100 MB"
	listBurst       = "overload: 200 callers on one core who list 2 MB without end"
	slowWatch       = "overload: 10 watchers read nothing of 200 MB, then one reads all"
	stalled         = "overload: the leader's disk stalls, to a put under the next"
	largeStart      = "large store: SIGKILL to first read"
	restartsRow     = "large store: restarts, 3,000,000 keys of 256 bytes"
	watchThroughput = "watch, events to 10 streams of 100 watchers"
	defrag          = "large store: defragment, with half of the keys gone"
	compacting      = "other work: compaction of a million versions"
	idleDefrag      = "large store: defragment without other clients"
	idleCompaction  = "other work: compaction without other clients"
	failoverRow     = "SIGKILL of one of 3 leaders to the next put"
	joinRow         = "large store: a new member gets it"
	confinedRow     = "overload: in 512 MB, 50 callers page through 1 GB and 4 ask for 100 MB"
	oomKilled       = "– until the kernel ends it"
)

var (
	largeCluster    = pacedName(defaultNodes)
	mediumCluster   = pacedName(mediumNodes(defaultNodes))
	smallCluster    = pacedName(defaultNodes / 10)
	slowDiskCluster = delayedName(defaultNodes, slowDiskDelays)
	zonedCluster    = delayedName(defaultNodes, zoneDelays)
	distantCluster  = delayedName(defaultNodes, regionDelays)

	largeCluster138    = name138(largeCluster)
	slowDiskCluster138 = name138(slowDiskCluster)
)

var sections = []section{
	{title: "Kubernetes 1.38", text: "The Kubernetes workload below, with that release's calls: transactions have no else " +
		"branch, watches have no previous values, and a read gets the revision and waits until its client's watch has reached " +
		"it. The page's first figures have these calls, unless they name 1.37.", figures: []selection{
		{"1.38, 5,000 nodes: CPU time per call", largeCluster138, "", cpuPerThousand},
		{"1.38, 5,000 nodes: write p99", largeCluster138, "", p99},
		{"1.38, 5,000 nodes: consistent read median", largeCluster138, readsLine, p50},
		{"1.38, fsync +8 ms: write median", slowDiskCluster138, "", p50},
		{"1.38, fsync +8 ms: consistent read median", slowDiskCluster138, readsLine, p50},
	}},
	{title: "Behind a real API server", text: "kube-apiserver 1.37 uses one follower of three. Clients update lease objects, " +
		"list a resource that nobody writes, and get its object, each 50 times a second. Figures are medians at those clients.",
		figures: apiServerFigures},
	{title: "Kubernetes workload", text: "Each node renews a lease object of 500 bytes every 10 s. For every ten " +
		"renewals there are two updates of 6 KiB pods, two new events and two reads, of which one in 50 lists a namespace of " +
		"100 pods: 5,000 nodes make 800 calls a second. Writes are compare-and-swap transactions, and three clients watch all " +
		"leases and pods with previous values. Clients and peers use mutual TLS, and a run has three compactions. Latency " +
		"counts from when a call was due. Unless stated, there are three members and 30,000 pods, and costs are summed over " +
		"the members. The client is synthetic. Bytes that the processes write are from `/proc/PID/io`; the block device's " +
		"counter adds the file system's journal and metadata. The data file's lower bound is the cost of three single-threaded " +
		"processes that do only Raft's I/O for the same writes, without TLS, gRPC, a store or reads.", figures: []selection{
		{"5,000 nodes: CPU time per call", largeCluster, "", cpuPerThousand},
		{"5,000 nodes: written to the device per call", largeCluster, "", devicePerThousand},
		{"5,000 nodes: written by the processes per call", largeCluster, "", writtenPerThousand},
		{"5,000 nodes: context switches per call", largeCluster, "", contextSwitches},
		{"5,000 nodes: write p99", largeCluster, "", p99},
		{"5,000 nodes: RSS", largeCluster, "", peakMemory},
		{"2,000 nodes: CPU time per call", mediumCluster, "", cpuPerThousand},
		{"500 nodes: CPU time per call", smallCluster, "", cpuPerThousand},
		{"500 nodes: written to the device per call", smallCluster, "", devicePerThousand},
		{"500 nodes: written by the processes per call", smallCluster, "", writtenPerThousand},
		{"500 nodes: context switches per call", smallCluster, "", contextSwitches},
		{"500 nodes: write p99", smallCluster, "", p99},
		{"No pauses: calls", unpacedCluster, "", requestsPerSecond},
		{"No pauses, 1 member: calls", unpacedSingle, "", requestsPerSecond},
		{"No pauses, 1 member: CPU time per call", unpacedSingle, "", cpuPerThousand},
		{"No pauses, 1 member, 150,000 pods: CPU time per call", unpacedLarge, "", cpuPerThousand},
		{"No pauses, 1 member, 150,000 pods: RSS", unpacedLarge, "", peakMemory},
	}},
	{title: "The largest published clusters", text: "These are those clusters' rates and sizes on one machine, and not those " +
		"clusters. Google's GKE cluster of 130,000 nodes made 13,000 lease updates and 1,000 new pods a second. Here one member " +
		"gets them as 1.38's transactions, with two writes of 6 KiB for each pod, all fsynced and each watched by three clients. A " +
		"server that falls behind gets no more calls after the measured time. Amazon's EKS cluster of 100,000 nodes had 10 " +
		"million objects. Here the store has as many of 3 KB as the disk holds three times, and a tenth are written twice. A new " +
		"member on the same disk gets it; then the leader compacts and defragments. Another client sends 500 puts a second. " +
		"A put that fails counts as 7 s, which is etcd's timeout.",
		figures: slices.Concat(gkeFigures, eksFigures)},
	{title: "Network disks and distant members", text: "The Kubernetes workload with 2,000 nodes, or 320 calls a " +
		"second. The delays are simulated, in the same way for both servers: a seccomp filter holds each fsync, and a TCP proxy " +
		"delays the traffic between members. Clients are not delayed. Reads are of one pod, and go to all three members.", figures: []selection{
		{"fsync +8 ms: write median", slowDiskCluster, "", p50},
		{"fsync +8 ms: write p99", slowDiskCluster, "", p99},
		{"fsync +2 ms, peers +0.5 ms each way: write median", zonedCluster, "", p50},
		{"fsync +2 ms, peers +0.5 ms each way: write p99", zonedCluster, "", p99},
		{"30 ms round trip: write median", distantCluster, "", p50},
		{"30 ms round trip: linearizable read median", distantCluster, readsLine, p50},
		{"30 ms round trip: linearizable read p99", distantCluster, readsLine, p99},
	}},
	{title: "Kubernetes-style lists", text: "The client pages as kube-apiserver does: 500 keys at a time, at a fixed revision, with keys " +
		"and values of 100 bytes. The 3 million keys are written in random order. etcd counts all remaining keys for " +
		"every page. This is a synthetic client, not a Kubernetes cluster.", figures: []selection{
		{"Page out of 300,000 keys, median", smallPages, "", p50},
		{"RSS while paging 300,000 keys", smallPages, "", peakMemory},
		{"Page out of 3 million keys, median", largePages, "", p50},
		{"The same page again, median", largePages, readBefore, p50},
		{"RSS while paging 3 million keys", largePages, "", peakMemory},
	}},
	{title: "Writes, reads and watches", text: "Puts have 256-byte values and are fsynced.", figures: []selection{
		{"Puts, 1 client", lonePut, "", requestsPerSecond},
		{"Put p99, 1 client", lonePut, "", p99},
		{"CPU time per put, 1 client", lonePut, "", cpuPerThousand},
		{"Puts, 1,000 clients", manyPuts, "", requestsPerSecond},
		{"CPU time per put, 1,000 clients", manyPuts, "", cpuPerThousand},
		{"Puts, 1,000 clients, 3 members", clusterPuts, "", requestsPerSecond},
		{"Linearizable reads, 1,000 clients", "range, linearizable, 1,000 clients", "", requestsPerSecond},
		{"Lease keep-alives, 1,000 clients", "lease keepalive, 1,000 clients", "", requestsPerSecond},
		{"Watch events to 10 clients", "watch latency, 10 clients, puts without a pause", "", requestsPerSecond},
		{"Watch events to 10 streams of 100 watchers", watchThroughput, "", requestsPerSecond},
		{"One event to 10,000 watchers, median", "overload: an event to the last of 10,000 watchers on 100 streams", "", p50},
		{"RSS with 1 million watchers", "overload: 1,000,000 watchers on 1,000 streams", "", peakMemory},
		{"Put median at 500/s, 3 members", stalled, beforeIt, p50},
		{"Put p99 at 500/s, 3 members", stalled, beforeIt, p99},
		{"Put p99 at 500/s, 1 member, empty store", slowWatch, beforeIt, p99},
	}},
	{title: "Overload and failures", text: "Put latency is that of a separate client at 500 puts/s.", figures: []selection{
		{"Put p99 while 200 clients list 2 MB", listBurst, "puts at 500/s " + besideIt, p99},
		{"Put p99 while 8 clients list 100 MB", hugeLists, besideCallers, p99},
		{"RSS while 8 clients list 100 MB", hugeLists, "", peakMemory},
		{"RSS with 10 watchers 200 MB behind", slowWatch, "", peakMemory},
		{"Failover after SIGKILL, median", failoverRow, "", p50},
		{"Failover when the leader's disk stalls", stalled, "", p50},
		{"Put p99 while a follower's disk stalls", stalled, besideFollower, p99},
	}},
	{title: "Memory", text: "The Kubernetes workload, with each member in a control group. A group's total includes the page " +
		"cache, of which the kernel reclaims nothing without a limit. The smallest container is the least of some limits from 48 " +
		"to 1,024 MiB with which 2,000 nodes get a write p99 under 50 ms, compactions included. The 250 watchers of a large " +
		"key read nothing while it changes four times; rusd has `--memory-limit=256Mi`.", figures: memoryFigures},
	{title: "Requested maintenance", text: "300,000 keys of 1 KiB are written twice. Then a client compacts, defragments and " +
		"takes a snapshot, while another sends 100 puts a second.", figures: maintenanceFigures},
	{title: "Large stores", text: "The store has a million keys with 1 KiB values, unless stated. [Scale](../scale.md) has larger ones.", figures: []selection{
		{"Restart after SIGKILL", largeStart, "", p50},
		{"RSS after that restart", largeStart, "", peakMemory},
		{"Data directory of a million keys", largeStart, "", onDisk},
		{"Restart, 3 million keys, killed after writes", restartsRow, "", p50},
		{"Restart, 3 million keys, killed after ten quiet seconds", restartsRow, afterQuiet, p50},
		{"Restart, 3 million keys, killed after a compaction", restartsRow, afterCompaction, p50},
		{"Restart, 3 million keys, after a clean stop", restartsRow, afterCleanStop, p50},
		{"Saving a snapshot", "large store: snapshot", "", p50},
		{"Streaming a snapshot without saving it", "large store: snapshot", "keeps nothing", p50},
		{"A new member catches up", joinRow, "", p50},
		{"Put median while a member catches up", joinRow, besideIt, p50},
		{"Put p99 while a member catches up", joinRow, besideIt, p99},
		{"Defragmentation", defrag, "", p50},
		{"Defragmentation without other clients", idleDefrag, "", p50},
		{"Put p99 during defragmentation", defrag, besideIt, p99},
		{"Compaction of 1 million revisions", compacting, "", p50},
		{"Compaction without other clients", idleCompaction, "", p50},
		{"Put p99 during compaction", compacting, besideIt, p99},
	}},
}

var (
	largeRestart      = selection{"Restart after SIGKILL, 1 GB store", largeStart, "", p50}
	largeDefrag       = selection{"Defragmentation, 1 GB store", defrag, "", p50}
	putAndListFigures = []selection{
		{"CPU time per put, 1 client", lonePut, "", cpuPerThousand},
		{"CPU time per put, 1,000 clients", manyPuts, "", cpuPerThousand},
		{"Page out of 300,000 keys, median", smallPages, "", p50},
		{"Put p99 while 200 clients list 2 MB", listBurst, "puts at 500/s " + besideIt, p99},
	}
	gkeFigures = []selection{
		{"Writes, of 15,000 a second", gkeRow, "", requestsPerSecond},
		{"Write p99", gkeRow, "", p99},
		{"CPU time per write", gkeRow, "", cpuPerThousand},
	}
	eksFigures = []selection{
		{"A new member serves", eksRow, "", p50},
		{"Longest put meanwhile", eksRow, besideIt, longest},
		{"Longest put during a compaction", eksRow, duringCompaction, longest},
		{"Longest put during a defragmentation", eksRow, duringDefrag, longest},
	}
	// readmeCPU is the README's figure.
	readmeCPU        = selection{"2,000 nodes, fsync +8 ms: CPU time per call", slowDiskCluster138, "", cpuPerThousand}
	apiServerFigures = []selection{
		{"List of a quiet resource", nearAPIServer, "", p50},
		{"30 ms round trip between members: list", distantAPIServer, "", p50},
		{"30 ms round trip between members: get", distantAPIServer, getsLine, p50},
		{"30 ms round trip between members: update", distantAPIServer, updatesLine, p50},
	}
	memoryFigures = []selection{
		{"5,000 nodes: anonymous memory at the end", kubernetesMemory, "", anonymousMemory},
		{"5,000 nodes: with the page cache", kubernetesMemory, "", groupMemory},
		{"2,000 nodes: smallest container for a member", smallestContainer, "", groupMemory},
		{"RSS with 250 watchers of a 2.3 MB key", largeKeyRow, "", peakMemory},
	}
	maintenanceFigures = []selection{
		{"Defragmentation of 400 MiB", requestedRow, "", p50},
		{"Physical compaction of 300,000 revisions", requestedRow, requestedCompact, p50},
		{"Longest put during the defragmentation", requestedRow, duringDefrag, longest},
		{"Longest put during a snapshot", requestedRow, duringSnapshot, longest},
	}
)

// pageGroups are the page's table. OBJECTS in a title stands for the size of the store in the row of EKS.
var pageGroups = []section{
	{title: "Kubernetes workload, 3 members", figures: []selection{
		{"2,000 nodes, fsync +8 ms: median write", slowDiskCluster138, "", p50},
		readmeCPU,
		{"5,000 nodes: CPU time per call", largeCluster138, "", cpuPerThousand},
		{"5,000 nodes: anonymous memory", largeCluster138, "", anonymousMemory},
		{"5,000 nodes, 1.37's calls: memory with the page cache", kubernetesMemory, "", groupMemory},
		{"2,000 nodes, 1.37's calls: smallest container for a member", smallestContainer, "", groupMemory},
	}},
	{title: "Behind a real API server", figures: apiServerFigures},
	{title: "The rate of GKE's 130,000 nodes, 1 member", figures: gkeFigures},
	{title: "OBJECTS objects of 3 KB, of EKS's 10,000,000", figures: eksFigures},
	{title: "Puts and lists, 1 member", figures: putAndListFigures},
	{title: "Failures and maintenance", figures: []selection{
		{"Failover after SIGKILL, median", failoverRow, "", p50},
		largeRestart,
		largeDefrag,
		{"Longest put while 400 MiB are defragmented", requestedRow, duringDefrag, longest},
		{"Physical compaction of 300,000 revisions", requestedRow, requestedCompact, p50},
	}},
}

// headlines are the ten figures of the README's chart.
var headlines = slices.Concat([]selection{
	{"Median write, 2,000 nodes, fsync +8 ms", slowDiskCluster138, "", p50},
	{"CPU time per call, 5,000 Kubernetes nodes", largeCluster138, "", cpuPerThousand},
	{"Anonymous memory, 5,000 nodes", largeCluster138, "", anonymousMemory},
	{"List behind a real API server, median", nearAPIServer, "", p50},
}, putAndListFigures, []selection{largeRestart, largeDefrag})

// isOnPage reports whether the named row belongs in the page's data file.
func isOnPage(row string) bool {
	shows := func(s section) bool {
		return slices.ContainsFunc(s.figures, func(f selection) bool { return f.row == row })
	}
	return slices.ContainsFunc(sections, shows) || slices.Contains([]string{confinedRow, kubernetesOverhead, putOverhead, lowerBoundName(defaultNodes)}, row)
}
