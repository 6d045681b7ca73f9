package main

import (
	"context"
	"math/rand"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// What those notice who ask for little, while others ask for all that they can get.

// flood has callers on one core list all keys without end, and throw the bytes away.
func flood(c *cluster, r row) (s sample) {
	c.load(2*pageKeys, podName, 100)
	// Long enough that no single hiccup of the machine is the p99.
	wait := func() { time.Sleep(8 * time.Second) }
	all := func(when string) {
		for _, p := range []probe{{"puts", 500}, {"reads", 500}, {"pages", 100}, {bareSyncs, 200}} {
			s.more = append(s.more, c.probe(p, when, wait))
		}
	}
	all(beforeIt)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var lists atomic.Int64
	ended, began := make(chan error), time.Now()
	go func() {
		ended <- step.Try(func() {
			harness.OnOneCore(func() {
				c.calls(r, func(conn *grpc.ClientConn, _ int) {
					q := &pb.RangeRequest{Key: []byte(keyName(0)), RangeEnd: []byte("l")}
					for ctx.Err() == nil {
						var read int
						err := conn.Invoke(ctx, "/etcdserverpb.KV/Range", q, &read, grpc.ForceCodec(harness.Lengths{}))
						if err == nil && read > r.preload*r.size {
							lists.Add(1)
						} else if ctx.Err() == nil {
							step.Failf("a list of %d bytes: %v", read, err)
						}
					}
				})
			})
		})
	}()
	time.Sleep(time.Second)
	all(besideIt)
	s.Rate = float64(lists.Load()) / time.Since(began).Seconds()
	cancel()
	step.Must(<-ended)
	time.Sleep(time.Second)
	s.more = append(s.more, c.puts(500, afterIt, func() { time.Sleep(3 * time.Second) }))
	return s
}

// writeFlood has callers on one core put large values below a prefix of their own, for five seconds.
func writeFlood(c *cluster, r row) (s sample) {
	const pace = 500
	before := c.puts(pace, beforeIt, func() { time.Sleep(3 * time.Second) })
	value := make([]byte, r.size)
	rand.Read(value)
	var puts atomic.Int64
	beside := c.puts(pace, besideIt, func() {
		began := time.Now()
		harness.OnOneCore(func() {
			c.calls(r, func(conn *grpc.ClientConn, i int) {
				for ; time.Since(began) < 5*time.Second; puts.Add(1) {
					ask[*pb.PutResponse](conn, &pb.PutRequest{Key: []byte(podName(i)), Value: value})
				}
			})
		})
		s.Rate = float64(puts.Load()) / time.Since(began).Seconds()
	})
	s.more = []sample{before, beside}
	return s
}
