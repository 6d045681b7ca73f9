package watch

import (
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// scenes are watched from one side at a time: each holds for etcd and must for rusd.
var scenes = []struct {
	name string
	run  func(*side)
}{
	{"progress comes by itself", sceneProgress},
	{"a watch from now never shows what was put before", sceneFromNow},
	{"a closed request side keeps its watchers", sceneHalfClosed},
	{"10,000 watchers on one stream", sceneMany},
	{"a client that does not read", sceneStalled},
	{"a deletion and a put at the compaction boundary", sceneBoundary},
}

func (s *side) stream() *harness.WatchStream {
	return step.Get(harness.OpenWatch(pb.NewWatchClient(s.node.Conn())))
}

// one opens a stream with one watcher.
func (s *side) one(q *pb.WatchCreateRequest) (*harness.WatchStream, *pb.WatchResponse) {
	c := s.stream()
	step.Must(c.S.Send(harness.CreateWatch(q)))
	at := step.Get(c.WaitFor(0, limit, "created", func(r *pb.WatchResponse) bool { return r.Created }))
	return c, c.Got[at]
}

func sceneProgress(s *side) {
	rev := step.Get(s.node.Put("progress", []byte("1")))
	c, created := s.one(&pb.WatchCreateRequest{Key: []byte("progress"), ProgressNotify: true, WatchId: 5})
	defer c.Cancel()
	for i := 0; i < 3; i++ {
		at := step.Get(c.WaitFor(c.Len(), 10*progressEvery, "progress", harness.IsProgress))
		if r := c.Got[at]; r.WatchId != created.WatchId || r.Header.Revision != rev {
			step.Failf("progress %v, want watcher %d at revision %d", r, created.WatchId, rev)
		}
	}
}

func sceneFromNow(s *side) {
	c := s.stream()
	defer c.Cancel()
	for i := 0; i < 200; i++ {
		rev := step.Get(s.node.Put("now", []byte(fmt.Sprint(i))))
		from := c.Len()
		step.Must(c.S.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: []byte("now")})))
		at := step.Get(c.WaitFor(from, limit, "created", func(r *pb.WatchResponse) bool { return r.Created }))
		id := c.Got[at].WatchId
		if c.Got[at].Header.Revision < rev {
			step.Failf("created at revision %d after a put at %d", c.Got[at].Header.Revision, rev)
		}
		next := step.Get(s.node.Put("now", []byte("next")))
		at = step.Get(c.WaitFor(from, limit, "an event", func(r *pb.WatchResponse) bool { return r.WatchId == id && harness.HasEvents(r) }))
		if e := c.Got[at].Events; len(e) != 1 || e[0].Kv.ModRevision != next {
			step.Failf("round %d: the first events are %v, want the put at %d", i, e, next)
		}
		step.Must(c.S.Send(cancelReq(id)))
	}
}

func sceneHalfClosed(s *side) {
	c, _ := s.one(&pb.WatchCreateRequest{Key: []byte("half")})
	defer c.Cancel()
	step.Must(c.S.CloseSend())
	time.Sleep(100 * time.Millisecond)
	step.Get(s.node.Put("half", []byte("1")))
	step.Get(c.WaitFor(0, limit, "an event after the requests ended", harness.HasEvents))
}

func sceneMany(s *side) {
	const watchers = 10_000
	c := s.stream()
	defer c.Cancel()
	for i := 0; i < watchers; i++ {
		q := &pb.WatchCreateRequest{Key: []byte("many/"), RangeEnd: []byte("many0")}
		if i%2 == 1 {
			q = &pb.WatchCreateRequest{Key: []byte("many/key")}
		}
		step.Must(c.S.Send(harness.CreateWatch(q)))
	}
	last := func(r *pb.WatchResponse) bool { return r.Created && r.WatchId == watchers-1 }
	step.Get(c.WaitFor(0, 2*limit, "the last of many", last))
	from := c.Len()
	const puts = 3
	for i := 0; i < puts; i++ {
		step.Get(s.node.Put("many/key", []byte(fmt.Sprint(i))))
	}
	seen := map[int64]string{}
	n := 0
	all := func(r *pb.WatchResponse) bool {
		for _, e := range r.Events {
			seen[r.WatchId] += string(e.Kv.Value)
			n++
		}
		return n == watchers*puts
	}
	if _, err := c.WaitFor(from, 3*limit, "every event of many watchers", all); err != nil {
		step.Failf("%w (%d of %d)", err, n, watchers*puts)
	}
	for id, got := range seen {
		if got != "012" {
			step.Failf("watcher %d got %q", id, got)
		}
	}
}

func sceneStalled(s *side) {
	const puts = 3000
	value := strings.Repeat("x", 8_000)
	// A connection of its own, whose stream nobody reads: its window fills up.
	conn := s.node.Dial()
	defer conn.Close()
	ctx, cancel := harness.Ctx(5 * time.Minute)
	defer cancel()
	stalled := step.Get(pb.NewWatchClient(conn).Watch(ctx))
	step.Must(stalled.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: []byte("stall")})))
	if r, err := stalled.Recv(); err != nil || !r.Created {
		step.Failf("created: %v, %v", r, err)
	}
	quick, _ := s.one(&pb.WatchCreateRequest{Key: []byte("stall")})
	defer quick.Cancel()
	first := int64(0)
	for i := 0; i < puts; i++ {
		rev := step.Get(s.node.Put("stall", []byte(value)))
		if i == 0 {
			first = rev
		}
		if i%500 == 499 {
			here := func(r *pb.WatchResponse) bool {
				return harness.HasEvents(r) && r.Events[len(r.Events)-1].Kv.ModRevision >= rev
			}
			step.Get(quick.WaitFor(0, 5*time.Second, "the reader beside a stalled one", here))
		}
	}
	follows := func(who string, events []*mvccpb.Event, next int64) int64 {
		for _, e := range events {
			if e.Kv.ModRevision != next {
				step.Failf("the %s client: revision %d, want %d", who, e.Kv.ModRevision, next)
			}
			next++
		}
		return next
	}
	for next := first; next < first+puts; {
		next = follows("stalled", step.Get(stalled.Recv()).Events, next)
	}
	next := first
	for _, r := range quick.Got {
		next = follows("quick", r.Events, next)
	}
}

func sceneBoundary(s *side) {
	step.Get(s.node.Put("edge", []byte("1")))
	ctx, c := harness.Ctx(10 * time.Second)
	defer c()
	d := step.Get(s.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("edge")}))
	step.Get(s.node.Put("edge", []byte("2")))
	step.Get(s.kv.Compact(ctx, &pb.CompactionRequest{Revision: d.Header.Revision, Physical: true}))
	w, _ := s.one(&pb.WatchCreateRequest{Key: []byte("edge"), StartRevision: d.Header.Revision, PrevKv: true})
	defer w.Cancel()
	at := step.Get(w.WaitFor(0, limit, "events", harness.HasEvents))
	e := w.Got[at].Events
	if len(e) != 2 || e[0].Type != mvccpb.DELETE || e[1].Type != mvccpb.PUT || e[0].PrevKv != nil || e[1].PrevKv != nil {
		step.Failf("got %v, want a deletion and a put in one response", e)
	}
}
