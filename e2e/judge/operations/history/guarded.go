package history

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// guarded records and undoes as a user with a password, over TLS, on an etcd whose compactions may hide a deletion.
func (j *judge) guarded() {
	members := harness.Started(harness.Opts{Bins: []string{j.Etcd}, TLS: "self"})
	defer harness.Discard(members)
	n, t := members[0], InFolder(j.Rusd)
	file := func(flag string) string { return n.Args[slices.Index(n.Args, flag)+1] }
	t.env = append(t.env, "ETCDCTL_CACERT="+file("--trusted-ca-file"), "ETCDCTL_CERT="+file("--cert-file"),
		"ETCDCTL_KEY="+file("--key-file"), "ETCDCTL_ENDPOINTS="+n.Addr)
	// This judge is root by its certificate; that of the recorder names no user.
	n.Close()
	n.TLS = step.Get(harness.ClientCert(n.TLS, "root"))
	n.AskAll(&pb.AuthUserAddRequest{Name: "root", Password: "sesame", Options: &authpb.UserAddOptions{}}, &pb.AuthRoleAddRequest{Name: "root"},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, &pb.AuthEnableRequest{}, &pb.PutRequest{Key: []byte("k")})
	recorder := t.Record(members, "--user=root:sesame")
	defer recorder.Kill()
	t.Reach(1, n)
	// Ends the recorder's token.
	n.AskAll(&pb.AuthUserChangePasswordRequest{Name: "root", Password: "sesame"}, &pb.DeleteRangeRequest{Key: []byte("k")})
	step.Must(harness.Eventually(patience, func() error {
		compact(n, step.Get(n.Put("other", nil)))
		time.Sleep(time.Second)
		if len(t.Reach(1, n)[0].Snapshots) < 2 {
			return fmt.Errorf("no snapshot behind a compaction: %s", recorder.LogTail(5))
		}
		return nil
	}))
	if log := recorder.LogText(); strings.Contains(log, "sesame") || !strings.Contains(log, "may have hidden a deletion") {
		step.Failf("the recorder's log: %s", log)
	}
	if _, err := Ask[any](t, "undo", "--before-delete=k", "k", "--yes", "--user=root:wrong"); !strings.Contains(fmt.Sprint(err), "authentication failed") {
		step.Failf("with a wrong password: %v", err)
	}
	step.Get(Ask[any](t, "undo", "--before-delete=k", "k", "--yes", "--user=root:sesame"))
	t.Reach(1, n)
	t.Save("--at=latest").Replace(j.Etcdutl, n)
	back := step.Get(harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte("k")}))
	if auth := step.Get(harness.Ask[*pb.AuthStatusResponse](n, &pb.AuthStatusRequest{})); back.Count != 1 || !auth.Enabled {
		step.Failf("undone, saved and restored: %v, %v", back, auth)
	}
}
