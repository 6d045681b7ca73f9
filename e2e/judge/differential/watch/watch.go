package watch

import (
	"bytes"
	"fmt"
	"math/rand"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "watch",
	Help:     "one random script of watches to two servers, compared revision by revision",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

const (
	streamCount   = 3
	limit         = 20 * time.Second
	progressEvery = 300 * time.Millisecond
	maxRequest    = 100_000
)

func run(f *harness.Flags) {
	each := f.Seeds(1)
	rounds := f.Int("rounds", 8, "rounds of creating, canceling and writing per seed")
	alone := f.Bool("scenes", true, "at the end of the first seed also play scenes with each server alone")
	f.Parse()
	each(func(seed int64) string {
		w := &script{r: rand.New(rand.NewSource(seed))}
		w.run(f, *rounds, *alone)
		*alone = false
		return fmt.Sprintf("%d watchers, %d responses, %d events agree", w.created, w.responses, w.events)
	})
}

func cancelReq(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
}

type side struct {
	node    *harness.Node
	kv      pb.KVClient
	streams []*harness.WatchStream
	// done says how much of each stream is compared already.
	done []int
}

// script is one seed: rounds of control (create, cancel), a sync point, writes, a sync point.
type script struct {
	r       *rand.Rand
	sides   [2]*side
	live    [streamCount]map[int64]bool // watchers by stream; false when compacted
	rev     int64
	compact int64

	lags  bool  // a watcher was made that starts in the past
	ahead int64 // the latest revision that one asked for

	created, responses, events int
}

func (s *side) open() {
	for i := 0; i < streamCount; i++ {
		w := step.Get(harness.OpenWatch(pb.NewWatchClient(s.node.Conn())))
		s.streams, s.done = append(s.streams, w), append(s.done, 0)
	}
}

func (w *script) run(f *harness.Flags, rounds int, scenarios bool) {
	pair := harness.Pair(f, harness.Opts{Extra: []string{"--max-request-bytes", fmt.Sprint(maxRequest), "--log-level", "error",
		"--unsafe-no-fsync", "--experimental-watch-progress-notify-interval", progressEvery.String()}})
	defer harness.Discard(pair[:])
	for i, n := range pair {
		w.sides[i] = &side{node: n, kv: n.KV()}
		w.sides[i].open()
	}
	for i := range w.live {
		w.live[i] = map[int64]bool{}
	}
	w.rev, w.compact = 1, -1
	for round := 0; round < rounds; round++ {
		step.During(fmt.Sprintf("round %d", round), func() {
			w.control()
			w.sync()
			w.write()
			w.sync()
		})
	}
	if !scenarios {
		return
	}
	for i, s := range w.sides {
		for _, sc := range scenes {
			step.During(sc.name+", against "+[]string{"etcd", "rusd"}[i], func() { sc.run(s) })
		}
	}
}

var keys = []string{"a", "ab", "b", "b/1", "b/2", "c", "\x00", "zz", "\xff"}

func (w *script) key() []byte { return []byte(keys[w.r.Intn(len(keys))]) }

// both sends the same requests on the same stream of both sides.
func (w *script) both(stream int, q *pb.WatchRequest) {
	for _, s := range w.sides {
		step.Must(s.streams[stream].S.Send(q))
	}
}

// await waits on both sides for a response on a stream and gives etcd's.
func (w *script) await(stream int, from [2]int, what string, match func(*pb.WatchResponse) bool) *pb.WatchResponse {
	var first *pb.WatchResponse
	for i, s := range w.sides {
		at, err := s.streams[stream].WaitFor(from[i], limit, what, match)
		step.Mustf(err, "stream %d of %s", stream, s.node.Bin)
		if i == 0 {
			first = s.streams[stream].Got[at]
		}
	}
	return first
}

func (w *script) marks(stream int) (m [2]int) {
	for i, s := range w.sides {
		m[i] = s.streams[stream].Len()
	}
	return m
}

func (w *script) drawCreate() *pb.WatchCreateRequest {
	q := &pb.WatchCreateRequest{Key: w.key(), PrevKv: w.r.Intn(3) == 0, Fragment: w.r.Intn(3) == 0}
	switch w.r.Intn(8) {
	case 0, 1:
		q.RangeEnd = []byte{0}
	case 2, 3:
		q.RangeEnd = harness.PrefixEnd(q.Key)
	case 4:
		q.RangeEnd = w.key()
	case 5:
		q.Key, q.RangeEnd = nil, []byte{0}
	}
	if w.r.Intn(20) == 0 {
		q.Key, q.RangeEnd = nil, nil
	}
	switch w.r.Intn(8) {
	case 0, 1, 2:
		q.StartRevision = 1 + w.r.Int63n(w.rev)
	case 3:
		q.StartRevision = w.compact + w.r.Int63n(3) - 1
	case 4:
		q.StartRevision = w.rev + w.r.Int63n(12)
	case 5:
		q.StartRevision = -w.r.Int63n(3)
	}
	if w.r.Intn(3) == 0 {
		q.WatchId = int64(w.r.Intn(9)) - 1
	}
	for i := w.r.Intn(5); i > 2; i-- {
		q.Filters = append(q.Filters, pb.WatchCreateRequest_FilterType(w.r.Intn(3)))
	}
	return q
}

func (w *script) control() {
	for i := 0; i < 8; i++ {
		stream := w.r.Intn(streamCount)
		from := w.marks(stream)
		switch x := w.r.Intn(10); {
		case x < 6:
			q := w.drawCreate()
			if q.StartRevision < 0 {
				// It makes etcd 3.5.17 read nothing for all watchers that lag together with it.
				w.sync()
				from = w.marks(stream)
			}
			w.both(stream, harness.CreateWatch(q))
			r := w.await(stream, from, fmt.Sprint("the answer to ", q), func(r *pb.WatchResponse) bool { return r.Created })
			if r.Canceled {
				continue
			}
			w.created++
			start := q.StartRevision
			compacted := start != 0 && start < w.compact && start <= w.rev
			w.live[stream][r.WatchId] = !compacted
			w.lags = w.lags || start != 0 && start <= w.rev
			w.ahead = max(w.ahead, start)
			if compacted {
				id := r.WatchId
				ended := func(r *pb.WatchResponse) bool { return r.WatchId == id && r.CompactRevision != 0 }
				w.await(stream, from, "the end of a compacted watch", ended)
			}
			if q.StartRevision < 0 {
				w.sync()
			}
		case x < 8:
			id := int64(w.r.Intn(9)) - 1
			w.cancel(stream, id)
		default:
			w.both(stream, &pb.WatchRequest{})
		}
	}
}

func (w *script) cancel(stream int, id int64) {
	// What is on its way to a watcher when it is canceled may arrive or not.
	w.sync()
	from := w.marks(stream)
	w.both(stream, cancelReq(id))
	if _, there := w.live[stream][id]; !there {
		return
	}
	delete(w.live[stream], id)
	gone := func(r *pb.WatchResponse) bool { return r.WatchId == id && r.Canceled }
	w.await(stream, from, "a cancel", gone)
}

// sync waits until every stream has everything, which a progress notice says, and compares.
func (w *script) sync() {
	// rusd tells no progress before the revision that a watch asked for (COMPAT.md).
	for w.rev < w.ahead {
		w.send(&pb.PutRequest{Key: w.key()})
	}
	if w.lags {
		// etcd looks at lagging watchers every 100 ms.
		time.Sleep(150 * time.Millisecond)
		w.lags = false
	}
	for stream, live := range w.live {
		for id, alive := range live {
			if !alive {
				// A compacted watcher keeps its stream from progress: cancel it.
				delete(live, id)
				from := w.marks(stream)
				w.both(stream, cancelReq(id))
				gone := func(r *pb.WatchResponse) bool { return r.WatchId == id && r.Canceled }
				w.await(stream, from, "the cancel of a compacted watch", gone)
			}
		}
		if len(live) == 0 {
			continue
		}
		for _, s := range w.sides {
			step.During(fmt.Sprintf("stream %d of %s", stream, s.node.Bin), func() { progressed(s.streams[stream], w.rev) })
		}
	}
	w.compare()
}

// progressed asks for progress until it is there at rev; etcd does not answer while a watcher lags.
func progressed(c *harness.WatchStream, rev int64) {
	from, end := c.Len(), time.Now().Add(limit)
	for {
		step.Must(c.S.Send(harness.AskProgress()))
		// Long enough that an answer is none to an earlier question.
		at, err := c.WaitFor(from, time.Second, "progress", func(r *pb.WatchResponse) bool {
			return harness.IsProgress(r) && r.WatchId == -1
		})
		if err == nil {
			if got := c.Got[at].Header.Revision; got != rev {
				step.Failf("progress at revision %d, written up to %d", got, rev)
			}
			return
		}
		if time.Now().After(end) {
			step.Must(err)
		}
	}
}

// compare holds against each other what each watcher got since the last time, and the answers that
// are for no watcher. The order among watchers is free.
func (w *script) compare() {
	for stream := 0; stream < streamCount; stream++ {
		var by [2]map[int64][]*pb.WatchResponse
		for i, s := range w.sides {
			by[i] = map[int64][]*pb.WatchResponse{}
			c := s.streams[stream]
			c.Mu.Lock()
			for _, r := range c.Got[s.done[stream]:] {
				if !harness.IsProgress(r) {
					by[i][r.WatchId] = append(by[i][r.WatchId], r)
				}
			}
			s.done[stream] = len(c.Got)
			c.Mu.Unlock()
		}
		for id := range by[1] {
			if _, ok := by[0][id]; !ok {
				step.Failf("stream %d: only the judged server answers for watcher %d: %v", stream, id, by[1][id])
			}
		}
		for id, want := range by[0] {
			got := by[1][id]
			step.During("etcd", func() { want = byRevision(want) })
			step.During("judged", func() { got = byRevision(got) })
			for k := 0; k < len(want) || k < len(got); k++ {
				if k >= len(want) || k >= len(got) || !harness.SameAnswer(harness.Answer{M: want[k]}, harness.Answer{M: got[k]}) {
					step.Failf("stream %d, watcher %d, response %d of %d (judged: %d):\n  etcd:   %s\n  judged: %s",
						stream, id, k, len(want), len(got), responseAt(want, k), responseAt(got, k))
				}
				w.responses++
				w.events += len(want[k].Events)
			}
		}
	}
}

// byRevision takes responses apart so that each piece holds one revision: which revisions share a
// response, and where a large one is cut into fragments, is a matter of timing. What is not: a
// revision is never spread over responses, and a header is as new as the events below it.
func byRevision(rs []*pb.WatchResponse) []*pb.WatchResponse {
	var out []*pb.WatchResponse
	var last int64
	whole := true // the last response was not a fragment that goes on
	for _, r := range rs {
		if len(r.Events) == 0 {
			out = append(out, r)
			continue
		}
		for k, e := range r.Events {
			rev := e.Kv.ModRevision
			switch {
			case rev > r.Header.Revision:
				step.Failf("revision %d under a header of %d", rev, r.Header.Revision)
			case rev == last && k == 0 && whole:
				step.Failf("watcher %d: revision %d is spread over responses", r.WatchId, rev)
			case rev == last:
				piece := out[len(out)-1]
				piece.Events = append(piece.Events, e)
				continue
			}
			header := *r.Header
			header.Revision = rev
			out = append(out, &pb.WatchResponse{Header: &header, WatchId: r.WatchId, Events: []*mvccpb.Event{e}})
			last = rev
		}
		whole = !r.Fragment
	}
	return out
}

func responseAt(rs []*pb.WatchResponse, k int) string {
	if k >= len(rs) {
		return "nothing"
	}
	return harness.Text(rs[k])
}

func (w *script) value() []byte {
	if w.r.Intn(12) == 0 {
		return bytes.Repeat([]byte{'L'}, 90_000)
	}
	return []byte(fmt.Sprint("v", w.r.Intn(100)))
}

// write changes both stores alike, one request after the other.
func (w *script) write() {
	for i := 10 + w.r.Intn(30); i > 0; i-- {
		var requests []proto.Message
		switch x := w.r.Intn(20); {
		case x < 10:
			requests = append(requests, &pb.PutRequest{Key: w.key(), Value: w.value()})
		case x < 14:
			q := &pb.DeleteRangeRequest{Key: w.key()}
			if w.r.Intn(4) == 0 {
				q.RangeEnd = []byte{0}
			}
			requests = append(requests, q)
		case x < 18:
			q := &pb.TxnRequest{}
			for n, k := range w.r.Perm(len(keys))[:1+w.r.Intn(5)] {
				key := []byte(keys[k])
				if n%3 == 2 {
					q.Success = append(q.Success, harness.Op(&pb.DeleteRangeRequest{Key: key}))
				} else {
					q.Success = append(q.Success, harness.Op(&pb.PutRequest{Key: key, Value: []byte("t")}))
				}
			}
			requests = append(requests, q)
		case x < 19:
			id, n := int64(w.r.Intn(1000)+1), 1+w.r.Intn(3)
			requests = append(requests, &pb.LeaseGrantRequest{ID: id, TTL: 1000})
			for _, k := range [][]byte{w.key(), w.key(), w.key()}[:n] {
				requests = append(requests, &pb.PutRequest{Key: k, Lease: id})
			}
			requests = append(requests, &pb.LeaseRevokeRequest{ID: id})
		default:
			if w.rev-w.compact < 5 {
				continue
			}
			// Before the watchers that are synced, never above what they have.
			w.sync()
			w.compact = w.rev - w.r.Int63n(5)
			requests = append(requests, &pb.CompactionRequest{Revision: w.compact, Physical: true})
		}
		w.send(requests...)
	}
}

func (w *script) send(requests ...proto.Message) {
	for _, s := range w.sides {
		for _, q := range requests {
			w.rev = harness.HeaderOf(step.Get(s.node.Ask(q))).Revision
		}
	}
}
