package kill

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
)

// compact asks for a compaction a little behind the newest revision, whatever becomes of it.
func compact(n *harness.Node, r *rand.Rand) {
	if rev, err := n.Revision(); err == nil {
		_, _ = n.Ask(&pb.CompactionRequest{Revision: rev - int64(r.Intn(3000))})
	}
}

// errCompacted says that nobody can tell any more what the keys were then.
var errCompacted = errors.New("compacted")

// A stock is many keys beside those of the drill, which a server may keep in another way than few. They change all
// the time, a hundred in a transaction.
type stock struct{ keys int }

func (s *stock) key(i int) []byte { return fmt.Appendf(nil, "stock/%07d", i) }

func (s *stock) put(i int) *pb.RequestOp {
	return harness.Op(&pb.PutRequest{Key: s.key(i), Value: s.key(i)[:7+i%5]})
}

func (s *stock) fill(n *harness.Node) {
	harness.Parallel(8, s.keys/100, func(part int) {
		txn := &pb.TxnRequest{}
		for i := range 100 {
			txn.Success = append(txn.Success, s.put(part*100+i))
		}
		n.AskAll(txn)
	})
}

// change goes on until it is told to stop. What it writes may be lost in a kill.
func (s *stock) change(n *harness.Node, r *rand.Rand, stopped <-chan struct{}) {
	for {
		select {
		case <-stopped:
			return
		default:
		}
		first, txn := r.Intn(s.keys-300), &pb.TxnRequest{}
		for i := range 100 {
			if r.Intn(4) == 0 {
				txn.Success = append(txn.Success, harness.Op(&pb.DeleteRangeRequest{Key: s.key(first + 3*i)}))
			} else {
				txn.Success = append(txn.Success, s.put(first+3*i))
			}
		}
		if _, err := n.Ask(txn); err != nil {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

// at sums up all keys as they were at a revision, with their revisions and versions.
func (s *stock) at(n *harness.Node, rev int64) (sum string, err error) {
	all, err := harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte("stock/"), RangeEnd: []byte("stock0"), Revision: rev})
	if err != nil && strings.Contains(err.Error(), "compacted") {
		return "", errCompacted
	}
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	for _, kv := range all.Kvs {
		fmt.Fprintln(hash, kv.String())
	}
	return fmt.Sprintf("%d keys, %x", all.Count, hash.Sum(nil)[:8]), nil
}
