package clients

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

// registers is the number of keys for which the callers contend.
const registers = 8

// keyTraffic writes and reads the registers, and keys that are put only once, so that no later write hides their loss.
type keyTraffic struct {
	*Load
	prefix string
	serial atomic.Int64
	// modRevisions has the last that any caller has seen of each register.
	modRevisions [registers]atomic.Int64
	// newestKey is the key that was put once and acknowledged last.
	newestKey atomic.Pointer[string]
}

func startKeys(l *Load) {
	t := &keyTraffic{Load: l, prefix: history.OpPrefix(l.history.Prefix)}
	t.newestKey.Store(&t.prefix)
	for _, users := range l.users {
		for i := range l.Callers {
			l.repeat(l.Pause, func(random *rand.Rand) error { return t.prepare(users[i%len(users)], random.Intn(5) < 3, random)() })
		}
		if random := rand.New(rand.NewSource(l.random.Int63())); l.Callers < 0 {
			l.every(l.calling, l.Pause, func(serial int) func() {
				call := t.prepare(users[serial/2%len(users)], serial%2 == 0, random)
				return func() { call() }
			})
		}
	}
}

func (t *keyTraffic) register(number int) string {
	return fmt.Sprintf("%sk%d", t.prefix, number%registers)
}

// prepare draws a write or a read.
func (t *keyTraffic) prepare(u *user, write bool, random *rand.Rand) (call func() error) {
	const maxPadding = 100
	number, percent, serial := random.Intn(registers), random.Intn(100), t.serial.Add(1)
	key, value := t.register(number), fmt.Sprint(serial)+strings.Repeat(".", random.Intn(maxPadding))
	put := func(key string) *pb.PutRequest { return &pb.PutRequest{Key: []byte(key), Value: []byte(value)} }
	op, keys := history.Op{Client: u.kind, Kind: history.Get}, []string{key}
	var request proto.Message
	switch {
	case write && percent < 50:
		if percent < 30 {
			keys[0] = fmt.Sprintf("%sonce/%d", t.prefix, serial)
		}
		op.Kind, op.Value, request = history.Put, value, put(keys[0])
	case write && percent < 60:
		op.Kind, op.Value, keys = history.Put, value, append(keys, t.register(number+1))
		request = &pb.TxnRequest{Success: []*pb.RequestOp{harness.Op(put(keys[0])), harness.Op(put(keys[1]))}}
	case write && percent < 85:
		op.Kind, op.Value, op.Expected = history.CompareAndSwap, value, t.modRevisions[number].Load()
		request = &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte(key), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: op.Expected}}},
			Success: []*pb.RequestOp{harness.Op(put(key))}, Failure: []*pb.RequestOp{harness.RangeOp(key)},
		}
	case write:
		if percent < 90 {
			keys[0] = *t.newestKey.Load()
		}
		op.Kind, request = history.Delete, &pb.DeleteRangeRequest{Key: []byte(keys[0])}
	case percent < 20:
		for other := 1; other < registers; other++ {
			keys = append(keys, t.register(number+other))
		}
		request = &pb.RangeRequest{Key: []byte(t.prefix + "k"), RangeEnd: []byte(t.prefix + "l")}
	case percent < 30:
		op.Kind, request = history.SerializableGet, &pb.RangeRequest{Key: []byte(key), Serializable: true}
	default:
		if percent < 50 {
			keys[0] = *t.newestKey.Load()
		}
		request = &pb.RangeRequest{Key: []byte(keys[0])}
	}
	return func() error {
		first, err := t.send(u, request, op, keys)
		switch wrote := first.Changed && op.Kind != history.Delete; {
		case wrote && first.Key != key:
			t.newestKey.Store(&first.Key)
		case wrote:
			t.modRevisions[number].Store(first.Revision)
		case err == nil && first.Key == key:
			t.modRevisions[number].Store(first.Found.ModRevision)
		}
		return err
	}
}

// send makes a call, records it as one Op for each key, and returns the first of them.
func (t *keyTraffic) send(u *user, request proto.Message, op history.Op, keys []string) (history.Op, error) {
	var first int
	op.Sent = history.Now()
	// The stores are checked while calls are in flight, and may have their effects.
	t.history.Record(func(h *history.History) {
		first = len(h.Ops)
		for _, op.Key = range keys {
			h.Ops = append(h.Ops, op)
		}
	})
	response, err := t.call(u, request)
	op.Returned, op.NeverSent = history.Now(), u.kind == Direct && neverSent(err)
	var found []*mvccpb.KeyValue
	if err == nil {
		switch r := response.(type) {
		case *pb.PutResponse:
			op.Revision, op.Changed = r.Header.Revision, true
		case *pb.DeleteRangeResponse:
			op.Revision, op.Changed = r.Header.Revision, r.Deleted == 1
		case *pb.TxnResponse:
			op.Revision, op.Changed, found = r.Header.Revision, r.Succeeded, r.Responses[0].GetResponseRange().GetKvs()
		case *pb.RangeResponse:
			op.Revision, found = r.Header.Revision, r.Kvs
		}
	}
	ops := make([]history.Op, len(keys))
	for i, key := range keys {
		ops[i], ops[i].Key = op, key
		for _, kv := range found {
			if string(kv.Key) == key {
				ops[i].Found = history.Version{Value: string(kv.Value), ModRevision: kv.ModRevision}
			}
		}
	}
	t.history.Record(func(h *history.History) { copy(h.Ops[first:], ops) })
	return ops[0], err
}

// AwaitWrites waits until each client whose member must serve gets a write through.
func (l *Load) AwaitWrites(model *cluster.Model) {
	for _, u := range slices.Concat(l.users...) {
		if model.ServesWrites(u.home.Index) {
			l.cluster.Await(history.Unavailable, func() error {
				if _, err := l.callUncounted(u.Login, &pb.PutRequest{Key: []byte(l.history.Prefix + "end")}); err != nil {
					return fmt.Errorf("no put of the %s client of %s succeeds: %w", u.kind, u.home.Name, err)
				}
				return nil
			})
		}
	}
}
