package binaryswap

import (
	"context"
	"fmt"
	"math/rand"
	"os/exec"
	"path/filepath"
	"sort"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "door",
	Help:     "under writers, SIGKILL whichever server runs and start the other one on the same directory",
	Programs: []harness.Program{harness.Server, harness.Etcd, harness.Etcdutl.Unless("nobody wants the directory meanwhile")},
	Run:      run,
}

func run(f *harness.Flags) {
	members := f.Int("members", 1, "1, or 3: each member in turn")
	swaps := f.Int("swaps", 50, "swaps")
	count := f.Int("snapshot-count", 300, "--snapshot-count of both servers")
	clean := f.Int("clean", 5, "each so many swaps SIGTERM instead; 0: never")
	seed := f.Int64("seed", time.Now().UnixNano()%1_000_000, "of instants and choices")
	writers := f.Int("writers", 8, "concurrent writers")
	up := f.Duration("up", 1200*time.Millisecond, "longest time between readiness and the kill")
	f.Parse()
	if *members != 1 && *members != 3 {
		step.Failf("--members is 1 or 3")
	}
	o := harness.Opts{Bins: harness.Copies(*members, f.Etcd), Extra: []string{"--snapshot-count", fmt.Sprint(*count), "--max-snapshots", "2", "--max-wals", "2", "--log-level", "warn"}}
	ns := harness.Started(o)
	defer harness.StopAll(ns)
	ns[0].Furnish()
	r := rand.New(rand.NewSource(*seed))
	var followers []*harness.Follower
	for _, n := range ns {
		f, end := harness.Follow(n)
		defer end()
		followers = append(followers, f)
	}
	fmt.Printf("seed %d, %d member(s), %d writers, %d swaps\n", *seed, *members, *writers, *swaps)
	d := harness.StartDrill(ns, *writers, *seed, 2*time.Millisecond)
	d.Go(func() { mix(d, ns, *seed*1000+999) })
	defer d.Halt()
	start := time.Now()
	for swap := 1; swap <= *swaps; swap++ {
		n := ns[swap%len(ns)]
		time.Sleep(time.Duration(r.Int63n(int64(*up))))
		if f.Etcdutl != "" && swap%10 == 1 {
			step.During(fmt.Sprintf("swap %d", swap), func() { mustWait(f.Etcdutl, n.Dir) })
		}
		rev := step.Get(n.Revision())
		hash := step.Get(n.HashAt(rev))
		step.Mustf(followers[swap%len(ns)].Agrees(rev, hash.Hash), "swap %d, before it", swap)
		before := furniture(n)
		if *clean > 0 && swap%*clean == 0 {
			n.Term()
		} else {
			n.Kill()
		}
		step.During(fmt.Sprintf("swap %d, after %s", swap, filepath.Base(n.Bin)), func() { harness.WholeDatabase(n.Dir) })
		if n.Bin == f.Etcd {
			n.Bin = f.Rusd
		} else {
			n.Bin = f.Etcd
		}
		who := fmt.Sprintf("swap %d, %s", swap, filepath.Base(n.Bin))
		began := time.Now()
		took := time.Duration(0)
		step.During(who, func() {
			step.Must(n.Serve(time.Minute))
			took = time.Since(began)
			if h := step.Get(n.HashAt(rev)); h.Hash != hash.Hash || h.CompactRevision != hash.CompactRevision {
				step.Failf("HashKV at %d is %08x (compacted %d), was %08x (%d)", rev, h.Hash, h.CompactRevision, hash.Hash, hash.CompactRevision)
			}
			now := step.Get(n.Revision())
			step.Must(followers[swap%len(ns)].Agrees(now, step.Get(n.HashAt(now)).Hash))
			if after := furniture(n); after != before {
				step.Failf("leases or users differ: %s", harness.FirstDifference(before, after))
			}
		})
		full := swap%10 == 0 || swap == *swaps
		d.Check(n, full)
		if full || len(d.Violated()) > 0 {
			acks, incs := d.Acknowledged()
			fmt.Printf("%d of %d swaps: acknowledged %d, lost %d, violations %d, the last start took %v\n", swap, *swaps, len(acks)+len(incs), d.Lost.Load(), len(d.Violated()), took.Round(time.Millisecond))
		}
		if len(d.Violated()) > 0 {
			step.Failf("%s: %s", who, d.Violated()[0])
		}
	}
	d.Halt()
	d.CheckAll(ns[0])
	if len(d.Violated()) > 0 {
		step.Failf("at the end: %s", d.Violated()[0])
	}
	acks, incs := d.Acknowledged()
	rev := step.Get(ns[0].Revision())
	events, resumes := 0, 0
	for i, f := range followers {
		step.Mustf(f.Agrees(rev, step.Get(ns[i].HashAt(rev)).Hash), "at the end")
		if missing, first := f.Lacks(append(acks, incs...)); missing > 0 {
			step.Failf("%s: %d acknowledged writes were not told: %s", ns[i].Name, missing, first)
		}
		events, resumes = events+f.Events, resumes+f.Resumes
	}
	fmt.Printf("door: %d swaps, %d member(s), acknowledged %d, lost %d; HashKV each time that of a model made of the watched events; %d events, each once and in order, through %d resumed watches; same leases and users, %v\n",
		*swaps, *members, len(acks)+len(incs), d.Lost.Load(), events, resumes, time.Since(start).Round(time.Second))
}

