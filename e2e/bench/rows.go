package main

import (
	"fmt"
	"slices"

	"rusd/e2e/workload/delay"
	"rusd/e2e/workload/k8s"
)

// A row is one line of the table: how the tool is called and on how many members, or what measures in its place.
type row struct {
	name     string
	members  int // 0: one
	clients  int
	total    int
	turns    int              // if there are any, of total requests each: see inTurns
	preload  int              // keys written before the measurement
	key      func(int) string // their names, if not k and a number
	size     int              // of their values, if not 1 KiB
	shuffled bool             // they are written in no order, so that neighbours lie apart in the file
	args     []string
	events   int      // what one of total brings about at the clients, if that is what counts
	beside   []string // a load that goes on meanwhile
	rate     bool     // the tool's latencies say nothing here
	own      func(*cluster, row) sample
	oneCore  bool     // the callers share one, and leave the server the others
	flags    []string // of both servers
	env      []string // of both servers
	as       string   // the version that rusd is, if it matters

	kubernetes *k8s.Config // the workload of a Kubernetes case, whose cluster has mutual TLS
	delays     delay.Config
	serverless func(row) sample // measures in place of own, and no cluster is started

	asked bool // takes long: only when --run is there and matches
	alone bool // only for rusd: too much for etcd, or about its own features
	goals []goal
}

func putArgs(verb string) []string {
	return []string{verb, "--key-size=8", "--key-space-size=100000", "--val-size=256"}
}

// writers are 40 that put at so many a second together for as long as they are let.
func writers(rate int) []string {
	return append(putArgs("put"), "--clients=40", "--conns=40", fmt.Sprintf("--rate=%d", rate), "--total=100000000")
}

