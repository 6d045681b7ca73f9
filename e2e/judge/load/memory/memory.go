// Package memory asks a member for much more than it may have in memory, all at once.
package memory

import (
	"context"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
)

var Command = harness.Command{
	Name:     "memory",
	Help:     "a member that may have 512 MB, and clients who page through 1 GB, ask for 100 MB or upload 700 MB at once; as root",
	Programs: []harness.Program{harness.Server},
	Run:      run,
}

const (
	mib             = 1 << 20
	valueSize       = 1024
	prefix          = "memory/"
	pageKeys        = 1000
	keysPerRevision = 100
	// What one answer has of those who ask for much.
	answerKeys = 100_000
	putEvery   = 20 * time.Millisecond
	// uploadEvery is the time between two bursts of uploads. A minute of them fits into the quota.
	uploadEvery = 20 * time.Second
	// Lists of 100 MB go out beside 50 readers, each with as large a share.
	patience = 5 * time.Minute
	// How long a small put may take meanwhile, for 99 of 100: it shares the disk with large ones.
	putLimit = 500 * time.Millisecond
)

var uploadValue = make([]byte, 1_400_000)

func key(i int) []byte { return fmt.Appendf(nil, "%s%08d", prefix, i) }

// A caller asks again and again.
type caller struct {
	name  string
	count int
	call  func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (bytes int, err error)
}

// forBytes makes a call whose answer is only measured.
func forBytes(ctx context.Context, c *grpc.ClientConn, method string, q any, options ...grpc.CallOption) (bytes int, err error) {
	err = c.Invoke(ctx, "/etcdserverpb.KV/"+method, q, &bytes, append(options, grpc.ForceCodec(harness.Lengths{}))...)
	return bytes, err
}

func many(r *rand.Rand, keys int) *pb.RangeRequest {
	first := r.Intn(max(keys-answerKeys, 1))
	return &pb.RangeRequest{Key: key(first), RangeEnd: key(first + answerKeys)}
}

var callers = []caller{
	{"page through all", 50, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (int, error) {
		return forBytes(ctx, c, "Range", &pb.RangeRequest{Key: key(r.Intn(keys)), RangeEnd: []byte("memory0"), Limit: pageKeys})
	}},
	{"ask for 100 MB", 4, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (int, error) {
		return forBytes(ctx, c, "Range", many(r, keys))
	}},
	{"ask for 100 MB in another order", 4, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (int, error) {
		q := many(r, keys)
		q.SortOrder, q.SortTarget = pb.RangeRequest_DESCEND, pb.RangeRequest_VALUE
		return forBytes(ctx, c, "Range", q)
	}},
	{"ask for 100 MB, the newest first", 4, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (int, error) {
		q := many(r, keys)
		q.SortOrder, q.SortTarget = pb.RangeRequest_DESCEND, pb.RangeRequest_MOD
		return forBytes(ctx, c, "Range", q)
	}},
	{"ask for the newest of all keys", 2, func(ctx context.Context, c *grpc.ClientConn, _ *rand.Rand, keys int) (int, error) {
		return forBytes(ctx, c, "Range", &pb.RangeRequest{
			Key: key(0), RangeEnd: key(keys), Limit: 1, SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_CREATE,
		})
	}},
	{"upload 1.4 MB, all at once", 500, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, _ int) (int, error) {
		defer func() { time.Sleep(time.Until(time.Now().Truncate(uploadEvery).Add(uploadEvery))) }()
		return forBytes(ctx, c, "Put", &pb.PutRequest{Key: fmt.Appendf(nil, "upload/%d", r.Intn(4)), Value: uploadValue})
	}},
	{"ask for 100 MB in a transaction", 4, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (int, error) {
		return forBytes(ctx, c, "Txn", &pb.TxnRequest{Success: []*pb.RequestOp{harness.Op(many(r, keys))}})
	}},
	{"ask for 100 MB compressed", 4, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (int, error) {
		return forBytes(ctx, c, "Range", many(r, keys), grpc.UseCompressor(gzip.Name))
	}},
	{"watch from long ago and read nothing", 100, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, keys int) (int, error) {
		stream, err := pb.NewWatchClient(c).Watch(ctx)
		if err != nil {
			return 0, err
		}
		defer time.Sleep(20 * time.Second)
		from := 1 + r.Int63n(int64(keys/keysPerRevision))
		return 0, stream.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: key(0), RangeEnd: key(keys), StartRevision: from}))
	}},
	{"put 1 MB", 4, func(ctx context.Context, c *grpc.ClientConn, r *rand.Rand, _ int) (int, error) {
		// In a minute they put less than the quota allows.
		time.Sleep(100 * time.Millisecond)
		return forBytes(ctx, c, "Put", &pb.PutRequest{Key: fmt.Appendf(nil, "large/%d", r.Intn(100)), Value: make([]byte, mib)})
	}},
}

// told is what came of a caller's calls.
type told struct{ answers, bytes, refused, failed atomic.Int64 }

