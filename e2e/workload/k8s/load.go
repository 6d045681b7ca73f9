// Package k8s generates the traffic that Kubernetes sends to etcd, and verifies every response and watch event.
//
// Each node renews its lease object every 10 s. For every ten renewals there are two pod updates, two new events and
// two reads, of which one in 50 lists a namespace. Three clients stand for the API servers; each watches all leases
// and pods. Traffic says how the calls differ between releases, and Mix has another sequence of calls.
package k8s

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	apiServers    = 3
	renewInterval = 10 * time.Second
	readsPerList  = 50
	// unboundPods is how many pods are created between a pod's creation and its binding.
	unboundPods = 1000

	// DefaultCallers is the usual number of concurrent calls in an unpaced run.
	DefaultCallers = 128
	// pacedCallers bounds the calls in flight in a paced run. Further calls queue, and the wait counts as latency.
	pacedCallers = 1024
	// drainTimeout is how long calls and watchers may take to finish after a run.
	drainTimeout = 2 * time.Minute
)

// ClusterOptions returns the options of a cluster as kubeadm sets it up: mutual TLS and --snapshot-count=10000.
func ClusterOptions(binary string, members int, flags ...string) harness.Opts {
	return harness.Opts{Bins: harness.Copies(members, binary), TLS: "self", Extra: append([]string{"--snapshot-count=10000"}, flags...)}
}

// Config sizes the workload.
type Config struct {
	Nodes, Pods int
	Traffic     Traffic
	Mix         Mix
	// MaxPods is the limit for ResizePods and for NewPodsMix. The default is Pods.
	MaxPods int
	// UnpacedCallers, if not zero, replaces the schedule with this many callers that never pause.
	UnpacedCallers int
	// CompactInterval is the time between compactions. The default is kube-apiserver's five minutes.
	CompactInterval time.Duration
	// EventTTL is how long events live. The default is kube-apiserver's hour.
	EventTTL time.Duration
	// SlowCallThreshold, if not zero, has each call that takes longer recorded in Stats.SlowCalls.
	SlowCallThreshold time.Duration
	// TimeoutRetries is how often a call is repeated that the server has timed out. Its latency includes all attempts.
	TimeoutRetries int
}

// callInterval is the time between two calls on the schedule.
func (c Config) callInterval() time.Duration {
	return renewInterval * time.Duration(mixRenewals[c.Mix]) / time.Duration(c.Nodes*len(mixCalls[c.Mix]))
}

// A ScheduledCall is the outline of a call, for a generator that does not speak etcd's API.
type ScheduledCall struct {
	// Offset is the time from the start of the run until the call is due.
	Offset time.Duration
	// ValueBytes is zero for a read.
	ValueBytes int
	Watched    bool
}

// Schedule returns the calls of a paced run.
func (c Config) Schedule(duration time.Duration) (calls []ScheduledCall) {
	valueBytes := map[callKind]int{renewal: leaseBytes, podUpdate: PodBytes, newEvent: eventBytes, newPod: PodBytes, binding: PodBytes}
	for offset := time.Duration(0); offset < duration; offset += c.callInterval() {
		kind := c.Mix.kind(len(calls))
		calls = append(calls, ScheduledCall{offset, valueBytes[kind], kind != newEvent && kind != read})
	}
	return calls
}

// An objectSet is all objects of a watched resource.
type objectSet struct {
	*resource
	objects []object
	// writes counts those since the watches were created.
	writes atomic.Int64
}

// A client stands for one API server.
type client struct {
	conn *grpc.ClientConn
	// unary takes the KV calls. It is conn, except with NewPodsMix.
	unary      invoker
	memberName string
	podWatcher *watcher
}

// A Load is the workload's clients on one cluster. The first error of any call or watcher ends it.
type Load struct {
	config   Config
	ctx      context.Context
	fail     context.CancelCauseFunc
	clients  [apiServers]client
	watchers []*watcher

	leases, pods *objectSet
	// livePods is the number of pods, from 0 up, that calls may choose.
	livePods                atomic.Int64
	eventLease              atomic.Int64
	renewals, events, reads atomic.Int64
	newPods, bindings       atomic.Int64
	compactedRevision       int64
}

