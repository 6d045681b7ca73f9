package k8s

import (
	"bytes"
	"context"
	"net"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// echoKV returns the value of a put four times over, which takes several frames.
type echoKV struct{ pb.UnimplementedKVServer }

func (*echoKV) Put(ctx context.Context, request *pb.PutRequest) (*pb.PutResponse, error) {
	switch string(request.Key) {
	case "late":
		return nil, rpctypes.ErrGRPCTimeout
	case "never":
		<-ctx.Done()
	}
	return &pb.PutResponse{PrevKv: &mvccpb.KeyValue{Value: bytes.Repeat(request.Value, 4)}}, nil
}

func TestUnaryConnAgainstGRPCServer(t *testing.T) {
	server, listener := grpc.NewServer(), step.Get(net.Listen("tcp", "127.0.0.1:0"))
	pb.RegisterKVServer(server, &echoKV{})
	go server.Serve(listener)
	defer server.Stop()
	conn := step.Get(dialUnary(listener.Addr().String(), nil))
	defer conn.Close()
	ctx, cancel := harness.Ctx(time.Minute)
	defer cancel()
	put := func(key string, value []byte) (response pb.PutResponse, err error) {
		err = conn.Invoke(ctx, "/etcdserverpb.KV/Put", &pb.PutRequest{Key: []byte(key), Value: value}, &response)
		return response, err
	}

	// Together they exceed the connection's window.
	harness.Parallel(100, 500, func(i int) {
		value := pods.appendValue(nil, i, 1)
		if response, err := put("key", value); err != nil || !bytes.Equal(response.PrevKv.Value, bytes.Repeat(value, 4)) {
			t.Errorf("call %d got another's response, or %v", i, err)
		}
	})
	if _, err := put("late", nil); err == nil || !strings.Contains(err.Error(), "etcdserver: request timed out") {
		t.Errorf("got %v, want the server's error", err)
	}
	if _, err := put("key", make([]byte, frameBytesMax)); err == nil {
		t.Error("a request of more than one frame was accepted")
	}
	time.AfterFunc(10*time.Millisecond, server.Stop)
	if _, err := put("never", nil); err == nil || ctx.Err() != nil {
		t.Errorf("a call outlived its connection: %v", err)
	}
}

func TestNewPodsMakeTwoWritesEach(t *testing.T) {
	counts := map[int]int{}
	for _, call := range (Config{Nodes: 130_000, Mix: NewPodsMix}).Schedule(time.Second) {
		counts[call.ValueBytes]++
		if !call.Watched {
			t.Fatalf("%+v is not watched", call)
		}
	}
	// The interval is rounded down to nanoseconds, which adds a call.
	if len(counts) != 2 || counts[leaseBytes] != 13_001 || counts[PodBytes] != 2_000 {
		t.Errorf("calls by size: %v", counts)
	}
}
