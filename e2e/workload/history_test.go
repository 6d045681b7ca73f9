package workload

import (
	"math/rand"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func stored(key, value string, revision int64) []*mvccpb.KeyValue {
	return []*mvccpb.KeyValue{{Key: []byte(key), Value: []byte(value), ModRevision: revision}}
}

// expect fails the test unless err contains want, or is nil for an empty want.
func expect(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestVerifyRequiresAcknowledgedPuts(t *testing.T) {
	var h History
	before := h.Now()
	h.putAcknowledged("k", "v", 5)
	expect(t, h.Verify(stored("k", "v", 5), h.Now()), "")
	expect(t, h.Verify(nil, before), "")
	expect(t, h.Verify(nil, h.Now()), "is missing")
	expect(t, h.Verify(stored("k", "v", 6), h.Now()), "has revision 6")
	expect(t, h.Verify(stored("k", "w", 5), h.Now()), "another value")
}

func TestVerifyRequiresADeleteOnlyOnceItIsAcknowledged(t *testing.T) {
	var h History
	h.putAcknowledged("k", "v", 5)
	key, _ := h.beginDelete(rand.New(rand.NewSource(1)))
	sent := h.Now()
	expect(t, h.Verify(nil, sent), "")
	expect(t, h.Verify(stored("k", "v", 5), sent), "")
	h.deleteAcknowledged(key)
	expect(t, h.Verify(nil, h.Now()), "")
	expect(t, h.Verify(stored("k", "v", 5), sent), "")
	expect(t, h.Verify(stored("k", "v", 5), h.Now()), "is back")
}

func TestForgetAfterKeepsEarlierWrites(t *testing.T) {
	var h History
	random := rand.New(rand.NewSource(1))
	h.putAcknowledged("deleted later", "v", 4)
	key, _ := h.beginDelete(random)
	h.putAcknowledged("early", "v", 5)
	backup := h.Now()
	h.deleteAcknowledged(key)
	h.putAcknowledged("late", "v", 7)
	h.ForgetAfter(backup)
	expect(t, h.Verify(append(stored("early", "v", 5), stored(key, "v", 4)...), h.Now()), "")
	expect(t, h.Verify(nil, h.Now()), "1 acknowledged writes are lost; the first: early")
	if key, _ := h.beginDelete(random); key != "early" {
		t.Errorf("the key to delete is %q, want the only one that is known to exist", key)
	}
	if key, ok := h.beginDelete(random); ok {
		t.Errorf("%q was forgotten and is offered for deletion", key)
	}
}
