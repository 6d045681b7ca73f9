package k8s

import (
	"bytes"
	"fmt"
	"math/rand"
	"strconv"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

const (
	// PodBytes is the size of a pod's value.
	PodBytes   = 6 << 10
	leaseBytes = 500
	eventBytes = 700

	// podsPerNamespace is fixed, so that a list costs the same in a store of any size.
	podsPerNamespace = 100
	// idDigits is the length of the object's number at the end of each key.
	idDigits = 9
	// noiseBytes is far larger than a compressor's window, so that neighbouring values share no random bytes.
	noiseBytes = 16 << 20
)

// A resource is a kind of Kubernetes object. Each value is a function of the object's number and version, so a reader
// can verify it without a copy of the store: two thirds are text that all objects share, and the rest is random.
type resource struct {
	prefix     string
	valueBytes int
	appendName func(key []byte, id int) []byte
}

var (
	leases = &resource{"/registry/leases/", leaseBytes, func(key []byte, _ int) []byte {
		return append(key, "kube-node-lease/node-"...)
	}}
	pods = &resource{"/registry/pods/", PodBytes, func(key []byte, id int) []byte {
		return append(appendNamespace(key, id/podsPerNamespace), "deployment-7d9f8b6c5d-"...)
	}}
	events = &resource{"/registry/events/", eventBytes, func(key []byte, id int) []byte {
		const namespaces = 300
		return append(appendNamespace(key, id%namespaces), "deployment-7d9f8b6c5d."...)
	}}
)

var noise = sync.OnceValue(func() []byte {
	b := make([]byte, noiseBytes)
	rand.New(rand.NewSource(1)).Read(b)
	return b
})

var sharedText = func() (text []byte) {
	for i := 0; len(text) < PodBytes; i++ {
		text = fmt.Appendf(text, `"f:containers":{"k:{\"name\":\"app-%d\"}":{"f:image":{},"f:resources":{}}},`, i)
	}
	return text
}()

func appendPadded(b []byte, number, digits int) []byte {
	b = append(b, "000000000"[:digits]...)
	for i := len(b) - 1; number > 0; i, number = i-1, number/10 {
		b[i] += byte(number % 10)
	}
	return b
}

func appendNamespace(key []byte, namespace int) []byte {
	return append(appendPadded(append(key, "namespace-"...), namespace, 6), '/')
}

func (r *resource) appendKey(b []byte, id int) []byte {
	return appendPadded(r.appendName(append(b, r.prefix...), id), id, idDigits)
}

func (r *resource) valueParts(id int, version int64) (text, random []byte) {
	randomBytes := r.valueBytes / 3
	hash := (uint64(id)<<24 + uint64(version)) * 0x9e3779b97f4a7c15
	offset := int(hash>>32) % (noiseBytes - randomBytes)
	return sharedText[:r.valueBytes-randomBytes], noise()[offset : offset+randomBytes]
}

func (r *resource) appendValue(b []byte, id int, version int64) []byte {
	text, random := r.valueParts(id, version)
	return append(append(b, text...), random...)
}

// objectID returns the number at the end of a key, or -1.
func objectID(key []byte) int {
	id, err := strconv.Atoi(string(key[max(len(key)-idDigits, 0):]))
	if err != nil {
		return -1
	}
	return id
}

// objectState identifies one write of an object. It is zero if the object does not exist.
type objectState struct{ modRevision, version int64 }

func stateOf(kv *mvccpb.KeyValue) objectState { return objectState{kv.ModRevision, kv.Version} }

// verify checks that kv is the given write of an object.
func (r *resource) verify(kv *mvccpb.KeyValue, id int, want objectState) error {
	if objectID(kv.Key) != id || stateOf(kv) != want {
		return fmt.Errorf("got %q at %+v, want %q at %+v", kv.Key, stateOf(kv), r.appendKey(nil, id), want)
	}
	text, random := r.valueParts(id, kv.Version)
	if !bytes.HasPrefix(kv.Value, text) || !bytes.Equal(kv.Value[len(text):], random) {
		return fmt.Errorf("%q has the wrong value at revision %d", kv.Key, kv.ModRevision)
	}
	return nil
}

// An object is the last acknowledged write of a key. Its lock is held during a call, so no compare may fail.
type object struct {
	sync.Mutex
	objectState
}
