// Package clients puts a cluster under load, and records what its clients see. Any kind of client runs any workload.
package clients

import (
	"cmp"
	"context"
	"slices"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

// client is one way to reach a cluster. It takes its token, and whether it requires a leader, from a context's gRPC
// metadata.
type client interface {
	// send makes a call. Of a stream it returns the first response.
	send(context.Context, proto.Message) (proto.Message, error)
	// watch passes the responses of a watch to receive, until the watch or the context ends.
	watch(_ context.Context, _ *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error
}

// streamer is a client that makes every call in one way: it sends a request, and passes on responses while more are wanted.
type streamer func(_ context.Context, request proto.Message, receive func(proto.Message) (more bool)) error

func (stream streamer) send(ctx context.Context, request proto.Message) (first proto.Message, err error) {
	err = stream(ctx, request, func(response proto.Message) bool {
		first = response
		return false
	})
	return first, err
}

func (stream streamer) watch(ctx context.Context, request *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) (cancelled error) {
	err := stream(ctx, harness.CreateWatch(request), func(response proto.Message) bool {
		receive(response.(*pb.WatchResponse))
		cancelled = cluster.CancelError(response.(*pb.WatchResponse))
		return cancelled == nil
	})
	return cmp.Or(cancelled, err)
}

// Kind is a kind of client.
type Kind struct {
	Name string
	// connect returns one client. There is one for each member, and its connections begin at members[0] if it can choose.
	connect func(l *Load, members []*cluster.Member) client
	// Pinned is set if it stays with its member whatever happens.
	Pinned bool
}

// LeastConnections names the clients behind a balancer that chooses so. It needs members with --close-when-gone.
const LeastConnections = "least-conn"

// Kinds lists all kinds of client.
var Kinds = []Kind{
	{history.AllEndpoints, connectToAllEndpoints, false},
	{"one-endpoint", connectToOneEndpoint, true},
	{Grpcio, connectGrpcio, false},
	{"json", connectJSON, false},
	{"balancer", connectThroughBalancer, false},
	{LeastConnections, connectThroughLeastConnections, false},
	{"proxy", connectThroughProxy, false},
	{Direct, connectDirectly, true},
}

// KindNamed panics unless the name is in Kinds.
func KindNamed(name string) Kind {
	return Kinds[slices.IndexFunc(Kinds, func(k Kind) bool { return k.Name == name })]
}

// Workloads lists what the clients can do. Each function returns when its workload has started.
var Workloads = map[string]func(*Load){
	"keys":     startKeys,
	"watches":  startWatches,
	"sessions": startSessions,
	"locks":    startLocks,
	"objects":  startObjects,
	"leases":   startAbandonedLeases,
	"backups":  startBackups,
}

func KindNames() (names []string) {
	for _, kind := range Kinds {
		names = append(names, kind.Name)
	}
	return names
}

func WorkloadNames() (names []string) {
	for name := range Workloads {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}