// Start writes the initial objects to an empty cluster and opens the watches.
func Start(members []*harness.Node, config Config) *Load {
	if config.Nodes < 1 || config.Pods < 1 || config.UnpacedCallers < 0 || config.CompactInterval < 0 {
		step.Failf("invalid workload: %+v", config)
	}
	config.CompactInterval = cmp.Or(config.CompactInterval, 5*time.Minute)
	config.EventTTL = cmp.Or(config.EventTTL, time.Hour)
	l := &Load{
		config: config,
		leases: &objectSet{resource: leases, objects: make([]object, config.Nodes)},
		pods:   &objectSet{resource: pods, objects: make([]object, max(config.Pods, config.MaxPods))},
	}
	l.ctx, l.fail = context.WithCancelCause(context.Background())
	l.livePods.Store(int64(config.Pods))
	l.leases.preload(members[0], config.Nodes)
	l.pods.preload(members[0], config.Pods)
	revision := step.Get(members[0].Revision())
	for i := range l.clients {
		member, c := members[i%len(members)], &l.clients[i]
		c.conn, c.memberName = member.Dial(), member.Name
		c.unary = c.conn
		if config.Mix == NewPodsMix {
			c.unary = step.Get(dialUnary(member.Addr, member.TLS))
		}
		l.watch(c, l.leases, revision)
		c.podWatcher = l.watch(c, l.pods, revision)
	}
	return l
}

// watch follows a resource from a revision on, until the load ends.
func (l *Load) watch(c *client, set *objectSet, revision int64) *watcher {
	w := newWatcher(set, revision, l.config.Traffic)
	l.watchers = append(l.watchers, w)
	stream := w.open(l.ctx, c.conn)
	fail := func(err error) { l.fail(fmt.Errorf("watch of %s at %s: %w", set.prefix, c.memberName, err)) }
	go func() {
		var err error
		for err == nil {
			err = stream.RecvMsg(w)
		}
		fail(err)
	}()
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	go func() {
		// After io.EOF the receiver reports why the stream ended.
		if err := w.requestWhileAwaited(l.ctx, func() error { return stream.SendMsg(request) }); !errors.Is(err, io.EOF) {
			fail(err)
		}
	}()
	return w
}

// preload creates the first count objects, many to a transaction.
func (s *objectSet) preload(member *harness.Node, count int) {
	const batch, workers = 100, 4
	harness.Parallel(workers, (count+batch-1)/batch, func(i int) {
		first, end := i*batch, min((i+1)*batch, count)
		txn := &pb.TxnRequest{}
		for id := first; id < end; id++ {
			txn.Success = append(txn.Success, harness.Op(&pb.PutRequest{Key: s.appendKey(nil, id), Value: s.appendValue(nil, id, 1)}))
		}
		revision := step.Get(harness.Ask[*pb.TxnResponse](member, txn)).Header.Revision
		for id := first; id < end; id++ {
			s.objects[id].objectState = objectState{revision, 1}
		}
	})
}

// Close ends the watches, and a Run that is in progress.
func (l *Load) Close() {
	l.fail(context.Canceled)
	for _, c := range l.clients {
		c.conn.Close()
		c.unary.Close()
	}
}

// Stats describes a run as the clients saw it.
type Stats struct {
	Calls, Compactions int
	// Elapsed lasts until the watchers have received every event.
	Elapsed time.Duration
	// Latency counts from when a call was due. The reads are the linearizable reads of one pod.
	WriteP50, WriteP99, ReadP50, ReadP99 time.Duration
	// SlowCalls are in the order of their start.
	SlowCalls []SlowCall
}

// Run sends calls for the duration, then waits until every watcher has received every write. The background tasks
// run at the same time, and Run waits for them; their context ends after the duration.
func (l *Load) Run(duration time.Duration, background ...func(context.Context)) (stats Stats) {
	// Calls have a deadline, as kube-apiserver's do, but share one timer.
	ctx, cancel := context.WithTimeout(l.ctx, duration+drainTimeout)
	defer cancel()
	l.grantEventLease(ctx)
	begin := time.Now()
	running, stop := context.WithTimeout(l.ctx, duration)
	defer stop()

	var wg sync.WaitGroup
	spawn := func(task func()) {
		wg.Add(1)
		go func() {
			defer wg.Done()
			if err := step.Try(task); err != nil {
				l.fail(err)
			}
		}()
	}
	for _, task := range background {
		spawn(func() { task(running) })
	}
	spawn(func() { stats.Compactions = l.compactRegularly(ctx, running) })
	spawn(func() {
		// kube-apiserver reuses a lease for a minute, or for 5% of the TTL if that is less.
		for sleep(running, min(time.Minute, l.config.EventTTL/20)) {
			l.grantEventLease(ctx)
		}
	})
	var calls atomic.Int64
	next := l.schedule(running, begin, duration)
	latencies := make([]latencyLog, cmp.Or(l.config.UnpacedCallers, pacedCallers))
	for i := range latencies {
		spawn(func() {
			c := l.newCaller()
			for due, ok := next(); ok; due, ok = next() {
				number := int(calls.Add(1) - 1)
				kind := l.config.Mix.kind(number)
				if kind == read && l.reads.Add(1)%readsPerList == 0 {
					kind = list
				}
				by := &l.clients[number%apiServers]
				call := SlowCall{Start: due, Member: by.memberName, Queued: time.Since(due)}
				step.Must(c.call(ctx, by, kind))
				call.Latency = time.Since(due)
				latencies[i].record(kind, call, l.config.SlowCallThreshold)
			}
		})
	}
	wg.Wait()
	l.waitForWatchers()

	stats.Calls, stats.Elapsed = int(calls.Load()), time.Since(begin)
	stats.summarize(latencies)
	return stats
}

