package harness

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"rusd/e2e/step"
)

// Dial opens a fresh connection to the node.
func (n *Node) Dial() *grpc.ClientConn { return Dial(n.Addr, n.TLS) }

// Conn is a shared connection that lives across restarts.
func (n *Node) Conn() *grpc.ClientConn {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conn == nil {
		n.conn = Dial(n.Addr, n.TLS)
	}
	return n.conn
}

// Keep opens a further connection, which lasts until Close.
func (n *Node) Keep(t *tls.Config) *grpc.ClientConn {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.kept = append(n.kept, Dial(n.Addr, t))
	return n.kept[len(n.kept)-1]
}

// Close closes the shared connection, and those that were kept.
func (n *Node) Close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.kept {
		c.Close()
	}
	n.kept = nil
	if n.conn != nil {
		n.conn.Close()
		n.conn = nil
	}
}

// KV client on the shared connection.
func (n *Node) KV() pb.KVClient { return pb.NewKVClient(n.Conn()) }

// Maint client on the shared connection.
func (n *Node) Maint() pb.MaintenanceClient { return pb.NewMaintenanceClient(n.Conn()) }

// Dial opens a connection with quick reconnects.
func Dial(addr string, t *tls.Config) *grpc.ClientConn {
	creds := insecure.NewCredentials()
	if t != nil {
		creds = credentials.NewTLS(t)
	}
	c, err := grpc.Dial("passthrough:///"+addr,
		grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30), grpc.MaxCallSendMsgSize(1<<30)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.2, MaxDelay: 100 * time.Millisecond},
			MinConnectTimeout: 2 * time.Second,
		}))
	if err != nil {
		panic(err)
	}
	return c
}

// Ctx is a context that ends after d.
func Ctx(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

// WaitReady polls until a linearizable read answers.
func (n *Node) WaitReady(d time.Duration) error {
	end := time.Now().Add(d)
	var last error
	for time.Now().Before(end) {
		if !n.Alive() {
			return fmt.Errorf("%s exited before it was ready; its log ends:\n%s", n.Name, n.LogTail(12))
		}
		// At once, not when the connection's own pause is over.
		n.Conn().ResetConnectBackoff()
		ctx, c := Ctx(time.Second)
		_, err := n.KV().Range(ctx, &pb.RangeRequest{Key: []byte("ready?")})
		c()
		if err == nil {
			return nil
		}
		last = err
		time.Sleep(10 * time.Millisecond)
	}
	return fmt.Errorf("%s not ready after %v: %v; its log ends:\n%s", n.Name, d, last, n.LogTail(12))
}

// Serve starts the process and waits until it serves.
func (n *Node) Serve(d time.Duration) error {
	if err := n.Start(); err != nil {
		return err
	}
	return n.WaitReady(d)
}

// askLimit is how long an answer may take.
const askLimit = 20 * time.Second

// Ask sends a request to this node.
func (n *Node) Ask(q proto.Message) (proto.Message, error) {
	ctx, c := Ctx(askLimit)
	defer c()
	return Call(ctx, n.Conn(), q)
}

// Ask sends a request to one node, whose answer is of type A.
func Ask[A proto.Message](n *Node, q proto.Message) (a A, err error) {
	m, err := n.Ask(q)
	if err != nil {
		return a, err
	}
	return m.(A), nil
}

// AskAll sends requests one after the other, until one is refused.
func (n *Node) AskAll(requests ...proto.Message) {
	for _, q := range requests {
		step.Get(n.Ask(q))
	}
}

// Put writes a key and gives its revision.
func (n *Node) Put(key string, value []byte) (int64, error) {
	r, err := Ask[*pb.PutResponse](n, &pb.PutRequest{Key: []byte(key), Value: value})
	if err != nil {
		return 0, err
	}
	return r.Header.Revision, nil
}

// HashAt asks one node for its hash at a revision.
func (n *Node) HashAt(rev int64) (*pb.HashKVResponse, error) {
	return Ask[*pb.HashKVResponse](n, &pb.HashKVRequest{Revision: rev})
}

// Revision reads the current revision linearizably.
func (n *Node) Revision() (int64, error) {
	var last error
	for i := 0; i < 5; i++ { // an election may be under way
		ctx, c := Ctx(3 * time.Second)
		r, err := n.KV().Range(ctx, &pb.RangeRequest{Key: []byte("ready?")})
		c()
		if err == nil {
			return r.Header.Revision, nil
		}
		last = err
		time.Sleep(50 * time.Millisecond)
	}
	return 0, last
}

// SameHash compares HashKV of all nodes at the smallest of their revisions.
// It asks again for up to two seconds, because a compaction may be under way.
func SameHash(nodes []*Node) (rev int64, err error) {
	for _, n := range nodes {
		r, err := n.Revision()
		if err != nil {
			return 0, fmt.Errorf("%s: %w", n.Name, err)
		}
		if rev == 0 || r < rev {
			rev = r
		}
	}
	return rev, Eventually(2*time.Second, func() error {
		said := map[uint32][]string{}
		for _, n := range nodes {
			r, err := n.HashAt(rev)
			if err != nil {
				return fmt.Errorf("%s: HashKV(%d): %w", n.Name, rev, err)
			}
			said[r.Hash] = append(said[r.Hash], n.Name)
		}
		if len(said) > 1 {
			return fmt.Errorf("HashKV differs at revision %d: %v", rev, said)
		}
		return nil
	})
}

// Healthy does one put and one get of it, within d.
func (n *Node) Healthy(d time.Duration) error {
	if !n.Alive() {
		return fmt.Errorf("%s is not running; its log ends:\n%s", n.Name, n.LogTail(12))
	}
	conn := n.Dial()
	defer conn.Close()
	ctx, c := Ctx(d)
	defer c()
	kv := pb.NewKVClient(conn)
	v := []byte(time.Now().String())
	if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("health/judge"), Value: v}, grpc.WaitForReady(true)); err != nil {
		return fmt.Errorf("health put: %w", err)
	}
	r, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("health/judge")}, grpc.WaitForReady(true))
	if err != nil {
		return fmt.Errorf("health get: %w", err)
	}
	if len(r.Kvs) != 1 || string(r.Kvs[0].Value) != string(v) {
		return errors.New("health get did not return what was put")
	}
	return nil
}

