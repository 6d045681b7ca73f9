package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// A selection names one figure of the results for the page.
type selection struct {
	label  string
	row    string
	line   string // how the name of a further line of the row ends; empty for the row itself
	column string
}

// A section is a group of cases. The page gives its method, and those of its figures in which rusd is no better.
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
		"it. The figures of nodes that lead this page have these calls, and the others those of older releases.", figures: []selection{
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
		mediumCPU,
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
		{"Failover after SIGKILL, median", "SIGKILL of one of 3 leaders to the next put", "", p50},
		{"Failover when the leader's disk stalls", stalled, "", p50},
		{"Put p99 while a follower's disk stalls", stalled, besideFollower, p99},
	}},
	{title: "Memory", text: "The Kubernetes workload, with each member in a control group. A group's total includes the page " +
		"cache, of which the kernel reclaims nothing without a limit. The smallest container is the least of some limits from 48 " +
		"to 1,024 MiB with which 2,000 nodes get a write p99 under 50 ms, compactions included. The 250 watchers of a large " +
		"key read nothing while it changes four times; rusd has `--memory-limit=256Mi`.", figures: memoryFigures},
	{title: "Requested maintenance", text: "300,000 keys of 1 KiB are written twice. Then a client compacts, defragments and " +
		"takes a snapshot, while another sends 100 puts a second.", figures: maintenanceFigures},
	{title: "Large stores", text: "The store has a million keys with 1 KiB values, unless stated. [Scale](scale.md) has larger ones.", figures: []selection{
		{"Restart after SIGKILL", largeStart, "", p50},
		{"RSS after that restart", largeStart, "", peakMemory},
		{"Data directory", largeStart, "", onDisk},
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

// The page always shows these figures.
var (
	mediumCPU = selection{"2,000 nodes: CPU time per call", mediumCluster, "", cpuPerThousand}
	// readmeCPU is the README's figure.
	readmeCPU        = selection{"1.38, 2,000 nodes, fsync +8 ms: CPU time per call", slowDiskCluster138, "", cpuPerThousand}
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

// headlines are the ten figures that lead the page, and make the README's chart.
var headlines = []selection{
	{"Median write, 2,000 nodes, fsync +8 ms", slowDiskCluster138, "", p50},
	{"CPU time per call, 5,000 Kubernetes nodes", largeCluster138, "", cpuPerThousand},
	{"RSS with mapped files, 5,000 nodes", largeCluster138, "", peakMemory},
	{"CPU time per put, 1 client", lonePut, "", cpuPerThousand},
	{"CPU time per put, 1,000 clients", manyPuts, "", cpuPerThousand},
	{"Page out of 300,000 keys, median", smallPages, "", p50},
	{"Put p99 while 200 clients list 2 MB", listBurst, "puts at 500/s " + besideIt, p99},
	{"RSS with mapped files, 1 GB restart", largeStart, "", peakMemory},
	{"Restart after SIGKILL, 1 GB store", largeStart, "", p50},
	{"Defragmentation, 1 GB store", defrag, "", p50},
}

// isOnPage reports whether the named row belongs in the page's data file.
func isOnPage(row string) bool {
	shows := func(s section) bool {
		return slices.ContainsFunc(s.figures, func(f selection) bool { return f.row == row })
	}
	return slices.ContainsFunc(sections, shows) || slices.Contains([]string{confinedRow, kubernetesOverhead, putOverhead, lowerBoundName(defaultNodes)}, row)
}

// baselines are parts of the names of lines that measure the machine or the client, and no server.
var baselines = []string{bareLine, theClient, plainCopy, oomKilled, "syncs of a file", "reads of 4 KiB from the file"}

// margin is the share by which rusd must beat the other server to count as better.
const margin = 0.05

// A comparison is one figure of both servers. It is zero for a server that no container was large enough for.
type comparison struct {
	label, column   string
	rusd, reference float64
	// row is the name of the row, and run its results.runLabel.
	row, run string
}

func (c comparison) better() bool {
	if c.rusd == 0 || c.reference == 0 {
		return c.rusd > 0
	}
	if c.column == requestsPerSecond {
		return c.rusd >= c.reference*(1+margin)
	}
	return c.rusd <= c.reference*(1-margin)
}

// texts formats both values in the same unit.
func (c comparison) texts() (rusd, reference string) {
	unit, divisor := " ms", 1.0 // Also CPU seconds per 1,000 requests, which are milliseconds per request.
	switch {
	case c.column == requestsPerSecond:
		unit = "/s"
	case slices.Contains([]string{peakMemory, anonymousMemory, groupMemory, onDisk}, c.column):
		unit = " MiB"
	case c.column == writtenPerThousand || c.column == devicePerThousand:
		unit, divisor = " KiB", 1000.0/1024 // Per request.
	case c.column == contextSwitches:
		unit = ""
	case min(c.rusd, c.reference) >= 1000:
		unit, divisor = " s", 1000
	}
	text := func(value float64) string {
		if value == 0 {
			return "none"
		}
		return rounded(value/divisor) + unit
	}
	return text(c.rusd), text(c.reference)
}

// rounded has three significant digits below 100, and none after the point from there on.
func rounded(value float64) string {
	if value < 100 {
		return strconv.FormatFloat(value, 'g', 3, 64)
	}
	text := strconv.Itoa(int(math.Round(value)))
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// compare reports false unless both servers have the figure.
func (r results) compare(label string, line sample, c column) (comparison, bool) {
	row := line.rowName()
	reference := r.runs()[r.runIndex(row)].Reference
	both := comparison{label, c.head, c.figure(r.Samples, line, rusdName), c.figure(r.Samples, line, reference), row, r.runLabel(row)}
	return both, both.rusd > 0 && both.reference > 0
}

// selected has those of the figures that were measured.
func (r results) selected(figures []selection) (found []comparison) {
	for _, f := range figures {
		i := slices.IndexFunc(r.Samples, func(s sample) bool { return s.is(f.row, f.line) })
		if i < 0 {
			continue
		}
		if both, ok := r.compare(f.label, r.Samples[i], columnNamed(f.column)); ok || f.row == smallestContainer {
			found = append(found, both)
		}
	}
	return found
}

// tally counts all figures of the servers, so that the page's selection cannot hide how often rusd is no better.
func (r results) tally() (all, noBetter int) {
	for _, line := range lines(r.Samples) {
		if slices.ContainsFunc(baselines, func(name string) bool { return strings.Contains(line.Row, name) }) {
			continue
		}
		for _, c := range columns {
			if both, ok := r.compare("", line, c); ok {
				all++
				if !both.better() {
					noBetter++
				}
			}
		}
	}
	return all, noBetter
}

// render returns the page and the README's chart, by their paths.
func render(r results) map[string]string {
	leading := r.selected(headlines)
	var page strings.Builder
	page.WriteString(pageHead + r.table(leading))
	if figures := r.selected(apiServerFigures); len(figures) > 0 {
		page.WriteString("\n## Behind a real API server\n\n" + r.table(figures))
	}
	if figures := r.selected(slices.Concat([]selection{readmeCPU, mediumCPU}, memoryFigures, maintenanceFigures)); len(figures) > 0 {
		page.WriteString("\n## CPU, memory and requested maintenance\n\n" + r.table(figures))
	}
	var noBetter []comparison
	for _, s := range sections {
		noBetter = append(noBetter, slices.DeleteFunc(r.selected(s.figures), comparison.better)...)
	}
	all, count := r.tally()
	fmt.Fprintf(&page, "\n## Where rusd is no better\n\nrusd is worse, or less than %.0f%% better, in %d of the %d figures in the data file.",
		margin*100, count, all)
	if len(noBetter) > 0 {
		page.WriteString(" They include:\n\n" + r.table(noBetter))
	} else {
		page.WriteString("\n")
	}
	page.WriteString(r.overhead() + r.method())
	return map[string]string{pageFile: page.String(), assetsDir + "/summary.svg": chart(r.referenceTitle(), leading)}
}

const pageHead = `# Benchmarks

<!-- Written by "make bench". Edit e2e/bench/page.go, then run: make bench ARGS=--render -->

Lower is better. [results.json](` + resultsFile + `) has all cases and rounds.

`

// method describes the runs, and the groups of cases that they have.
func (r results) method() string {
	text := "\n## Method\n\n" + r.runTables() + `A figure is the median of its rounds. The servers take turns, each case on a fresh data directory. The load comes from
etcd's own benchmark tool where that can generate it. Cases have one member unless stated; RSS is the peak, summed over
the members. A p99 of a few milliseconds can halve or double between runs.

RSS flatters rusd: it counts etcd's mapped database file, but not the page cache that rusd reads through, and the kernel
can reclaim both. Compare anonymous memory, which it cannot reclaim, and the control group's total.
`
	for _, s := range sections {
		if len(r.selected(s.figures)) > 0 {
			text += fmt.Sprintf("\n**%s.** %s\n", s.title, s.text)
		}
	}
	return text
}

func (r results) table(figures []comparison) string {
	text := r.tableHead("Measure", rusdName, r.referenceTitle())
	for _, c := range figures {
		rusd, reference := c.texts()
		text += fmt.Sprintf("| %s | %s | %s |%s\n", c.label, rusd, reference, r.runCell(c.row))
	}
	return text
}
