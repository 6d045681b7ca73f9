package locks

import (
	"context"
	"fmt"
	"math/rand"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "locks",
	Help:     "one random script of locks and elections to two servers, compared answer by answer",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

const (
	quiet = 60 * time.Millisecond // nothing more happens after a step that was quiet for so long
	limit = 20 * time.Second
)

var (
	names    = []string{"", "a", "a/b", "\xff", "é", "n"}
	leaseIDs = []int64{1, 0x1f, -5, 1<<63 - 1, 0xabcdef}
)

// side is one server and what it has answered; both have calls of the same numbers.
type side struct {
	node    *harness.Node
	mu      sync.Mutex
	texts   map[int][]string // of each call, what came back, in order
	ends    map[int]bool     // calls that have returned
	keys    map[int]*harness.LeaderMsg
	cancels map[int]context.CancelFunc
}

func (s *side) say(call int, text string, end bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.texts[call] = append(s.texts[call], text)
	s.ends[call] = s.ends[call] || end
}

func (s *side) all() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var b strings.Builder
	for n := 0; n <= len(s.texts)+len(s.cancels); n++ {
		if len(s.texts[n]) > 0 {
			fmt.Fprintf(&b, "%d: %s\n", n, strings.Join(s.texts[n], "; "))
		}
	}
	return b.String()
}

// drawn names a lease, a server's own choice by a word.
func drawn(lease int64) string {
	for _, l := range append([]int64{0, 99}, leaseIDs...) {
		if l == lease {
			return fmt.Sprint(lease)
		}
	}
	return "<drawn>"
}

// keyText leaves out the part of a key that is a lease of a server's own choice.
func keyText(key []byte) string {
	k := string(key)
	at := strings.LastIndex(k, "/") + 1
	for _, l := range append([]int64{99}, leaseIDs...) {
		if k[at:] == fmt.Sprintf("%x", l) {
			return fmt.Sprintf("%q", k)
		}
	}
	if at > 0 && k[at:] != "x" {
		k = k[:at] + "<drawn>"
	}
	return fmt.Sprintf("%q", k)
}

func kvText(kv *mvccpb.KeyValue) string {
	if kv == nil {
		return "none"
	}
	return fmt.Sprintf("%s=%q create %d mod %d version %d lease %s", keyText(kv.Key), kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, drawn(kv.Lease))
}

func errText(err error) string {
	s, _ := status.FromError(err)
	return fmt.Sprintf("%v %q", s.Code(), s.Message())
}

// begin makes the context of a call, which later ones may cancel.
func (s *side) begin(n int) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancels[n] = cancel
	return ctx
}

// call sends a request; what it gives is told under its number when it is there.
func (s *side) call(n int, q proto.Message, text func(proto.Message) string) {
	ctx := s.begin(n)
	go func() {
		m, err := harness.Call(ctx, s.node.Conn(), q)
		if err != nil {
			s.say(n, errText(err), true)
			return
		}
		s.say(n, text(m), true)
	}()
}

func (s *side) observe(n int, name string) {
	ctx := s.begin(n)
	go func() {
		stream, err := s.node.Conn().NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, harness.MethodObserve)
		if err == nil {
			err = stream.SendMsg(&harness.LeaderRequest{Name: []byte(name)})
		}
		if err == nil {
			err = stream.CloseSend()
		}
		for err == nil {
			r := &harness.LeaderResponse{}
			if err = stream.RecvMsg(r); err == nil {
				s.say(n, fmt.Sprintf("%v %s", r.Header, kvText(r.Kv)), false)
			}
		}
		s.say(n, errText(err), true)
	}()
}

// keep remembers what a later call may name, and makes its text.
func (s *side) keep(n int, name string, key []byte, rev, lease int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys[n] = &harness.LeaderMsg{Name: []byte(name), Key: key, Rev: rev, Lease: lease}
}

func (s *side) key(n int) *harness.LeaderMsg {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.keys[n]; k != nil {
		return &harness.LeaderMsg{Name: k.Name, Key: k.Key, Rev: k.Rev, Lease: k.Lease}
	}
	return nil
}

// move is one request of the script; draws are made before, so that both sides get the same.
type move struct {
	kind, name, value string
	lease             int64
	of                int // an earlier call
	mangle            int
}

