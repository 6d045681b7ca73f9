package soak

import (
	"context"
	"fmt"
	"math/rand"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "soak",
	Help:     "a steady load for long: the directory, memory and open files must not grow",
	Programs: []harness.Program{harness.Server, {Flag: "beside", Binary: "etcd", Usage: "another one, under the same load at the same time (overwrite)", Optional: true}},
	Run:      run,
}

const (
	keyCount    = 1_000
	putters     = 8
	putEvery    = 16 * time.Millisecond // per putter: 500 a second in all
	streamCount = 50
	leasers     = 10
	leaseEvery  = 200 * time.Millisecond // per leaser: 50 leases a second in all
	loginEvery  = 200 * time.Millisecond
	kept        = 5_000 // revisions that a compaction leaves
	sampleEvery = 5 * time.Second
	// What the second half of the run may add to the median of memory.
	memoryGrowthMax   = 0.05
	memoryGrowthBytes = 4 << 20
)

type soak struct {
	*tasks
	node    *harness.Node
	current atomic.Value // string: the newest token
}

func (s *soak) ctx() (context.Context, context.CancelFunc) {
	ctx, cancel := harness.Ctx(harness.OpTimeout)
	return metadata.AppendToOutgoingContext(ctx, "token", s.current.Load().(string)), cancel
}

func (s *soak) login(*rand.Rand) {
	s.current.Store(step.Get(harness.Ask[*pb.AuthenticateResponse](s.node, &pb.AuthenticateRequest{Name: "root", Password: "pw"})).Token)
	s.count("logins", 1)
}

func (s *soak) put(r *rand.Rand) {
	ctx, cancel := s.ctx()
	defer cancel()
	key := fmt.Sprintf("s/%04d", r.Intn(keyCount))
	step.Get(s.node.KV().Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(strings.Repeat("v", 256))}))
	s.count("puts", 1)
}

// lease grants one, hangs a key on it, renews it; half are revoked, half left to expire.
func (s *soak) lease(r *rand.Rand) {
	ctx, cancel := s.ctx()
	defer cancel()
	c := pb.NewLeaseClient(s.node.Conn())
	granted := step.Get(c.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3}))
	s.count("leases", 1)
	step.Get(s.node.KV().Put(ctx, &pb.PutRequest{Key: []byte(fmt.Sprintf("l/%x", granted.ID)), Lease: granted.ID}))
	alive := step.Get(c.LeaseKeepAlive(ctx))
	step.Must(alive.Send(&pb.LeaseKeepAliveRequest{ID: granted.ID}))
	step.Get(alive.Recv())
	if r.Intn(2) == 0 {
		step.Get(c.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: granted.ID}))
	}
}

// watch holds a stream of four watchers for some seconds.
func (s *soak) watch(r *rand.Rand) {
	ctx, cancel := context.WithTimeout(s.until, time.Duration(5+r.Intn(30))*time.Second)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "token", s.current.Load().(string))
	stream := step.Get(pb.NewWatchClient(s.node.Conn()).Watch(ctx))
	for i := 0; i < 4; i++ {
		from := fmt.Sprintf("s/%04d", r.Intn(keyCount))
		step.Must(stream.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: []byte(from), RangeEnd: []byte("s0")})))
	}
	for {
		answer, err := stream.Recv()
		// The server knows the deadline too, and may be the first to see it pass.
		deadline, _ := ctx.Deadline()
		late := status.Code(err) == codes.DeadlineExceeded && time.Until(deadline) < 100*time.Millisecond
		if late || ctx.Err() != nil {
			return
		}
		step.Mustf(err, "watch")
		s.count("events", len(answer.Events))
	}
}

func (s *soak) compact(*rand.Rand) {
	ctx, cancel := s.ctx()
	defer cancel()
	now := step.Get(s.node.KV().Range(ctx, &pb.RangeRequest{Key: []byte("s/")})).Header.Revision
	if now > kept {
		step.Get(s.node.KV().Compact(ctx, &pb.CompactionRequest{Revision: now - kept}))
	}
}

func run(f *harness.Flags) {
	minutes := f.Float64("minutes", 30, "how long")
	kind := f.String("load", "overwrite", "overwrite: the same keys again and again, compacted; mixed: puts, watches, leases and logins; churn: members, absences, alarms, connections")
	load := growthLoad{}
	f.IntVar(&load.keys, "keys", 20_000, "keys (overwrite)")
	f.IntVar(&load.value, "value", defaultValueBytes, "bytes of a value, random (overwrite)")
	f.IntVar(&load.perSecond, "rate", 3_000, "puts a second (overwrite)")
	f.IntVar(&load.members, "members", 1, "members of each cluster (overwrite)")
	f.IntVar(&load.retention, "retention", 10_000, "revisions that a compaction leaves (overwrite)")
	f.DurationVar(&load.compactEvery, "compact-every", 0, "time between compactions; 0: by the member itself, every five minutes (overwrite)")
	settled := f.Duration("settled", 10*time.Minute, "when sizes must have settled (overwrite)")
	every := f.Duration("every", time.Minute, "time between rows of the table (overwrite)")
	f.Parse()
	if *minutes < 0.5 {
		step.Failf("half a minute is needed")
	}
	span := time.Duration(*minutes * float64(time.Minute))
	switch *kind {
	case "mixed":
		soakMixed(f.Rusd, span)
	case "churn":
		soakChurn(f.Rusd, load, span, *settled, *every)
	case "overwrite":
		servers := []string{f.Rusd}
		if f.Etcd != "" {
			servers = append(servers, f.Etcd)
		}
		soakGrowth(servers, load, span, *settled, *every)
	default:
		step.Failf("there is no load %q", *kind)
	}
}

func soakMixed(server string, span time.Duration) {
	s := &soak{tasks: newTasks(), node: harness.Single(harness.Opts{Bins: []string{server}, Extra: []string{"--bcrypt-cost", "4", "--auth-token-ttl", "30"}})}
	s.node.AskAll(&pb.AuthUserAddRequest{Name: "root", Password: "pw"}, &pb.AuthRoleAddRequest{Name: "root"},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, &pb.AuthEnableRequest{})
	s.login(nil)
	s.every(loginEvery, s.login)
	s.every(10*time.Second, s.compact)
	for i := 0; i < putters; i++ {
		s.every(putEvery, s.put)
	}
	for i := 0; i < leasers; i++ {
		s.every(leaseEvery, s.lease)
	}
	for i := 0; i < streamCount; i++ {
		s.every(time.Second, s.watch)
	}
	var curve []int64
	for end := time.Now().Add(span); time.Now().Before(end); {
		time.Sleep(sampleEvery)
		curve = append(curve, s.node.RSS())
		if len(curve)%6 == 0 {
			fmt.Printf("%s: RSS %d MiB, %v\n", time.Duration(len(curve))*sampleEvery, s.node.RSS()>>20, s.tasks)
		}
	}
	s.stop()
	// The first quarter fills what has a bound; the second and the last are compared.
	quarter := max(len(curve)/4, 1)
	before, after := harness.Median(curve[quarter:2*quarter]), harness.Median(curve[len(curve)-quarter:])
	fmt.Printf("%v; RSS median %.1f MiB in the second quarter, %.1f in the last\n", span, float64(before)/(1<<20), float64(after)/(1<<20))
	if growth := after - before; growth > memoryGrowthBytes && float64(growth) > memoryGrowthMax*float64(before) {
		step.Failf("memory grew by %.1f MiB", float64(growth)/(1<<20))
	}
}
