package cluster

import (
	"context"
	"sync/atomic"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
)

const (
	RootUser = "root"
	// AppUser may read and write the keys that begin with a slash.
	AppUser = "app"
	// Password is that of both.
	Password = "secret"
	// maxLogins bounds the logins for one call.
	maxLogins = 3
)

// Login authenticates when a member asks for it, as client libraries do. It is safe for concurrent use.
type Login struct {
	User string
	// Send makes one attempt at a call, with the gRPC metadata of its context.
	Send  func(context.Context, proto.Message) (proto.Message, error)
	token atomic.Pointer[string]
}

// NeedsLogin reports whether a call was rejected for its token, and so had no effect.
func NeedsLogin(err error) bool {
	return HasCause(err, rpctypes.ErrUserEmpty) || HasCause(err, rpctypes.ErrInvalidAuthToken) ||
		HasCause(err, rpctypes.ErrAuthOldRevision) || HasCause(err, rpctypes.ErrPermissionDenied)
}

// WithToken adds the current token, if there is one.
func (l *Login) WithToken(ctx context.Context) context.Context {
	if token := l.token.Load(); token != nil {
		return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, *token)
	}
	return ctx
}

// Forget drops the token. After a restore, a member would wait for the Raft index at which that was issued.
func (l *Login) Forget() { l.token.Store(nil) }

// Do makes an attempt with the current token, and repeats it with a new one if need be.
func (l *Login) Do(ctx context.Context, attempt func(context.Context) error) error {
	for logins := 0; ; logins++ {
		if err := attempt(l.WithToken(ctx)); !NeedsLogin(err) || logins == maxLogins {
			return err
		}
		response, err := l.Send(ctx, &pb.AuthenticateRequest{Name: l.User, Password: Password})
		if err != nil {
			return err
		}
		l.token.Store(&response.(*pb.AuthenticateResponse).Token)
	}
}

// Call sends a request as the user. Of a stream it returns the first response.
func (l *Login) Call(ctx context.Context, request proto.Message) (response proto.Message, err error) {
	err = l.Do(ctx, func(ctx context.Context) (err error) {
		response, err = l.Send(ctx, request)
		return err
	})
	return response, err
}