func (c *caller) call(ctx context.Context, by *client, kind callKind) error {
	if c.load.config.Traffic == Traffic138 && (kind == read || kind == list) {
		return c.readCached(ctx, by)
	}
	switch conn := by.unary; kind {
	case renewal:
		return c.renewLease(ctx, conn)
	case podUpdate:
		return c.updatePod(ctx, conn)
	case newPod:
		return c.writeNextPod(ctx, conn, c.load.config.Pods, &c.load.newPods)
	case binding:
		return c.writeNextPod(ctx, conn, max(c.load.config.Pods-unboundPods, 0), &c.load.bindings)
	case newEvent:
		return c.createEvent(ctx, conn)
	case list:
		return c.listNamespace(ctx, conn)
	default:
		return c.read(ctx, conn)
	}
}

// schedule returns a function that blocks until the next call is due and returns that time, or false after the run.
func (l *Load) schedule(running context.Context, begin time.Time, duration time.Duration) func() (time.Time, bool) {
	if l.config.UnpacedCallers > 0 {
		return func() (time.Time, bool) { return time.Now(), running.Err() == nil }
	}
	queue := make(chan time.Time)
	go func() {
		defer close(queue)
		for offset := time.Duration(0); offset < duration; offset += l.config.callInterval() {
			due := begin.Add(offset)
			time.Sleep(time.Until(due))
			if l.config.Mix == NewPodsMix && running.Err() != nil {
				return
			}
			select {
			case queue <- due:
			case <-l.ctx.Done():
				return
			}
		}
	}()
	return func() (time.Time, bool) {
		due, ok := <-queue
		return due, ok
	}
}

// sleep returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return ctx.Err() == nil
	}
}

func (l *Load) grantEventLease(ctx context.Context) {
	resp, err := pb.NewLeaseClient(l.clients[0].conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(l.config.EventTTL.Seconds())})
	step.Mustf(cmp.Or(context.Cause(l.ctx), err), "grant of the events' lease")
	l.eventLease.Store(resp.ID)
}

// compactRegularly compacts to the revision of one interval ago, as kube-apiserver does, and returns how often it did.
// It takes that revision from the slowest watcher, because a compaction may cancel a watcher that lags.
func (l *Load) compactRegularly(ctx, running context.Context) (compactions int) {
	for {
		revision := l.watchers[0].revision.Load()
		for _, w := range l.watchers {
			revision = min(revision, w.revision.Load())
		}
		if !sleep(running, l.config.CompactInterval) {
			return compactions
		}
		if revision > l.compactedRevision {
			retried, err := l.retry(func() error {
				_, err := pb.NewKVClient(l.clients[0].conn).Compact(ctx, &pb.CompactionRequest{Revision: revision})
				return err
			})
			if !retried || !errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted) {
				step.Mustf(err, "compaction to revision %d", revision)
			}
			l.compactedRevision = revision
			compactions++
		}
	}
}

func (l *Load) waitForWatchers() {
	for _, w := range l.watchers {
		step.Must(harness.Poll(drainTimeout, func() error {
			step.Must(context.Cause(l.ctx))
			return w.caughtUp()
		}))
	}
}

// ResizePods creates or deletes pods at an even rate over the duration, or as fast as it can if that takes longer,
// until there are count of them. It is for a background task of Run.
func (l *Load) ResizePods(count int, duration time.Duration) {
	const batch = 32
	var callers [batch]*caller
	for i := range callers {
		callers[i] = l.newCaller()
	}
	begin, initial := time.Now(), int(l.livePods.Load())
	for live := initial; live != count; {
		next := min(max(count, live-batch), live+batch)
		if !sleep(l.ctx, time.Until(begin.Add(time.Duration(float64(duration)*float64(live-initial)/float64(count-initial))))) {
			return
		}
		first, end, change := live, next, (*caller).createPod
		if next < live {
			first, end, change = next, live, (*caller).deletePod
		}
		// Other calls choose only among the pods that this batch leaves alone.
		l.livePods.Store(int64(first))
		ctx, cancel := context.WithTimeout(l.ctx, drainTimeout)
		harness.Parallel(batch, end-first, func(i int) { step.Must(change(callers[i], ctx, l.clients[i%apiServers].unary, first+i)) })
		cancel()
		live = next
		l.livePods.Store(int64(live))
	}
}
