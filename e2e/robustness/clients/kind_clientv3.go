package clients

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// goClient is etcd's Go library, which logs in, retries, resumes watches and renews sessions by itself.
type goClient struct{ *clientv3.Client }

// connectToAllEndpoints learns of the other endpoints once its streams are open, so that each member has some.
func connectToAllEndpoints(l *Load, members []*cluster.Member) client {
	c := l.newClientv3(cluster.AppUser, members[0].ClientURL())
	l.afterStart = append(l.afterStart, func() { c.SetEndpoints(endpoints(members)...) })
	return c
}

// connectToOneEndpoint is a kube-apiserver as kubeadm sets it up.
func connectToOneEndpoint(l *Load, members []*cluster.Member) client {
	return l.newClientv3(cluster.AppUser, members[0].ClientURL())
}

// maxReconnectDelay replaces gRPC's two minutes, with which a recovery would depend on chance more than on the server.
const maxReconnectDelay = 2 * time.Second

func (l *Load) newClientv3(user string, urls ...string) goClient {
	reconnect := backoff.DefaultConfig
	reconnect.MaxDelay = maxReconnectDelay
	config := clientv3.Config{
		Endpoints: urls, TLS: l.members[0].TLS, Logger: zap.NewNop(), DialTimeout: l.cluster.Patience,
		// gRPC allows no more frequent pings.
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
		DialOptions: []grpc.DialOption{
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 20 * time.Second}),
			grpc.WithChainStreamInterceptor(l.recordRenewals),
		},
	}
	if l.Passwords {
		config.Username, config.Password = user, cluster.Password
	}
	c := step.Get(clientv3.New(config))
	l.afterClose = append(l.afterClose, func() { go c.Close() })
	return goClient{c}
}

func (c goClient) send(ctx context.Context, request proto.Message) (proto.Message, error) {
	// These are the library's option for all calls, and the calls that it repeats after any transient error.
	wait := grpc.WaitForReady(true)
	switch request := request.(type) {
	case *pb.RangeRequest:
		return clientv3.RetryKVClient(c.Client).Range(ctx, request, wait)
	case *pb.LeaseGrantRequest:
		return clientv3.RetryLeaseClient(c.Client).LeaseGrant(ctx, request, wait)
	}
	method, response, _ := harness.Method(request)
	return response, c.ActiveConnection().Invoke(ctx, method, request, response, wait)
}

func (c goClient) watch(ctx context.Context, request *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) (err error) {
	wasCreated := false
	for r := range c.Watch(ctx, string(request.Key), clientv3.WithPrefix(), clientv3.WithRev(request.StartRevision), clientv3.WithCreatedNotify()) {
		response := &pb.WatchResponse{Created: r.Created, CompactRevision: r.CompactRevision}
		for _, e := range r.Events {
			response.Events = append(response.Events, (*mvccpb.Event)(e))
		}
		receive(response)
		err, wasCreated = r.Err(), wasCreated || r.Created && !r.Canceled
	}
	return watchEnd(err, wasCreated)
}

// watchEnd returns the error with which clientv3 has ended a watch, as a cancellation if it surprises a client that
// requires a leader. The library logs in before each stream, which is a write and fails as writes do, on etcd too.
func watchEnd(err error, wasCreated bool) error {
	hasLoginFailed := errors.Is(err, rpctypes.ErrLeaderChanged) || !wasCreated && errors.Is(err, rpctypes.ErrTimeout)
	if errors.Is(err, rpctypes.ErrNoLeader) || hasLoginFailed {
		return err
	}
	return fmt.Errorf("%w (%v)", cluster.ErrWatchCancelled, err)
}

// recordRenewals is a gRPC interceptor that records the renewals that the library sends.
func (l *Load) recordRenewals(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil || desc.StreamName != "LeaseKeepAlive" {
		return stream, err
	}
	return &keepAliveStream{stream, l.history, map[int64][]history.Instant{}}, nil
}

// keepAliveStream matches the responses of a LeaseKeepAlive stream with its requests.
type keepAliveStream struct {
	grpc.ClientStream
	history *history.Recorder
	// unanswered has the times of each lease's requests, oldest first. The recorder guards it.
	unanswered map[int64][]history.Instant
}

func (s *keepAliveStream) SendMsg(message any) error {
	id := message.(*pb.LeaseKeepAliveRequest).ID
	s.history.Record(func(h *history.History) {
		s.unanswered[id], h.Lease(id).LastUsed = append(s.unanswered[id], history.Now()), history.Now()
	})
	return s.ClientStream.SendMsg(message)
}

func (s *keepAliveStream) RecvMsg(message any) error {
	if err := s.ClientStream.RecvMsg(message); err != nil {
		return err
	}
	response := message.(*pb.LeaseKeepAliveResponse)
	s.history.Record(func(h *history.History) {
		if sent := s.unanswered[response.ID]; len(sent) > 0 {
			s.unanswered[response.ID] = sent[1:]
			h.Lease(response.ID).Confirm(sent[0], response.TTL)
		} else {
			h.Violations = append(h.Violations, history.Violationf(history.WrongData, "a renewal of lease %x that nobody requested", response.ID))
		}
	})
	return nil
}