func run(f *harness.Flags) {
	limit := f.Int64("limit", 512, "MiB that the member may have")
	keys := f.Int("keys", 1_000_000, "keys, of a KiB each")
	span := f.Duration("for", time.Minute, "how long the callers go on")
	only := f.Only("callers")
	given := f.Int64("given", 0, "MiB for --memory-limit; 0: the member decides")
	f.Parse()
	if only.Matches(largeKeyPart) {
		step.During(largeKeyPart, func() { watchLargeKey(f.Rusd) })
	}
	if !slices.ContainsFunc(callers, func(c caller) bool { return only.Matches(c.name) }) {
		return
	}
	group := harness.MemoryGroup(*limit * mib)
	defer group.Close()
	nodes := harness.Cluster(harness.Opts{Bins: []string{f.Rusd}, Extra: []string{"--quota-backend-bytes", "8589934592",
		"--memory-limit", fmt.Sprint(*given * mib)}})
	n := nodes[0]
	group.Hold(n)
	step.Must(harness.StartAll(nodes, time.Minute))
	defer n.End()
	step.During("the load", func() { load(n, *keys) })
	fmt.Printf("%d keys: %d MiB in no file, %d with files at most\n", *keys, group.Anon()/mib, group.Peak()/mib)

	ctx, cancel := context.WithTimeout(context.Background(), *span)
	defer cancel()
	results := make([]told, len(callers))
	var all sync.WaitGroup
	for i, c := range callers {
		if !only.Matches(c.name) {
			continue
		}
		for number := range c.count {
			all.Add(1)
			go func() {
				defer all.Done()
				c.goOn(ctx, n, int64(number), *keys, &results[i])
			}()
		}
	}
	var anon int64
	var took []time.Duration
	for ctx.Err() == nil && n.Alive() {
		began := time.Now()
		step.Get(n.Put("small", []byte("v")))
		took = append(took, time.Since(began))
		anon = max(anon, group.Anon())
		time.Sleep(putEvery)
	}
	all.Wait()
	for i, c := range callers {
		if r := &results[i]; r.answers.Load()+r.refused.Load()+r.failed.Load() > 0 {
			fmt.Printf("%d who %s: %d answers of %d MB in all, %d refused, %d failed\n",
				c.count, c.name, r.answers.Load(), r.bytes.Load()/1e6, r.refused.Load(), r.failed.Load())
		}
	}
	slices.Sort(took)
	p99 := took[len(took)*99/100]
	fmt.Printf("small puts: p50 %v, p99 %v; %d MiB in no file at most\n", took[len(took)/2], p99, anon/mib)
	if !n.Alive() || group.Kills() > 0 {
		step.Failf("the member did not survive: %d were killed\n%s", group.Kills(), n.LogTail(5))
	}
	var answers, refused int64
	for i, c := range callers {
		r := &results[i]
		if r.failed.Load() > 0 {
			step.Failf("some who %s failed", c.name)
		}
		if r.refused.Load() > 0 {
			answers, refused = answers+r.answers.Load(), refused+r.refused.Load()
		}
	}
	if refused > 0 && answers == 0 {
		step.Failf("who was refused once got no answer later")
	}
	if p99 > putLimit {
		step.Failf("small puts waited")
	}
}

const largeKeyPart = "watch one large key"

// watchLargeKey allows a member a quarter more than its --memory-limit.
func watchLargeKey(program string) {
	const limitMiB = 256
	nodes := harness.Cluster(harness.Opts{Bins: []string{program}, Extra: []string{workload.LargeKeyFlag, fmt.Sprint("--memory-limit=", limitMiB*mib)}})
	defer harness.Discard(nodes)
	step.Must(harness.StartAll(nodes, time.Minute))
	workload.WatchLargeKey(nodes[0])
	peak := nodes[0].PeakRSS() / mib
	fmt.Printf("%d who %s: all got every event; %d MiB at most\n", workload.LargeKeyWatchers, largeKeyPart, peak)
	if peak > limitMiB*5/4 {
		step.Failf("the member needed more than %d MiB", limitMiB*5/4)
	}
}

func load(n *harness.Node, keys int) {
	noise := make([]byte, mib)
	rand.Read(noise)
	harness.Parallel(8, keys/keysPerRevision, func(part int) {
		txn := &pb.TxnRequest{}
		for i := range keysPerRevision {
			at := rand.Intn(len(noise) - valueSize)
			txn.Success = append(txn.Success, harness.Op(&pb.PutRequest{Key: key(part*keysPerRevision + i), Value: noise[at : at+valueSize]}))
		}
		n.AskAll(txn)
	})
}

// goOn has a caller ask until the time is over. Who is refused for want of memory may ask again.
func (c *caller) goOn(ctx context.Context, n *harness.Node, seed int64, keys int, told *told) {
	conn := n.Dial()
	defer conn.Close()
	r := rand.New(rand.NewSource(seed))
	for ctx.Err() == nil && n.Alive() {
		// Calls that have begun may end.
		call, cancel := harness.Ctx(patience)
		bytes, err := c.call(call, conn, r, keys)
		cancel()
		switch {
		case err == nil:
			told.answers.Add(1)
			told.bytes.Add(int64(bytes))
		case status.Code(err) == codes.Unavailable || status.Code(err) == codes.ResourceExhausted:
			if told.refused.Add(1) == 1 {
				fmt.Printf("who %s: %v\n", c.name, err)
			}
			time.Sleep(10 * time.Millisecond)
		default:
			if told.failed.Add(1) == 1 {
				fmt.Printf("who %s: %v\n", c.name, err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}
