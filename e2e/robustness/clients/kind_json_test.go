package clients

import (
	"context"
	"net"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/step"
)

func TestJSONWatchLeavesAMemberThatNeverAnswers(t *testing.T) {
	listener := step.Get(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	for _, scheme := range []string{"http://", "https://"} {
		c := newJSONClient([]string{scheme + listener.Addr().String()}, nil, 50*time.Millisecond)
		ctx, cancel := context.WithCancel(context.Background())
		defer time.AfterFunc(5*time.Second, cancel).Stop()
		if err := c.post(ctx, &pb.WatchRequest{}, nil); c.current.Load() != 1 {
			t.Errorf("%s: the client stays at the member after %v", scheme, err)
		}
	}
}
