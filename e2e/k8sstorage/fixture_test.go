package k8sstorage

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/utils/clock"
)

const (
	// valuePrefix is what the transformer puts before each stored object. Some tests depend on this text.
	valuePrefix = "test!"
	podsPrefix  = "/pods/"
	// compactRevisionKey is where API servers record their last compaction.
	compactRevisionKey = "compact_rev_key"
)

var (
	podsResource = schema.GroupResource{Resource: "pods"}
	errInjected  = errors.New("injected failure")
	versioner    storage.APIObjectVersioner
)

func newPod() runtime.Object     { return &example.Pod{} }
func newPodList() runtime.Object { return &example.PodList{} }

func leaseConfig() etcd3.LeaseManagerConfig {
	config := etcd3.NewDefaultLeaseManagerConfig()
	config.ReuseDurationSeconds = 1 // The TTL tests wait for the lease to expire.
	return config
}

// closingStore stands for etcd3's store, whose type is private.
type closingStore interface {
	storage.Interface
	Close()
}

// A fixture is kube-apiserver's etcd3 store on a new server, with the hooks that the tests need.
type fixture struct {
	storage.Interface
	client    *kubernetes.Client
	compactor etcd3.Compactor
	// ranges and lists record the store's requests.
	ranges *storagetesting.KVRecorder
	lists  *storagetesting.KubernetesRecorder

	codec       *failingCodec
	prefixer    *storagetesting.PrefixTransformer
	transformer *switchableTransformer
}

func newFixture(t *testing.T, serverFlags ...string) *fixture {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	must(t, errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)))
	f := &fixture{
		client:      startServer(t, serverFlags...),
		codec:       &failingCodec{Codec: serializer.NewCodecFactory(scheme).LegacyCodec(examplev1.SchemeGroupVersion)},
		prefixer:    storagetesting.NewPrefixTransformer([]byte(valuePrefix), false),
		transformer: &switchableTransformer{},
	}
	f.transformer.set(f.prefixer)
	f.lists = storagetesting.NewKubernetesRecorder(f.client.Kubernetes)
	f.ranges = storagetesting.NewKVRecorder(f.client.KV, f.lists)
	f.client.Kubernetes, f.client.KV = f.lists, f.ranges

	// With an interval of zero the compactor only watches for the compactions of others.
	compactor := etcd3.NewCompactor(f.client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	f.compactor = compactor
	store, err := f.newStore()
	must(t, err)
	t.Cleanup(store.Close)
	f.Interface = store
	return f
}

// UpdateTransformer implements storagetesting.InterfaceWithTransformerOverride.
func (f *fixture) UpdateTransformer(modify storagetesting.TransformerModifier) (restore func()) {
	previous := f.transformer.get()
	f.transformer.set(modify(previous))
	return func() { f.transformer.set(previous) }
}

// UpdatePrefixTransformer implements storagetesting.InterfaceWithPrefixTransformer.
func (f *fixture) UpdatePrefixTransformer(modify storagetesting.PrefixTransformerModifier) (restore func()) {
	return f.UpdateTransformer(func(value.Transformer) value.Transformer {
		return modify(storagetesting.NewPrefixTransformer([]byte(valuePrefix), false))
	})
}

// checkStored reads a key past the store. It must hold a pod without the fields that the store derives.
func (f *fixture) checkStored(ctx context.Context, t *testing.T, key string) {
	resp, err := f.client.KV.Get(ctx, key)
	must(t, err)
	if resp.Count != 1 {
		t.Fatalf("%s is not stored", key)
	}
	var pod example.Pod
	must(t, runtime.DecodeInto(f.codec, bytes.TrimPrefix(resp.Kvs[0].Value, []byte(valuePrefix)), &pod))
	if pod.ResourceVersion != "" || pod.SelfLink != "" {
		t.Errorf("%s is stored with derived fields: %+v", key, pod.ObjectMeta)
	}
}

// checkReads checks that a list received as many objects as it needed. How many requests the store uses for them is
// its own choice.
func (f *fixture) checkReads(t *testing.T, _, objects uint64) {
	if got := f.prefixer.GetReadsAndReset(); got != objects {
		t.Errorf("the list decoded %d objects, want %d", got, objects)
	}
}

func (f *fixture) bumpRevision(ctx context.Context, t *testing.T) int64 {
	resp, err := f.client.KV.Put(ctx, "unrelated", "")
	must(t, err)
	return resp.Header.Revision
}

// compact compacts as another API server would, and waits until the store has noticed.
func (f *fixture) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	must(t, err)
	_, err = f.client.KV.Put(ctx, compactRevisionKey, resourceVersion)
	must(t, err)
	_, err = f.client.KV.Compact(ctx, revision)
	must(t, err)
	if utilfeature.DefaultFeatureGate.Enabled(features.ListFromCacheSnapshot) {
		must(t, wait.PollUntilContextTimeout(ctx, 20*time.Millisecond, wait.ForeverTestTimeout, true,
			func(context.Context) (bool, error) { return f.CompactRevision() == revision, nil }))
	}
}

func (f *fixture) podKeys(ctx context.Context) (keys []string, err error) {
	resp, err := f.client.KV.Get(ctx, podsPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	for _, kv := range resp.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys, nil
}

// A switchableTransformer lets a test replace the transformer of a running store, or make its reads fail.
type switchableTransformer struct {
	current atomic.Pointer[value.Transformer]
	failing atomic.Bool
}

func (s *switchableTransformer) get() value.Transformer     { return *s.current.Load() }
func (s *switchableTransformer) set(next value.Transformer) { s.current.Store(&next) }

func (s *switchableTransformer) TransformToStorage(ctx context.Context, data []byte, c value.Context) ([]byte, error) {
	return s.get().TransformToStorage(ctx, data, c)
}

func (s *switchableTransformer) TransformFromStorage(ctx context.Context, data []byte, c value.Context) ([]byte, bool, error) {
	if s.failing.Load() {
		return nil, false, errInjected
	}
	return s.get().TransformFromStorage(ctx, data, c)
}

// A failingCodec fails to decode on demand.
type failingCodec struct {
	runtime.Codec
	failing atomic.Bool
}

func (c *failingCodec) Decode(data []byte, kind *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if c.failing.Load() {
		return nil, nil, errInjected
	}
	return c.Codec.Decode(data, kind, into)
}

// corruptObjectError returns etcd3's private error for an object that cannot be transformed.
func corruptObjectError(ctx context.Context) error {
	broken := &switchableTransformer{}
	broken.failing.Store(true)
	_, _, err := etcd3.WithCorruptObjErrorHandlingTransformer(broken).TransformFromStorage(ctx, nil, nil)
	return err
}