// rowsOf returns all cases, with the sizes that the options give.
func rowsOf(o options) []row {
	one := func(consistency string, more ...string) []string {
		return append([]string{"range", keyName(7), "--consistency=" + consistency}, more...)
	}
	unnoticed := goal{besideIt, p99, 1.5, beforeIt}
	noLarger := goal{"", onDisk, 1, ofEtcd}
	noSlower := goal{"", p50, 1, ofEtcd}
	// A hundred keys are loaded with each entry. So the log is let go of as if they had come one by one.
	shortLog := []string{"--snapshot-count", "1000"}
	return slices.Concat(kubernetesRows(o.nodes, o.seconds), overheadRows(o.nodes, o.seconds), memoryRows(o.nodes, o.seconds), apiServerRows(o.seconds), publishedRows(o.seconds, o.objects), []row{
		{name: "put, 1 client", clients: 1, total: 500, turns: 30, args: putArgs("put"),
			goals: []goal{{"", requestsPerSecond, 1.6, ofEtcd}, {"", cpuPerThousand, 0.3, ofEtcd}}},
		{name: "put, 1 client, values of 3,000 bytes", clients: 1, total: 500, turns: 10, args: append(putArgs("put"), "--val-size=3000")},
		{name: "put, 64 clients", clients: 64, total: 50_000, args: putArgs("put")},
		{name: "put, 1,000 clients", clients: 1_000, total: 100_000, args: putArgs("put")},
		{name: "txn-put, 1,000 clients", clients: 1_000, total: 100_000, args: putArgs("txn-put")},
		{name: "range, linearizable, 1,000 clients", clients: 1_000, total: 100_000, preload: 1_000, args: one("l")},
		{name: "range, serializable, 1,000 clients", clients: 1_000, total: 100_000, preload: 1_000, args: one("s")},
		{name: "range, linearizable, 20 clients, beside 40 writers at 5,000/s", clients: 20, total: 40_000, preload: 1_000,
			args: one("l"), beside: writers(5000)},
		// The same readers at a pace that is too much for etcd only, and at one that both keep up:
		// latencies at unlike loads say little.
		{name: "range, linearizable, 20 clients at 3,000/s, beside 40 writers at 5,000/s", clients: 20, total: 20_000, preload: 1_000,
			args: one("l", "--rate=3000"), beside: writers(5000)},
		{name: "range, linearizable, 20 clients at 1,000/s, beside 40 writers at 2,000/s", clients: 20, total: 8_000, preload: 1_000,
			args: one("l", "--rate=1000"), beside: writers(2000)},
		{name: "list of 10,000 keys of 1 KiB, 4 clients", clients: 4, total: 200, preload: 10_000,
			args: []string{"range", "k", "l", "--consistency=l"}},
		{name: "page of 500 keys, out of 300,000", clients: 1, total: 100, preload: 300_000, key: podName, size: 100, own: pages},
		{name: "page of 500 keys, out of 3,000,000", clients: 1, total: 50, preload: 3_000_000, key: podName, size: 100, shuffled: true, own: pages, asked: true,
			goals: []goal{{"", p50, 3.0 / 626, ofEtcd}, {"", p50, 4, absolute}, {readBefore, p50, 1.0 / 236, ofEtcd}}},
		{name: "8 callers who each list 100 MB", clients: 8, total: 24, preload: 100_000, own: lists},
		{name: "8 callers on one core who each list 100 MB", clients: 8, total: 24, preload: 100_000, own: lists, oneCore: true, asked: true,
			goals: []goal{{"", peakMemory, 200.0 / 2690, ofEtcd}, {besideCallers, p99, 6.0 / 137, ofEtcd}}},
		{name: "watch, events to 100 streams of 100 watchers", clients: 100, total: 200, events: 10_000, rate: true,
			args: []string{"watch", "--streams=100", "--watch-per-stream=100", "--watched-key-total=1", "--put-rate=100000"}},
		{name: watchThroughput, clients: 10, total: 2_000, events: 1_000, rate: true,
			args:  []string{"watch", "--streams=10", "--watch-per-stream=100", "--watched-key-total=1", "--put-rate=100000"},
			goals: []goal{{"", requestsPerSecond, 1.3, ofEtcd}}},
		{name: "watch latency, 4 clients, puts at 200/s", clients: 4, total: 1_000, events: 4,
			args: []string{"watch-latency", "--put-rate=200"}},
		{name: "watch latency, 100 clients, puts at 500/s", clients: 100, total: 2_000, events: 100,
			args: []string{"watch-latency", "--put-rate=500"}},
		{name: "watch latency, 10 clients, puts without a pause", clients: 10, total: 500, turns: 30, events: 10,
			args: []string{"watch-latency", "--put-rate=100000"}, goals: []goal{{"", requestsPerSecond, 1.5, ofEtcd}, {"", p99, 0.5, ofEtcd}}},
		{name: "put, 3 members, 1,000 clients", members: 3, clients: 1_000, total: 50_000, args: putArgs("put")},
		{name: "txn-put, 3 members, 1,000 clients", members: 3, clients: 1_000, total: 50_000, args: putArgs("txn-put")},
		{name: "lease keepalive, 1,000 clients", clients: 1_000, total: 100_000, args: []string{"lease-keepalive"}},
		{name: "lease keepalive, 3 members, 1,000 clients", members: 3, clients: 1_000, total: 50_000, args: []string{"lease-keepalive"}},
		{name: "login, 16 clients, bcrypt's cost 10", clients: 16, total: 400, own: logins},
		{name: failoverRow, members: 3, total: o.kills, own: failover},
		{name: fmt.Sprintf("SIGKILL to first read, %d keys", o.keys), total: o.keys, own: restart},

		// Beside other work.
		requestedMaintenance,
		{name: "other work: compaction of a million versions", total: 1_000_000, own: compaction, asked: true,
			goals: []goal{unnoticed}},
		{name: idleCompaction, total: 1_000_000, own: compactionAlone, asked: true, goals: []goal{noSlower}},
		{name: "other work: end of 100,000 leases", total: 100_000, own: expiry, asked: true},
		{name: "other work: end of 100,000 leases, 3 members", members: 3, total: 100_000, own: expiry, asked: true},
		{name: "other work: events beside 10 lists of 5 MB on one connection", clients: 10, total: 400, preload: 100, size: 50_000,
			own: eventsBeside, asked: true},
		{name: "other work: put by JSON, 16 clients", clients: 16, total: 40_000, own: byJSON, asked: true},

		// Beside those who ask for too much, read too little or have a bad disk.
		{name: "overload: 200 callers on one core who list 2 MB without end", clients: 200, total: 200, preload: 2_000, own: flood, asked: true,
			goals: []goal{{"puts at 500/s " + besideIt, p99, 3, "puts at 500/s " + beforeIt},
				{"reads at 500/s " + besideIt, p99, 3, "reads at 500/s " + beforeIt}, {afterIt, p99, 1.5, beforeIt}}},
		{name: "overload: 500 callers on one core who put 32 KiB without end", clients: 500, total: 500, size: 32 << 10, own: writeFlood, asked: true},
		{name: "overload: in 512 MB, 50 callers page through 1 GB and 4 ask for 100 MB", clients: 54, total: 1_000_000, own: confined, asked: true,
			goals: []goal{{"", peakMemory, confinedBytes / mib, absolute}}},
		{name: "overload: 1,000,000 watchers on 1,000 streams", clients: 1_000, total: 1_000_000, own: manyWatchers, asked: true,
			goals: []goal{{"", peakMemory, 500e6 / mib, absolute}}},
		{name: "overload: an event to the last of 10,000 watchers on 100 streams", clients: 100, total: 100, events: 10_000, own: fanOut, asked: true,
			goals: []goal{{"", p50, 20, absolute}}},
		{name: "overload: 10 watchers read nothing of 200 MB, then one reads all", clients: 10, total: 200_000, own: laggards, asked: true,
			goals: []goal{{"", peakMemory, 200, absolute}, {besideIt, p99, 3, beforeIt}}},
		{name: "overload: the leader's disk stalls, to a put under the next", members: 3, total: 1, own: stalledDisk, asked: true,
			goals: []goal{{"", p50, 1000, absolute}, {besideFollower, p99, 1.5, beforeIt}}},

		// With a million keys of 1 KiB.
		{name: "large store: put, 64 clients", clients: 64, total: 300_000, preload: 1_000_000, args: putArgs("put"), asked: true},
		{name: "large store: SIGKILL to first read", preload: 1_000_000, own: restart, asked: true,
			goals: []goal{{"", p50, 1 / 6.5, ofEtcd}, {"", peakMemory, 200.0 / 1861, ofEtcd}, noLarger}},
		{name: "large store: SIGKILL to first read, 3,000,000 keys of 256 bytes", preload: 3_000_000, size: 256, own: restart, asked: true,
			goals: []goal{{"", p50, 2 / 15.4, ofEtcd}, {"", peakMemory, 400.0 / 2083, ofEtcd}, noLarger}},
		{name: restartsRow, preload: 3_000_000, size: 256, own: restarts, asked: true,
			goals: []goal{{"", p50, 2 / 15.4, ofEtcd}, {afterQuiet, p50, 1.5, restartsRow}, {afterCompaction, p50, 1.5, restartsRow},
				{afterCleanStop, p50, 1.5, restartsRow}}},
		{name: "large store: SIGKILL to first read, 10,000,000 keys of 100 bytes", preload: 10_000_000, size: 100, flags: shortLog, own: restart, asked: true,
			goals: []goal{{"", p50, 0.25, ofEtcd}, noLarger}},
		{name: "large store: snapshot", preload: 1_000_000, own: snapshots, asked: true,
			goals: []goal{{"", p50, 1.5, plainCopy}, {"", peakMemory, 1.2, beforeIt}, noSlower}},
		{name: "large store: defragment, with half of the keys gone", preload: 1_000_000, own: defragment, asked: true,
			goals: []goal{unnoticed}},
		{name: idleDefrag, preload: 1_000_000, own: defragmentAlone, asked: true, goals: []goal{noSlower}},
		{name: "large store: a new member gets it", preload: 1_000_000, flags: shortLog, own: join, asked: true,
			goals: []goal{{"", p50, 1.5, plainCopy}}},
		{name: "large store: a new member gets it into memory, at idle priority", preload: 1_000_000, flags: shortLog, own: joinApart, asked: true,
			goals: []goal{unnoticed}},
		{name: "large store: 500,000 keys by RangeStream", preload: 500_000, own: streamed, as: "3.7", asked: true},
		{name: "large store: start on the directory of an etcd, values of 256 bytes", total: 1_000_000, own: takeover, asked: true},
		{name: "as large as the disk allows, up to 100 GB, values of 3,900 bytes", total: 25_000_000, flags: []string{"--quota-backend-bytes", "200000000000"},
			own: fillDisk, asked: true, alone: true},
	})
}
