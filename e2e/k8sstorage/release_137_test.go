//go:build !k8s138

package k8sstorage

import (
	"k8s.io/apiserver/pkg/storage/etcd3"
	st "k8s.io/apiserver/pkg/storage/testing"
)

// releaseCases are the tests that differ between releases of Kubernetes.
var releaseCases = []testCase{
	{name: "Get", run: plain(st.RunTestGet)},
	{name: "WatchDeleteEventObjectHaveLatestRV", run: plain(st.RunTestWatchDeleteEventObjectHaveLatestRV)},
}

func (f *fixture) newStore() (closingStore, error) {
	return etcd3.New(f.client, f.compactor, f.codec, newPod, newPodList,
		"", podsPrefix, podsResource, f.transformer, leaseConfig(), etcd3.NewDefaultDecoder(f.codec, versioner), versioner)
}
