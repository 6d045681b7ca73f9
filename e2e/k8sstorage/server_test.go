package k8sstorage

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
)

const startTimeout = time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// freeAddresses returns two loopback addresses with ports from JUDGE_PORTS, as in the other end-to-end tests.
func freeAddresses(t *testing.T) (client, peer string) {
	from, to := 22000, 32000
	if ports := os.Getenv("JUDGE_PORTS"); ports != "" {
		_, err := fmt.Sscanf(ports, "%d-%d", &from, &to)
		must(t, err)
	}
	var found []string
	for port := from; port <= to && len(found) < 2; port++ {
		if listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			found = append(found, listener.Addr().String())
			must(t, listener.Close())
		}
	}
	if len(found) < 2 {
		t.Fatalf("no two free ports from %d to %d", from, to)
	}
	return found[0], found[1]
}

// startServer runs RUSD_BIN as etcd 3.7 on an empty directory until the test ends, and returns a client of it.
func startServer(t *testing.T, flags ...string) *kubernetes.Client {
	binary := os.Getenv("RUSD_BIN")
	if binary == "" {
		t.Fatal("RUSD_BIN is not set: run make kubernetes-storage")
	}
	dir := t.TempDir()
	log, err := os.Create(filepath.Join(dir, "server.log"))
	must(t, err)
	defer log.Close()
	address, peerAddress := freeAddresses(t)
	clientURL, peerURL := "http://"+address, "http://"+peerAddress
	server := exec.Command(binary, append([]string{
		"--name=test", "--data-dir=" + filepath.Join(dir, "data"), "--log-level=warn",
		"--listen-client-urls=" + clientURL, "--advertise-client-urls=" + clientURL,
		"--listen-peer-urls=" + peerURL, "--initial-advertise-peer-urls=" + peerURL, "--initial-cluster=test=" + peerURL,
	}, flags...)...)
	server.Env = []string{"RUSD_ETCD_VERSION=3.7"}
	server.Stdout, server.Stderr = log, log
	must(t, server.Start())
	t.Cleanup(func() {
		server.Process.Kill()
		server.Wait()
		if output, err := os.ReadFile(log.Name()); err == nil && t.Failed() {
			t.Logf("server log:\n%s", output)
		}
	})

	// gRPC would back off for a second if its first dial came too early.
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if conn, err := net.Dial("tcp", address); err == nil {
			conn.Close()
			break
		}
	}
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{clientURL}, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	if _, err := client.KV.Get(ctx, "ready"); err != nil {
		t.Fatalf("the server did not start: %v", err)
	}
	return client
}
