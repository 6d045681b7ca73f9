// Package manyclients brings many clients to one member that may open few files, and many leases to one connection.
package manyclients

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "crowd",
	Help:     "5,000 watching clients under a soft limit of 1,024 files; 100,000 leases kept alive on one connection",
	Programs: []harness.Program{harness.Server},
	Run:      run,
}

const (
	softFiles  = 1024 // what a shell, or a unit without LimitNOFILE, lets a process open at first
	prefix     = "c/"
	putsPerSec = 10
	workers    = 64
	ttl        = 90 // seconds; each lease is renewed three times as often
)

func run(f *harness.Flags) {
	clients := f.Int("clients", 5_000, "clients with a connection and a watch each")
	watched := f.Duration("watch-for", 30*time.Second, "how long there are puts for them")
	leases := f.Int("leases", 100_000, "leases, each with a keep-alive stream of its own on the one connection")
	kept := f.Duration("keep-for", 10*time.Minute, "how long they are kept alive")
	f.Parse()
	nodes := harness.Cluster(harness.Opts{Bins: []string{f.Rusd}})
	n := nodes[0]
	limited := fmt.Sprintf(`ulimit -Sn %d; exec "$0" "$@"`, softFiles)
	n.Bin, n.Args = "/bin/sh", append([]string{"-c", limited, n.Bin}, n.Args...)
	step.Must(harness.StartAll(nodes, time.Minute))
	step.During(fmt.Sprintf("%d clients", *clients), func() { watchers(n, *clients, *watched) })
	step.During(fmt.Sprintf("%d leases", *leases), func() { keepers(n, *leases, *kept) })
}

// watchers have to get each of the puts, and keep the connection that they began with.
func watchers(n *harness.Node, clients int, span time.Duration) {
	streams := make([]pb.Watch_WatchClient, clients)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	watch := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "\xff")}
	harness.Parallel(workers, clients, func(i int) {
		// One connection is one client: gRPC connects it anew only when it has broken.
		conn := n.Dial()
		context.AfterFunc(ctx, func() { conn.Close() })
		streams[i] = step.Get(pb.NewWatchClient(conn).Watch(ctx))
		step.Must(streams[i].Send(harness.CreateWatch(watch)))
		if !step.Get(streams[i].Recv()).Created {
			step.Failf("a watch was not created")
		}
	})
	puts := int(span.Seconds() * putsPerSec)
	var events atomic.Int64
	ended := make(chan error, clients)
	for _, s := range streams {
		go func() {
			for got := 0; got < puts; {
				r, err := s.Recv()
				if err != nil {
					ended <- err
					return
				}
				got += len(r.Events)
				events.Add(int64(len(r.Events)))
			}
			ended <- nil
		}()
	}
	tick := time.NewTicker(time.Second / putsPerSec)
	defer tick.Stop()
	for i := range puts {
		step.Get(n.Put(fmt.Sprint(prefix, i), []byte("v")))
		<-tick.C
	}
	late := time.After(time.Minute)
	for range clients {
		select {
		case err := <-ended:
			step.Mustf(err, "a stream ended")
		case <-late:
			step.Failf("%d events of %d came", events.Load(), puts*clients)
		}
	}
	fmt.Printf("%d clients, soft limit of %d files: nobody disconnected, %d events\n", clients, softFiles, events.Load())
}

// keepers renew their leases on streams of one connection, as clients of Kubernetes used to.
func keepers(n *harness.Node, leases int, span time.Duration) {
	conn := n.Dial()
	defer conn.Close()
	client := pb.NewLeaseClient(conn)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	streams := make([]pb.Lease_LeaseKeepAliveClient, leases)
	harness.Parallel(workers, leases, func(i int) {
		step.Get(client.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(i + 1), TTL: ttl}))
		streams[i] = step.Get(client.LeaseKeepAlive(ctx))
	})
	begin, renewals := time.Now(), 0
	for time.Since(begin) < span {
		round := time.Now()
		step.During(fmt.Sprintf("after %v", time.Since(begin).Round(time.Second)), func() {
			harness.Parallel(workers, leases, func(i int) {
				step.Must(streams[i].Send(&pb.LeaseKeepAliveRequest{ID: int64(i + 1)}))
				if r := step.Get(streams[i].Recv()); r.TTL != ttl {
					step.Failf("lease %d has %d s", r.ID, r.TTL)
				}
			})
		})
		renewals += leases
		time.Sleep(min(ttl*time.Second/3-time.Since(round), span-time.Since(begin)))
	}
	left := step.Get(client.LeaseLeases(ctx, &pb.LeaseLeasesRequest{}))
	if len(left.Leases) != leases {
		step.Failf("%d leases are left", len(left.Leases))
	}
	fmt.Printf("%d leases on one connection: all alive after %v, %d renewals\n", leases, time.Since(begin).Round(time.Second), renewals)
}
