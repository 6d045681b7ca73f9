// Package k8sstorage runs Kubernetes' storage tests, k8s.io/apiserver/pkg/storage/testing, against a server process.
// It is a module of its own, because Kubernetes needs a newer Go and etcd client than the other end-to-end tests.
package k8sstorage
