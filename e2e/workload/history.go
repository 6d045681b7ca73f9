// Package workload writes keys to a cluster while a test disturbs it, and verifies that no acknowledged write is lost.
package workload

import (
	"fmt"
	"math/rand"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rusd/e2e/harness"
)

// Prefix is the prefix of every key that the writers use.
const Prefix = "workload/"

// ReadRequest is a linearizable read of all keys under Prefix, whose result Verify takes.
func ReadRequest() *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(Prefix), RangeEnd: harness.PrefixEnd([]byte(Prefix))}
}

// Mark is a point in a History: the number of acknowledgements that had been received by then.
type Mark int

// keyRecord holds the acknowledged writes of one key. A key is put once and deleted at most once, so a lost write is
// never hidden by a later one.
type keyRecord struct {
	value      string
	revision   int64
	putAt      Mark
	deleteSent bool
	deletedAt  Mark // zero unless the delete was acknowledged
}

// History records acknowledged puts and deletes. The zero value is an empty history. It is safe for concurrent use.
type History struct {
	mu        sync.Mutex
	now       Mark
	keysUsed  int
	records   map[string]*keyRecord
	deletable []string // keys with an acknowledged put for which no delete has been sent
}

// Now returns the mark that covers every acknowledgement so far.
func (h *History) Now() Mark {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.now
}

// newKey returns a key that has never been written.
func (h *History) newKey() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.keysUsed++
	return fmt.Sprintf("%s%08d", Prefix, h.keysUsed)
}

func (h *History) putAcknowledged(key, value string, revision int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.records == nil {
		h.records = map[string]*keyRecord{}
	}
	h.now++
	h.records[key] = &keyRecord{value: value, revision: revision, putAt: h.now}
	h.deletable = append(h.deletable, key)
}

// beginDelete picks a key to delete. Until the delete is acknowledged, the key may be present or absent.
func (h *History) beginDelete(random *rand.Rand) (key string, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.deletable) == 0 {
		return "", false
	}
	i := random.Intn(len(h.deletable))
	key = h.deletable[i]
	h.deletable = slices.Delete(h.deletable, i, i+1)
	h.records[key].deleteSent = true
	return key, true
}

func (h *History) deleteAcknowledged(key string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now++
	h.records[key].deletedAt = h.now
}

// ForgetAfter treats the writes that were acknowledged after mark as having an unknown outcome, as they have after a
// restore from a backup taken at mark. The writers must be stopped.
func (h *History) ForgetAfter(mark Mark) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, record := range h.records {
		if record.putAt > mark {
			delete(h.records, key)
		} else if record.deletedAt > mark {
			record.deletedAt = 0
		}
	}
	h.deletable = slices.DeleteFunc(h.deletable, func(key string) bool { return h.records[key] == nil })
}

// Verify checks that kvs, the result of a ReadRequest, reflects every write that was acknowledged up to mark.
func (h *History) Verify(kvs []*mvccpb.KeyValue, mark Mark) error {
	stored := make(map[string]*mvccpb.KeyValue, len(kvs))
	for _, kv := range kvs {
		stored[string(kv.Key)] = kv
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var losses []string
	for key, record := range h.records {
		if loss := record.check(stored[key], mark); loss != "" {
			losses = append(losses, key+" "+loss)
		}
	}
	if len(losses) > 0 {
		return fmt.Errorf("%d acknowledged writes are lost; the first: %s", len(losses), slices.Min(losses))
	}
	return nil
}

// check describes how kv, which is nil for an absent key, contradicts the record. It returns "" if it does not.
func (r *keyRecord) check(kv *mvccpb.KeyValue, mark Mark) string {
	switch {
	case r.putAt > mark:
		return ""
	case kv == nil && r.deleteSent:
		return ""
	case kv == nil:
		return fmt.Sprintf("was put at revision %d and is missing", r.revision)
	case r.deletedAt != 0 && r.deletedAt <= mark:
		return "was deleted and is back"
	case kv.ModRevision != r.revision:
		return fmt.Sprintf("was put at revision %d and has revision %d", r.revision, kv.ModRevision)
	case string(kv.Value) != r.value:
		return fmt.Sprintf("has another value than was put at revision %d", r.revision)
	}
	return ""
}
