package harness

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/step"
)

// WholeDatabase has bbolt check a stopped member's file.
func WholeDatabase(dir string) {
	db := step.Get(bolt.Open(filepath.Join(dir, "member", "snap", "db"), 0o600, &bolt.Options{ReadOnly: true, Timeout: time.Second, PreLoadFreelist: true}))
	defer db.Close()
	step.Must(CheckBolt(db))
}

// CheckBolt has bbolt check a whole file; the first of the errors.
func CheckBolt(db *bolt.DB) error {
	return db.View(func(tx *bolt.Tx) error {
		var first error
		// Read to the end: the check goes on until somebody has taken all it says.
		for err := range tx.Check() {
			if first == nil {
				first = err
			}
		}
		return first
	})
}

// RunTool runs one of etcd's tools, for two minutes at most, and gives what it prints.
func RunTool(bin string, args ...string) ([]byte, error) {
	ctx, c := context.WithTimeout(context.Background(), 2*time.Minute)
	defer c()
	cmd := exec.CommandContext(ctx, bin, args...)
	cmd.Env = append(os.Environ(), "ETCDCTL_API=3", "ETCD_VERIFY=all")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return out, fmt.Errorf("%s %v: %w\n%s", filepath.Base(bin), args, err, out)
	}
	return out, nil
}

// SaveSnapshot saves one, which has to be whole pages and a digest, as announced.
func (n *Node) SaveSnapshot(file string) (bytes uint64, err error) {
	return n.SaveSnapshotWith(context.Background(), file)
}

// SaveSnapshotWith is SaveSnapshot with a context, which may carry a token.
func (n *Node) SaveSnapshotWith(ctx context.Context, file string) (bytes uint64, err error) {
	f, err := os.Create(file)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	ctx, c := context.WithTimeout(ctx, 5*time.Minute)
	defer c()
	s, err := n.Maint().Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return 0, err
	}
	var announced uint64
	last := &pb.SnapshotResponse{}
	for {
		m, err := s.Recv()
		if err == io.EOF {
			break
		}
		if err != nil {
			return bytes, err
		}
		if bytes == 0 {
			announced = m.RemainingBytes + uint64(len(m.Blob))
		}
		bytes += uint64(len(m.Blob))
		if _, err := f.Write(m.Blob); err != nil {
			return bytes, err
		}
		last = m
	}
	if announced%4096 != 0 || last.RemainingBytes != 0 || len(last.Blob) != sha256.Size {
		return bytes, fmt.Errorf("%d bytes announced, %d came, the last %d of them apart", announced, bytes, len(last.Blob))
	}
	return bytes, nil
}

// Restored makes members of the snapshot.
func Restored(etcdutl, file string, bins ...string) []*Node {
	ns := Cluster(Opts{Bins: bins, Token: "restored"})
	for _, n := range ns {
		step.Get(RunTool(etcdutl, "snapshot", "restore", file, "--name", n.Name, "--data-dir", n.Dir,
			"--initial-cluster", InitialCluster(ns), "--initial-advertise-peer-urls", n.Peer, "--initial-cluster-token", "restored"))
	}
	return ns
}
