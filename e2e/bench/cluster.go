package main

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/k8s"
)

const (
	mib       = 1 << 20
	pageBytes = 4096
)

// A cluster is the members of one server that a row measures.
type cluster struct {
	server
	tools string // the directory of etcd's
	nodes []*harness.Node
	parts bool // what was written for is asked, which costs the server some memory
	// releaseDelays ends the row's delays, after the members have stopped.
	releaseDelays func()
}

var usualFlags = []string{"--log-level", "error", "--quota-backend-bytes", "17179869184"}

func start(s server, tools string, r row) *cluster {
	members, flags := max(r.members, 1), slices.Concat(usualFlags, r.flags)
	opts := harness.Opts{Bins: harness.Copies(members, s.path), Extra: flags}
	if r.kubernetes != nil {
		opts = k8s.ClusterOptions(s.path, members, flags...)
	}
	nodes := harness.Cluster(opts)
	for _, n := range nodes {
		n.Env = s.env
	}
	releaseDelays := r.delays.Apply(nodes)
	step.Must(harness.StartAll(nodes, time.Minute))
	return &cluster{server: s, tools: tools, nodes: nodes, releaseDelays: releaseDelays}
}

func (c *cluster) endpoints() string {
	var all []string
	for _, n := range c.nodes {
		all = append(all, n.Addr)
	}
	return strings.Join(all, ",")
}

// revision is that of the store, which each put raises by one.
func (c *cluster) revision() int64 { return step.Get(c.nodes[0].Revision()) }

func keyName(i int) string { return fmt.Sprintf("k%08d", i) }

// load writes n keys with values of a size, up to a hundred to a transaction.
func (c *cluster) load(n int, key func(int) string, size int) {
	batch := min(100, mib/size)
	// Values are parts of this, so that a server which compresses gains nothing from them.
	noise := make([]byte, 1<<20)
	rand.Read(noise)
	harness.Parallel(16, (n+batch-1)/batch, func(part int) {
		txn := &pb.TxnRequest{}
		for i := part * batch; i < min((part+1)*batch, n); i++ {
			at := rand.Intn(len(noise) - size)
			txn.Success = append(txn.Success, harness.Op(&pb.PutRequest{Key: []byte(key(i)), Value: noise[at : at+size]}))
		}
		step.Get(c.nodes[part%len(c.nodes)].Ask(txn))
	})
}

// usage is what the members have taken so far: seconds of CPU, and bytes written, of which the log and etcd's
// database file are parts.
type usage struct{ cpu, written, log, database float64 }

func (c *cluster) used() (u usage) {
	for _, n := range c.nodes {
		u.cpu += n.CPU()
		u.written += n.Written()
		if !c.parts {
			continue
		}
		log, _ := n.Metric("etcd_disk_wal_write_bytes_total")
		// What etcd's took is not told.
		database, isRusd := n.Metric("rusd_checkpoint_bytes_total")
		if !isRusd {
			log /= 2 // etcd counts each byte twice
		}
		u.log += log
		u.database += database
	}
	return u
}

func (c *cluster) forgetPeak() {
	for _, n := range c.nodes {
		step.Must(n.ForgetPeak())
	}
}

// peak sums the most memory that each member has had, in MiB.
func (c *cluster) peak() (sum float64) {
	for _, n := range c.nodes {
		sum += float64(n.PeakRSS()) / mib
	}
	return sum
}

// measured runs requests, and completes their sample with what the members took for them.
func (c *cluster) measured(run func() sample) sample {
	before := c.used()
	s := run()
	after, thousands := c.used(), float64(s.requests)/1000
	s.CPU = (after.cpu - before.cpu) / thousands
	s.Written = (after.written - before.written) / mib / thousands
	s.Log = (after.log - before.log) / mib / thousands
	s.Database = (after.database - before.database) / mib / thousands
	s.RSS = c.peak()
	return s
}

// calls has as many callers as the row has clients, each on a connection of its own, share its requests.
func (c *cluster) calls(r row, call func(conn *grpc.ClientConn, i int)) sample {
	conns := make(chan *grpc.ClientConn, r.clients)
	for i := range r.clients {
		conn := c.nodes[i%len(c.nodes)].Dial()
		defer conn.Close()
		conns <- conn
	}
	took := make([]float64, r.total)
	begin := time.Now()
	harness.Parallel(r.clients, r.total, func(i int) {
		conn := <-conns
		defer func() { conns <- conn }()
		began := time.Now()
		call(conn, i)
		took[i] = milliseconds(began)
	})
	return timed(took, time.Since(begin))
}
