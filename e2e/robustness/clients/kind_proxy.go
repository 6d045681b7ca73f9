package clients

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

// proxyClient never retries, and reaches the cluster through rusd's gRPC proxy, which has all endpoints.
type proxyClient struct{ conn *grpc.ClientConn }

func connectThroughProxy(l *Load, members []*cluster.Member) client {
	return once(l, "proxy", func() client {
		proxy := &harness.Node{Bin: l.cluster.Programs.Rusd, Addr: "127.0.0.1:23790", Cwd: l.cluster.Dir, Log: filepath.Join(l.cluster.Dir, "proxy.log")}
		proxy.Args = []string{"grpc-proxy", "start", "--listen-addr=" + proxy.Addr, "--endpoints=" + strings.Join(endpoints(members), ",")}
		if l.ClientTLS {
			proxy.Args = append(proxy.Args, "--cacert="+l.cluster.ClientCA())
		}
		step.Must(proxy.Start())
		l.afterClose = append(l.afterClose, proxy.End)
		return proxyClient{proxy.Conn()}
	})
}

func (c proxyClient) send(ctx context.Context, request proto.Message) (proto.Message, error) {
	return harness.Call(ctx, c.conn, request)
}

func (c proxyClient) watch(ctx context.Context, request *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error {
	return cluster.Watch(ctx, c.conn, request, receive)
}