func (s *side) do(n int, st move) {
	whole := func(m proto.Message) string { return fmt.Sprint(m) }
	head := func(m proto.Message) string { return fmt.Sprint(harness.HeaderOf(m)) }
	switch st.kind {
	case "grant":
		s.call(n, &pb.LeaseGrantRequest{ID: st.lease, TTL: 1000}, whole)
	case "revoke":
		s.call(n, &pb.LeaseRevokeRequest{ID: st.lease}, whole)
	case "lock":
		s.call(n, &harness.LockRequest{Name: []byte(st.name), Lease: st.lease}, func(m proto.Message) string {
			r := m.(*harness.LockResponse)
			s.keep(n, st.name, r.Key, r.Header.Revision, st.lease)
			return fmt.Sprintf("%v %s", r.Header, keyText(r.Key))
		})
	case "unlock":
		key := []byte(st.name)
		if k := s.key(st.of); k != nil {
			key = k.Key
		}
		s.call(n, &harness.UnlockRequest{Key: key}, head)
	case "campaign":
		s.call(n, &harness.CampaignRequest{Name: []byte(st.name), Lease: st.lease, Value: []byte(st.value)}, func(m proto.Message) string {
			l := m.(*harness.CampaignResponse).Leader
			s.keep(n, string(l.Name), l.Key, l.Rev, l.Lease)
			return fmt.Sprintf("%v %q %s %d %s", harness.HeaderOf(m), l.Name, keyText(l.Key), l.Rev, drawn(l.Lease))
		})
	case "proclaim", "resign":
		k := s.key(st.of)
		if k != nil {
			switch st.mangle {
			case 0:
				k.Rev++
			case 1:
				k.Lease = 0
			case 2:
				k.Key = nil
			case 3:
				k.Lease = 99
			}
		}
		if st.kind == "resign" {
			s.call(n, &harness.ResignRequest{Leader: k}, head)
		} else {
			s.call(n, &harness.ProclaimRequest{Leader: k, Value: []byte(st.value)}, head)
		}
	case "leader":
		s.call(n, &harness.LeaderRequest{Name: []byte(st.name)}, func(m proto.Message) string {
			r := m.(*harness.LeaderResponse)
			return fmt.Sprintf("%v %s", r.Header, kvText(r.Kv))
		})
	case "observe":
		s.observe(n, st.name)
	case "cancel":
		s.mu.Lock()
		cancel := s.cancels[st.of]
		s.mu.Unlock()
		if cancel != nil {
			cancel()
		}
		s.say(n, "", true)
	case "put":
		s.call(n, &pb.PutRequest{Key: []byte(st.name + "/x"), Value: []byte(st.value)}, whole)
	case "delete":
		s.call(n, &pb.DeleteRangeRequest{Key: []byte(st.name + "/x")}, whole)
	case "compact":
		rev, err := s.node.Revision()
		if err != nil {
			s.say(n, errText(err), true)
			return
		}
		s.call(n, &pb.CompactionRequest{Revision: rev}, whole)
	}
}

// state is what is left at the end: every row and every lease.
func (s *side) state() string {
	rows := step.Get(harness.Ask[*pb.RangeResponse](s.node, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}))
	leases := step.Get(harness.Ask[*pb.LeaseLeasesResponse](s.node, &pb.LeaseLeasesRequest{}))
	var out []string
	for _, kv := range rows.Kvs {
		out = append(out, kvText(kv))
	}
	for _, l := range leases.Leases {
		out = append(out, "lease "+drawn(l.ID))
	}
	sort.Strings(out)
	return strings.Join(out, "\n")
}

func draw(r *rand.Rand, n int) move {
	st := move{name: names[r.Intn(len(names))], value: fmt.Sprintf("v%d", r.Intn(4)), of: r.Intn(n + 1), mangle: r.Intn(12)}
	st.lease = leaseIDs[r.Intn(len(leaseIDs))]
	switch x := r.Intn(100); {
	case n < len(leaseIDs):
		st.kind, st.lease = "grant", leaseIDs[n]
	case x < 25:
		st.kind = "lock"
	case x < 45:
		st.kind = "campaign"
	case x < 53:
		st.kind = "unlock"
	case x < 61:
		st.kind = "proclaim"
	case x < 68:
		st.kind = "resign"
	case x < 75:
		st.kind = "leader"
	case x < 80:
		st.kind = "observe"
	case x < 87:
		st.kind = "cancel"
	case x < 91:
		st.kind = "revoke"
	case x < 95:
		st.kind = "grant"
	case x < 97:
		st.kind = "put"
	case x < 99:
		st.kind = "delete"
	default:
		st.kind = "compact"
	}
	if st.kind == "lock" || st.kind == "campaign" {
		switch r.Intn(8) {
		case 0:
			st.lease = 0
		case 1:
			st.lease = 99 // granted by nobody
		}
	}
	return st
}

func runSeed(f *harness.Flags, seed int64, steps int, trace bool) map[string]int {
	kinds := map[string]int{}
	pair := harness.Pair(f, harness.Opts{Extra: []string{"--unsafe-no-fsync"}})
	defer harness.Discard(pair[:])
	var sides [2]*side
	for i, n := range pair {
		sides[i] = &side{node: n, texts: map[int][]string{}, ends: map[int]bool{}, keys: map[int]*harness.LeaderMsg{}, cancels: map[int]context.CancelFunc{}}
	}
	r := rand.New(rand.NewSource(seed))
	for n := 0; n < steps; n++ {
		st := draw(r, n)
		kinds[st.kind]++
		for _, s := range sides {
			s.do(n, st)
		}
		end := time.Now().Add(limit)
		for last := ""; ; {
			a := sides[0].all()
			time.Sleep(quiet)
			b, again := sides[1].all(), sides[0].all()
			if a == b && a == again {
				last = a
			}
			if last != "" {
				break
			}
			if time.Now().After(end) {
				step.Failf("step %d, %+v: etcd %s", n, st, harness.FirstDifference(again, b))
			}
		}
		if trace {
			fmt.Printf("%d %+v\n%s", n, st, lastOf(sides[0].all(), n))
		}
	}
	if a, b := sides[0].state(), sides[1].state(); a != b {
		step.Failf("at the end: etcd %s", harness.FirstDifference(a, b))
	}
	return kinds
}

func lastOf(all string, n int) string {
	for _, l := range strings.Split(all, "\n") {
		if strings.HasPrefix(l, fmt.Sprintf("%d: ", n)) {
			return "    " + l + "\n"
		}
	}
	return ""
}

func run(f *harness.Flags) {
	each := f.Seeds(1)
	steps := f.Int("steps", 150, "calls per seed")
	trace := f.Bool("trace", false, "print every step and its answer")
	f.Parse()
	each(func(seed int64) string {
		return fmt.Sprintf("%d calls agree (%v)", *steps, runSeed(f, seed, *steps, *trace))
	})
}
