package history

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// encrypted is the drill with an encrypted history in a real bucket.
func (j *judge) encrypted(etcd string) {
	m := j.startMinio()
	defer m.stop()
	j.drill(j.inBucket(m, "drill", "-o"), etcd, etcd, j.Rusd)
	if found := m.secretsIn("drill"); found != nil {
		step.Failf("the bucket shows %q", found)
	}
	fmt.Printf("     no key name or value in the objects of %d requests\n", m.requests.Load())
}

// secrecy records one cluster twice. What a plain history shows, an encrypted one shows nowhere.
func (j *judge) secrecy() {
	m, members := j.startMinio(), harness.Started(harness.Opts{Bins: []string{j.Etcd}})
	defer m.stop()
	defer harness.Discard(members)
	n, plain, sealed := members[0], j.inBucket(m, "plain"), j.inBucket(m, "sealed", "-pq", "-o")
	n.AskAll(&pb.AuthUserAddRequest{Name: secretUser, Password: "sesame", Options: &authpb.UserAddOptions{}},
		&pb.PutRequest{Key: []byte(secretKey), Value: []byte(secretValue)})
	// A snapshot is in its temporary file for as long as its parts take.
	m.latency.Store(int64(200 * time.Millisecond))
	for t, isReadable := range map[*Target]bool{plain: true, sealed: false} {
		recorder := t.Record(members, "--interval=100ms")
		defer recorder.Kill()
		if bytes.Contains(temporarySnapshot(recorder, t.dir), []byte(secretValue)) != isReadable {
			step.Failf("the temporary snapshot of %s is readable: %v", t.place, !isReadable)
		}
		recorder.Kill()
		for _, entry := range step.Get(os.ReadDir(t.dir)) {
			if name := entry.Name(); name != "identity.txt" && !strings.HasSuffix(name, ".log") {
				step.Failf("a killed recorder has left %s", name)
			}
		}
		step.Must(recorder.Start())
	}
	m.latency.Store(0)
	for _, t := range []*Target{plain, sealed} {
		t.Reach(1, n)
		step.Get(n.Put(secretKey+"2", []byte(secretValue)))
		t.Reach(1, n)
		step.Get(Ask[any](t, "verify", "--endpoints", n.Addr))
	}
	if open, hidden := m.secretsIn("plain"), m.secretsIn("sealed"); len(open) < 4 || hidden != nil {
		step.Failf("the plain history shows %q, and the encrypted one %q", open, hidden)
	}
}

// temporarySnapshot waits until the recorder has a whole snapshot in a file without a name, and reads that.
func temporarySnapshot(recorder *harness.Node, dir string) (content []byte) {
	step.Must(harness.Eventually(patience, func() error {
		for _, file := range step.Get(filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", recorder.Pid()))) {
			if name, _ := os.Readlink(file); strings.HasPrefix(name, dir) && strings.HasSuffix(name, "(deleted)") {
				before := len(content)
				if content, _ = os.ReadFile(file); before > 0 && before == len(content) {
					return nil
				}
			}
		}
		return fmt.Errorf("no temporary snapshot: %s", recorder.LogTail(3))
	}))
	return content
}
