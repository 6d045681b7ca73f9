package kill

import (
	"fmt"
	"math/rand"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "kill",
	Help:     "SIGKILL at random instants under concurrent writers; nothing acknowledged may be lost",
	Programs: []harness.Program{harness.Server},
	Run:      run,
}

func run(f *harness.Flags) {
	members := f.Int("members", 1, "1 or 3")
	rounds := f.Int("rounds", 100, "kill rounds")
	seed := f.Int64("seed", time.Now().UnixNano()%1_000_000, "of instants and choices")
	writers := f.Int("writers", 8, "concurrent writers")
	pause := f.Duration("pause", 2*time.Millisecond, "mean pause of a writer between writes")
	up := f.Duration("up", time.Second, "longest time between readiness and the kill")
	ready := f.Duration("ready", 30*time.Second, "longest time to readiness after a restart")
	keys := f.Int("keys", 0, "keys that the store has besides, changed all the time; an index of 50,000 is saved")
	extra := f.String("flags", "", "further flags of the server, by space")
	f.Parse()
	if *members != 1 && *members != 3 {
		step.Failf("--members is 1 or 3")
	}
	o := harness.Opts{Bins: harness.Copies(*members, f.Rusd), Extra: append([]string{"--log-level", "warn"}, strings.Fields(*extra)...)}
	nodes := harness.Started(o)
	defer harness.StopAll(nodes)
	r := rand.New(rand.NewSource(*seed))
	fmt.Printf("seed %d, %d member(s), %d writers, %d rounds\n", *seed, *members, *writers, *rounds)
	d := harness.StartDrill(nodes, *writers, *seed, *pause)
	defer d.Halt()
	stocked := stock{keys: *keys}
	if *keys > 0 {
		stocked.fill(nodes[0])
		stopped, ended := make(chan struct{}), make(chan struct{})
		own := rand.New(rand.NewSource(*seed + 1))
		go func() { defer close(ended); stocked.change(nodes[0], own, stopped) }()
		defer func() { close(stopped); <-ended }()
	}
	start, hashes, all, overtook := time.Now(), 0, 0, 0
	var slowest time.Duration
	for round := 1; round <= *rounds; round++ {
		time.Sleep(time.Duration(r.Int63n(int64(*up))))
		victims := []*harness.Node{nodes[round%len(nodes)]}
		if len(nodes) > 1 && round%5 == 0 {
			victims = nodes
			all++
		}
		// A hash from before the kill must come out the same after it.
		var rev0, stockRev int64
		var h0 *pb.HashKVResponse
		var stock0 string
		if round%2 == 0 {
			if rev, err := victims[0].Revision(); err == nil {
				if h, err := victims[0].HashAt(rev); err == nil {
					rev0, h0 = rev, h
				}
				if *keys > 0 {
					stockRev = rev
					stock0, _ = stocked.at(victims[0], rev)
				}
			}
		}
		if *keys > 0 && r.Intn(4) == 0 {
			compact(victims[0], r)
		}
		time.Sleep(time.Duration(r.Int63n(int64(20 * time.Millisecond))))
		var wg sync.WaitGroup
		for _, v := range victims {
			wg.Add(1)
			go func(v *harness.Node) { defer wg.Done(); v.Kill() }(v)
		}
		wg.Wait()
		seen := d.MaxRev.Load()
		if r.Intn(2) == 0 {
			time.Sleep(time.Duration(r.Int63n(int64(200 * time.Millisecond))))
		}
		t := time.Now()
		for _, v := range victims {
			step.Must(v.Start())
		}
		if r.Intn(8) == 0 { // again while it is starting
			time.Sleep(time.Duration(r.Int63n(int64(300 * time.Millisecond))))
			overtook++
			for _, v := range victims {
				v.Kill()
				step.Must(v.Start())
			}
		}
		for _, v := range victims {
			step.Mustf(v.WaitReady(*ready), "round %d", round)
		}
		if e := time.Since(t); e > slowest {
			slowest = e
		}
		now, err := victims[0].Revision()
		step.Mustf(err, "round %d", round)
		if now < seen {
			d.Violate("round %d: revision went back from %d to %d", round, seen, now)
		}
		if h0 != nil {
			h, err := victims[0].HashAt(rev0)
			if err != nil && *keys == 0 {
				d.Violate("round %d: HashKV(%d) after the restart: %v", round, rev0, err)
			} else if err == nil && h.CompactRevision == h0.CompactRevision && h.Hash != h0.Hash {
				d.Violate("round %d: HashKV(%d) was %08x and is %08x after the restart", round, rev0, h0.Hash, h.Hash)
			}
			hashes++
		}
		if stock0 != "" {
			if now, err := stocked.at(victims[0], stockRev); err != nil && err != errCompacted {
				d.Violate("round %d: the stock at %d after the restart: %v", round, stockRev, err)
			} else if err == nil && now != stock0 {
				d.Violate("round %d: the stock at %d was %s and is %s after the restart", round, stockRev, stock0, now)
			}
		}
		d.Check(victims[0], round%10 == 0 || round == *rounds)
		if len(nodes) > 1 {
			if _, err := harness.SameHash(nodes); err != nil {
				d.Violate("round %d: %v", round, err)
			}
			hashes++
		}
		if round%10 == 0 || round == *rounds {
			left := time.Since(start) / time.Duration(round) * time.Duration(*rounds-round)
			acks, incs := d.Acknowledged()
			fmt.Printf("round %d/%d: %d acknowledged writes, %d reads, %d unknown outcomes, %d lost, %d violations, about %v left\n",
				round, *rounds, len(acks)+len(incs), d.Reads.Load(), d.Unknown.Load(), d.Lost.Load(), len(d.Violated()), left.Round(time.Second))
		}
		if d.Lost.Load() > 0 {
			break
		}
	}
	d.Halt()
	acks, incs := d.Acknowledged()
	// With nobody writing: everything, on every member, and the counter's bounds.
	for _, n := range nodes {
		step.Must(n.WaitReady(*ready))
		d.CheckAll(n)
	}
	if _, err := harness.SameHash(nodes); err != nil {
		d.Violate("at the end: %v", err)
	}
	g := step.Get(harness.Ask[*pb.RangeResponse](nodes[0], &pb.RangeRequest{Key: []byte("counter")}))
	var val int64
	if len(g.Kvs) == 1 {
		val, _ = strconv.ParseInt(string(g.Kvs[0].Value), 10, 64)
		if g.Kvs[0].Version != val {
			d.Violate("counter is %d in version %d", val, g.Kvs[0].Version)
		}
	}
	if a := int64(len(incs)); val < a || val > a+d.UnkInc.Load() {
		d.Violate("counter is %d with %d acknowledged increments and %d unknown", val, a, d.UnkInc.Load())
	}
	fmt.Printf("members %d, rounds %d (%d of all members at once, %d killed again while starting), writes sent %d, acknowledged %d, refused %d, unknown outcomes %d, reads checked %d, hashes compared %d, slowest restart %v, lost %d, violations %d, %v\n",
		*members, *rounds, all, overtook, d.Ops.Load(), len(acks)+len(incs), d.Refused.Load(), d.Unknown.Load(), d.Reads.Load(), hashes, slowest.Round(time.Millisecond), d.Lost.Load(), len(d.Violated()), time.Since(start).Round(time.Second))
	if len(d.Violated()) > 0 {
		step.Failf("%d lost, %d violations (seed %d)", d.Lost.Load(), len(d.Violated()), *seed)
	}
}