// MemberList prints the cluster's id and its members.
func (n *Node) MemberList() (string, error) {
	r, err := Ask[*pb.MemberListResponse](n, &pb.MemberListRequest{Linearizable: true})
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%x %v", r.Header.ClusterId, r.Members), nil
}

func (n *Node) Status() (*pb.StatusResponse, error) {
	return Ask[*pb.StatusResponse](n, &pb.StatusRequest{})
}

// Eventually calls f until it succeeds, for so long; its last error.
func Eventually(d time.Duration, f func() error) error { return retry(d, 200*time.Millisecond, f) }

// Poll is Eventually with a shorter interval, for conditions that are cheap to check and usually hold soon.
func Poll(d time.Duration, f func() error) error { return retry(d, 40*time.Millisecond, f) }

func retry(d, interval time.Duration, f func() error) error {
	for end := time.Now().Add(d); ; time.Sleep(interval) {
		err := f()
		if err == nil || time.Now().After(end) {
			return err
		}
	}
}

// Page is what the client port serves under a path, or "" when there is no answer.
func (n *Node) Page(path string) string {
	scheme := "http://"
	if n.TLS != nil {
		scheme = "https://"
	}
	transport := &http.Transport{TLSClientConfig: n.TLS, DisableKeepAlives: true}
	r, err := (&http.Client{Timeout: 2 * time.Second, Transport: transport}).Get(scheme + n.Addr + path)
	if err != nil {
		return ""
	}
	defer r.Body.Close()
	b, _ := io.ReadAll(io.LimitReader(r.Body, 1<<20))
	return string(b)
}

// WaitVersion waits until the cluster has this minor version, and the member's storage, where it tells of it.
func (n *Node) WaitVersion(minor string, limit time.Duration) {
	step.Must(Eventually(limit, func() error {
		page := n.Page("/version")
		at := func(what string) bool { return strings.Contains(page, fmt.Sprintf(`"%s":"%s.0"`, what, minor)) }
		if !at("etcdcluster") || strings.Contains(page, `"storage"`) && !at("storage") {
			return fmt.Errorf("%s is not at %s after %v: %s", n.Name, minor, limit, page)
		}
		return nil
	}))
}

// Metric reads one of the server's numbers, without labels; known: it has that one.
func (n *Node) Metric(name string) (value float64, known bool) {
	for _, l := range strings.Split(n.Page("/metrics"), "\n") {
		if count, _ := fmt.Sscanf(l, name+" %g", &value); count == 1 {
			return value, true
		}
	}
	return 0, false
}
