//go:build k8s138

package k8sstorage

import (
	"context"
	"testing"

	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	st "k8s.io/apiserver/pkg/storage/testing"
)

// releaseCases are the tests that differ between releases of Kubernetes.
var releaseCases = []testCase{
	{name: "Get", run: with(st.RunTestGet, bumpRevision)},
	{name: "DeleteOnce", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestDeleteOnce(ctx, t, f, "", f.codec)
	}},
	{name: "UpdateOnce", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestUpdateOnce(ctx, t, f, "", f.codec)
	}},
	{name: "OptimisticConcurrency", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestOptimisticConcurrency(ctx, t, f, false, f.lists)
	}},
	{name: "WatchMultiKeyTransaction", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestWatchMultiKeyTransaction(ctx, t, f, f.client.Client)
	}},
	{name: "WatchResync", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestWatchResync(ctx, t, f, false, false, f.compact, nil, nil)
	}},
	{name: "WatchDeleteEventObjectHaveLatestRV", run: func(ctx context.Context, t *testing.T, f *fixture) {
		st.RunTestWatchDeleteEventObjectHaveLatestRV(ctx, t, f, true, false, nil)
	}},
	{name: "WatchDeleteEventWithoutPrevKV", run: func(ctx context.Context, t *testing.T, f *fixture) {
		watches := st.NewWatchRecorder(f.client.Watcher)
		f.client.Watcher = watches
		st.RunTestWatchDeleteEventObjectHaveLatestRV(ctx, t, f, true, true, watches)
	}},
	{name: "WatchWithoutPrevKVReverseError", run: func(ctx context.Context, t *testing.T, f *fixture) {
		store, err := f.newStoreWith(func(string) (name, namespace string, err error) { return "", "", errInjected })
		must(t, err)
		t.Cleanup(store.Close)
		st.RunTestWatchWithoutPrevKVReverseError(ctx, t, store, errInjected)
	}},
}

// UnderlyingStorage implements st.InterfaceWithPrefixTransformer.
func (f *fixture) UnderlyingStorage() storage.Interface { return f.Interface }

func (f *fixture) newStore() (closingStore, error) {
	return f.newStoreWith(st.PodReverseKeyFunc("/pods", true))
}

// newStoreWith makes a store that names deleted objects by their keys, in watches without previous values.
func (f *fixture) newStoreWith(nameOfKey storage.ReverseKeyFunc) (closingStore, error) {
	return etcd3.New(f.client, f.compactor, f.codec, newPod, newPodList, nameOfKey,
		"", podsPrefix, podsResource, f.transformer, leaseConfig(), etcd3.NewDefaultDecoder(f.codec, versioner), versioner)
}