// mix deletes ranges, and writes transactions of several changes and keys with leases.
func mix(d *harness.Drill, nodes []*harness.Node, seed int64) {
	r := rand.New(rand.NewSource(seed))
	key := func() []byte { return []byte(fmt.Sprintf("mixed/%02d", r.Intn(60))) }
	for !d.Stopped() {
		time.Sleep(time.Duration(r.Int63n(int64(20 * time.Millisecond))))
		kv := nodes[r.Intn(len(nodes))].KV()
		ctx, c := harness.Ctx(harness.OpTimeout)
		var err error
		switch r.Intn(3) {
		case 0:
			from, to := key(), key()
			_, err = kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: from, RangeEnd: to})
		case 1:
			t, used := &pb.TxnRequest{}, map[string]bool{}
			for i := 0; i < 5; i++ {
				if k := key(); !used[string(k)] {
					used[string(k)] = true
					op := harness.Op(&pb.PutRequest{Key: k, Value: []byte(fmt.Sprint(i))})
					if r.Intn(3) == 0 {
						op = harness.Op(&pb.DeleteRangeRequest{Key: k})
					}
					t.Success = append(t.Success, op)
				}
			}
			_, err = kv.Txn(ctx, t)
		case 2:
			_, err = kv.Put(ctx, &pb.PutRequest{Key: key(), Value: make([]byte, r.Intn(2000)), Lease: harness.LeaseMixed})
		}
		c()
		if err != nil {
			d.Failed(err)
		}
	}
}

// furniture tells leases with their keys, and users with their roles.
func furniture(n *harness.Node) string {
	ctx, c := harness.Ctx(20 * time.Second)
	defer c()
	lc := pb.NewLeaseClient(n.Conn())
	var lines []string
	for i := int64(1); i <= 20; i++ {
		t := step.Get(leaseTold(ctx, lc, i))
		var keys []string
		for _, k := range t.Keys {
			keys = append(keys, string(k))
		}
		sort.Strings(keys)
		lines = append(lines, fmt.Sprintf("lease %d of %d, lives %v: %v", i, t.GrantedTTL, t.TTL > 0, keys))
	}
	for _, u := range step.Get(harness.Ask[*pb.AuthUserListResponse](n, &pb.AuthUserListRequest{})).Users {
		g := step.Get(harness.Ask[*pb.AuthUserGetResponse](n, &pb.AuthUserGetRequest{Name: u}))
		lines = append(lines, fmt.Sprintf("user %s: %v", u, g.Roles))
	}
	return strings.Join(append(lines, step.Get(n.MemberList())), "\n")
}

// leaseTold asks again while an election is under way.
func leaseTold(ctx context.Context, lc pb.LeaseClient, id int64) (*pb.LeaseTimeToLiveResponse, error) {
	for i := 0; ; i++ {
		t, err := lc.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
		if err == nil || i == 10 {
			return t, err
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// mustWait sees that the tool does nothing to a directory in use.
func mustWait(etcdutl, dir string) {
	ctx, c := context.WithTimeout(context.Background(), 1500*time.Millisecond)
	defer c()
	out, err := exec.CommandContext(ctx, etcdutl, "defrag", "--data-dir", dir).CombinedOutput()
	if ctx.Err() == nil {
		step.Failf("etcdutl defrag did not wait while the server ran: %v: %s", err, out)
	}
}
