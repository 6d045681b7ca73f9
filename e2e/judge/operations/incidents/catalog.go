package incidents

import (
	"context"
	"fmt"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	hotKey        = "/registry/configmaps/ingress/leader"
	growingPrefix = "/registry/reports.example.com/scans/"
	largeKey      = "/registry/configmaps/ci/build-cache"
	changedKey    = "/registry/configmaps/kube-system/coredns"
	secretsPrefix = "/registry/secrets/"
	secrets       = 120
)

// call fails the incident on an error, unless the incident is over.
func call(ctx context.Context, conn *grpc.ClientConn, request proto.Message) {
	if _, err := harness.Call(ctx, conn, request); ctx.Err() == nil {
		step.Must(err)
	}
}

func put(key string, bytes int) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: make([]byte, bytes)}
}

// putMany creates the keys from first to first+count in one transaction.
func putMany(prefix string, first, count int) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for id := first; id < first+count; id++ {
		txn.Success = append(txn.Success, harness.Op(put(fmt.Sprintf("%sdefault/%d", prefix, id), 1000)))
	}
	return txn
}

func end(prefix string) []byte { return harness.PrefixEnd([]byte(prefix)) }

var incidents = []incident{
	{
		name: "a client lists in a loop", culprit: "pod-exporter", pause: time.Millisecond,
		cause: func(ctx context.Context, conn *grpc.ClientConn, _ int) {
			call(ctx, conn, &pb.RangeRequest{Key: []byte("/registry/pods/"), RangeEnd: end("/registry/pods/")})
		},
		command: "top --once --view clients --sort out", rows: "clients",
		want:  map[string]any{"client.common_name": "pod-exporter"},
		holds: func(r row) bool { return r.number("methods.Range") > 0 },
	},
	{
		name: "a hot key", culprit: "ingress", pause: 10 * time.Millisecond,
		cause:   func(ctx context.Context, conn *grpc.ClientConn, _ int) { call(ctx, conn, put(hotKey, 500)) },
		command: "top --once --view keys", rows: "keys",
		want: map[string]any{"key": hotKey, "last_client.common_name": "ingress"},
	},
	{
		name: "a watcher does not read", culprit: "stuck-operator",
		cause: func(ctx context.Context, conn *grpc.ClientConn, _ int) {
			stream := step.Get(pb.NewWatchClient(conn).Watch(ctx))
			// Enough to overflow the member's buffer, and the 16 MiB that the client's library reads ahead.
			for range 32 {
				step.Must(stream.Send(harness.CreateWatch(&pb.WatchCreateRequest{
					Key: []byte("/registry/pods/"), RangeEnd: end("/registry/pods/"), StartRevision: 1})))
			}
		},
		command: "top --once --view watchers", rows: "watchers",
		want:  map[string]any{"client.common_name": "stuck-operator", "range.key": "/registry/pods/"},
		holds: func(r row) bool { return r.number("revisions_behind") > 0 && r.number("queued_bytes") > 0 },
	},
	{
		name: "leases leak", culprit: "job-runner", pause: 10 * time.Millisecond,
		cause: func(ctx context.Context, conn *grpc.ClientConn, _ int) {
			call(ctx, conn, &pb.LeaseGrantRequest{TTL: 86400})
		},
		command: "top --once --view leases", rows: "leases",
		want:  map[string]any{"client.common_name": "job-runner"},
		holds: func(r row) bool { return r.number("empty_leases") >= 10 },
	},
	{
		name: "a prefix grows", culprit: "scanner", pause: 100 * time.Millisecond,
		cause: func(ctx context.Context, conn *grpc.ClientConn, round int) {
			call(ctx, conn, putMany(growingPrefix, 20*round, 20))
		},
		command: "top --once --view prefixes --sort created", rows: "prefixes",
		want: map[string]any{"prefix": growingPrefix, "last_client.common_name": "scanner"},
	},
	{
		name: "a slow disk", failpoints: "wal-sync=sleep(300)",
		command: "top --once --view slow", rows: "slow",
		want:  map[string]any{"member": "m2"},
		holds: func(r row) bool { return r.number("fsync_seconds") > r.number("total_seconds")/2 },
	},
	{
		name: "a deletion by mistake", culprit: "cleanup-script",
		cause: func(ctx context.Context, conn *grpc.ClientConn, _ int) {
			call(ctx, conn, putMany(secretsPrefix, 0, secrets))
			call(ctx, conn, &pb.DeleteRangeRequest{Key: []byte(secretsPrefix), RangeEnd: end(secretsPrefix)})
			// A later, routine deletion must not hide it.
			call(ctx, conn, put("/registry/jobs/default/done", 100))
			call(ctx, conn, &pb.DeleteRangeRequest{Key: []byte("/registry/jobs/default/done")})
		},
		command: "top --once --view deletions", rows: "deletions",
		want: map[string]any{"client.common_name": "cleanup-script", "range.key": secretsPrefix, "keys_deleted": secrets},
	},
	{
		name: "a client retries a failing call", culprit: "stale-cache", pause: 10 * time.Millisecond,
		cause: func(ctx context.Context, conn *grpc.ClientConn, _ int) {
			if _, err := harness.Call(ctx, conn, &pb.RangeRequest{Key: []byte("/registry/services/x"), Revision: 1 << 40}); err == nil {
				step.Failf("a read of a future revision succeeded")
			}
		},
		command: "top --once --view clients --sort errors", rows: "clients",
		want:  map[string]any{"client.common_name": "stale-cache"},
		holds: func(r row) bool { return r.number("errors_per_second") > 0 },
	},
	{
		name: "old revisions of one key fill the store", culprit: "ci", pause: 400 * time.Millisecond,
		cause:   func(ctx context.Context, conn *grpc.ClientConn, _ int) { call(ctx, conn, put(largeKey, 200<<10)) },
		command: "du --depth 2", rows: "largest_keys",
		want:  map[string]any{"key": largeKey},
		holds: func(r row) bool { return r.number("old_bytes") > r.number("live_bytes") },
	},
	{
		name: "a key is overwritten by hand", culprit: "alice",
		cause:   func(ctx context.Context, conn *grpc.ClientConn, _ int) { call(ctx, conn, put(changedKey, 100)) },
		command: "audit --key " + changedKey + " " + auditLogs,
		want:    map[string]any{"common_name": "alice", "method": "Put"},
	},
	{
		name: "a key is deleted with its prefix", culprit: "cleanup-script",
		cause: func(ctx context.Context, conn *grpc.ClientConn, _ int) {
			call(ctx, conn, putMany(secretsPrefix, 0, secrets))
			call(ctx, conn, &pb.DeleteRangeRequest{Key: []byte(secretsPrefix), RangeEnd: end(secretsPrefix)})
		},
		command: "audit --deletions --key " + secretsPrefix + "default/7 " + auditLogs,
		want:    map[string]any{"common_name": "cleanup-script", "method": "DeleteRange", "deleted": secrets},
	},
	{
		name: "the leader is lost", losesQuorum: true,
		command: "top --once --view members", rows: "members",
		want: map[string]any{"member": "m1", "state": "no leader"},
	},
}
