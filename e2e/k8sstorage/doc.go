// Package k8sstorage runs Kubernetes' storage tests, k8s.io/apiserver/pkg/storage/testing, against a server process.
// It is a module of its own, because Kubernetes needs a newer Go and etcd client than the other end-to-end tests.
// go.mod has Kubernetes 1.37. go-1.38.mod, with the build tag k8s138, has 1.38.
package k8sstorage
