package clients

import (
	"context"
	"math/rand"
	"strings"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
)

// Direct names the kind that sends each call to a random member, and never retries. It follows membership changes.
const Direct = "direct"

type directClient struct{ l *Load }

func connectDirectly(l *Load, _ []*cluster.Member) client { return directClient{l} }

func (l *Load) randomMember() *cluster.Member {
	if members := l.cluster.Started(); len(members) > 0 {
		return members[rand.Intn(len(members))]
	}
	return l.members[0]
}

func (c directClient) send(ctx context.Context, request proto.Message) (proto.Message, error) {
	return harness.Call(ctx, c.l.randomMember().Conn(), request)
}

// watch leaves its member after a while, which may be paused or isolated.
func (c directClient) watch(ctx context.Context, request *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error {
	const shortestStay, staySpread = 500 * time.Millisecond, 6 * time.Second
	ctx, cancel := context.WithTimeout(ctx, shortestStay+time.Duration(rand.Int63n(int64(staySpread))))
	defer cancel()
	request.Fragment = rand.Intn(2) == 0
	return cluster.Watch(ctx, c.l.randomMember().Conn(), request, receive)
}

// neverSent reports whether a call to a member failed before it had a connection.
func neverSent(err error) bool {
	return err != nil && strings.Contains(err.Error(), `connection error: desc = "transport: Error while dialing`)
}
