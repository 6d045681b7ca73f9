package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/history"
)

// requestTimeout bounds one attempt of the operator. A request that was forwarded to a dead leader is never answered, so
// a short timeout with retries gets further than a long one.
const requestTimeout = 3 * time.Second

// Call sends one request as root.
func (m *Member) Call(ctx context.Context, request proto.Message) (proto.Message, error) {
	return m.Login.Call(ctx, request)
}

// Call sends one request to a member as root, within requestTimeout.
func Call[Response proto.Message](m *Member, request proto.Message) (response Response, err error) {
	ctx, cancel := harness.Ctx(requestTimeout)
	defer cancel()
	received, err := m.Call(ctx, request)
	if err != nil {
		return response, fmt.Errorf("%T to %s: %w", request, m.Name, err)
	}
	return received.(Response), nil
}

// Serves makes one linearizable read.
func (m *Member) Serves() error {
	_, err := Call[*pb.RangeResponse](m, &pb.RangeRequest{Key: []byte("absent")})
	return err
}

// HasCause reports whether a request failed with the given error of package rpctypes. Some methods send it with another
// prefix.
func HasCause(err, cause error) bool {
	return err != nil && cause != nil && strings.HasSuffix(err.Error(), strings.TrimPrefix(rpctypes.ErrorDesc(cause), "etcdserver: "))
}

// IsTransient reports whether a request failed only because the cluster was slow or had no leader.
func IsTransient(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.DeadlineExceeded
}

// Sleep returns early, with false, when ctx ends.
func Sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

// Await polls a condition. It fails if that does not hold within the cluster's patience, or if a member has crashed.
func (c *Cluster) Await(property history.Property, condition func() error) {
	if err := harness.Poll(c.Patience, func() error {
		c.checkProcesses()
		return condition()
	}); err != nil {
		history.Fail(property, "after %v: %v", c.Patience, err)
	}
}

// Put writes a key that is not in the history, with retries, and returns its revision.
func (c *Cluster) Put(m *Member, key string, value []byte) (revision int64) {
	c.Await(history.Unavailable, func() error {
		response, err := Call[*pb.PutResponse](m, &pb.PutRequest{Key: []byte(key), Value: value})
		revision = response.GetHeader().GetRevision()
		return err
	})
	return revision
}

// AwaitWrite puts new keys through a member until one is acknowledged, and records them in the history.
func (c *Cluster) AwaitWrite(m *Member) {
	c.Await(history.Unavailable, func() error {
		op := history.Op{Kind: history.Put, Value: "through " + m.Name, Sent: history.Now()}
		op.Key = fmt.Sprintf("%soperator/%d", history.OpPrefix(c.History.Prefix), op.Sent)
		response, err := Call[*pb.PutResponse](m, &pb.PutRequest{Key: []byte(op.Key), Value: []byte(op.Value)})
		op.Returned, op.Revision, op.Changed = history.Now(), response.GetHeader().GetRevision(), err == nil
		c.History.Record(func(h *history.History) { h.Ops = append(h.Ops, op) })
		return err
	})
}

// Read sends a range request, with retries.
func (c *Cluster) Read(m *Member, request *pb.RangeRequest) (response *pb.RangeResponse) {
	c.Await(history.Unavailable, func() (err error) {
		response, err = Call[*pb.RangeResponse](m, request)
		return err
	})
	return response
}

// Change repeats a request until it succeeds, or fails with the error that an earlier attempt's success causes.
func (c *Cluster) Change(through *Member, request proto.Message, alreadyDone error) {
	c.Await(history.FailedAction, func() error {
		if _, err := Call[proto.Message](through, request); !HasCause(err, alreadyDone) {
			return err
		}
		return nil
	})
}

// ErrWatchCancelled wraps the reason with which a member has cancelled a watch.
var ErrWatchCancelled = errors.New("the watch was cancelled")

// CancelError returns the error for a response that ends its watch, or nil.
func CancelError(response *pb.WatchResponse) error {
	if !response.Canceled {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrWatchCancelled, response.CancelReason)
}

// Watch passes the responses of a watch to receive, until the watch or ctx ends.
func Watch(ctx context.Context, conn *grpc.ClientConn, request *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err == nil {
		err = stream.Send(harness.CreateWatch(request))
	}
	for err == nil {
		var response *pb.WatchResponse
		if response, err = stream.Recv(); err == nil {
			receive(response)
			err = CancelError(response)
		}
	}
	return err
}
