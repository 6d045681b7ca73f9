package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// What etcd's tool cannot measure.

// patience is how long one request of a scene may take.
const patience = 10 * time.Minute

// ask sends a request whose answer is of type A.
func ask[A proto.Message](conn *grpc.ClientConn, q proto.Message) A {
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	return step.Get(harness.Call(ctx, conn, q)).(A)
}

// Further lines that have goals.
const (
	readBefore     = "– the same pages again"
	besideCallers  = "beside the callers"
	beforeIt       = "before it"
	besideIt       = "beside it"
	afterIt        = "a second after it"
	besideFollower = "while a follower's stalls"
	plainCopy      = "– as many bytes from a file, by a socket, into another"
)

// theClient is a line with what the bench itself takes to read the answers.
const theClient = "– their client"

const podsPrefix = "/registry/pods/"

// podName is as long as Kubernetes' keys get: 100 bytes.
func podName(i int) string { return fmt.Sprintf("%snamespace-%05d/%069d", podsPrefix, i/1000, i) }

// pages has one caller list as the API server of Kubernetes does: a first page, then pages that begin behind
// the last key of another, at the revision of the first. They are spread over all keys, since a server that
// counts what is left does more for an early page than for a late one. Then it reads the same pages again.
func pages(c *cluster, r row) sample {
	revision := c.revision()
	first := func(i int) int { return i * r.preload / r.total }
	request := func(i int) *pb.RangeRequest {
		q := &pb.RangeRequest{Key: []byte(podsPrefix), RangeEnd: harness.PrefixEnd([]byte(podsPrefix)), Limit: pageKeys}
		if i > 0 {
			q.Key, q.Revision = []byte(podName(first(i)-1)+"\x00"), revision
		}
		return q
	}
	pass := func() sample {
		got := make([]*pb.RangeResponse, r.total)
		s := c.calls(r, func(conn *grpc.ClientConn, i int) { got[i] = ask[*pb.RangeResponse](conn, request(i)) })
		for i, page := range got {
			step.Must(isRange(page, podName, first(i), r.preload, pageKeys))
			if page.Header.Revision != revision {
				step.Failf("a page of revision %d at %d", page.Header.Revision, revision)
			}
		}
		return s
	}
	s, again := c.measured(pass), c.measured(pass)
	raw := c.calls(r, func(conn *grpc.ClientConn, i int) {
		ctx, cancel := harness.Ctx(patience)
		defer cancel()
		step.Must(conn.Invoke(ctx, "/etcdserverpb.KV/Range", request(i), new(int), grpc.ForceCodec(harness.Lengths{})))
	})
	again.Row, raw.Row = readBefore, "– once more, and the client does not decode them"
	s.more = []sample{again, raw, fetched(c.database())}
	return s
}

// isRange checks an answer that should begin with key number from of those that were loaded.
func isRange(got *pb.RangeResponse, key func(int) string, from, keys, limit int) error {
	left := keys - from
	if len(got.Kvs) != min(limit, left) || got.Count != int64(left) || got.More != (left > limit) {
		return fmt.Errorf("a range of %d keys, count %d, more %v, where %d keys are left", len(got.Kvs), got.Count, got.More, left)
	}
	for i, kv := range got.Kvs {
		if string(kv.Key) != key(from+i) {
			return fmt.Errorf("a range with %q instead of %q", kv.Key, key(from+i))
		}
	}
	return nil
}

// lists has callers ask for all keys in one range, all at once and again and again, beside a writer.
func lists(c *cluster, r row) (s sample) {
	const pace = 500
	before := c.puts(pace, "before the callers", func() { time.Sleep(5 * time.Second) })
	var newest atomic.Int64
	list := func(conn *grpc.ClientConn, _ int) {
		known := newest.Load()
		got := ask[*pb.RangeResponse](conn, &pb.RangeRequest{Key: []byte(keyName(0)), RangeEnd: []byte("l")})
		step.Must(isRange(got, keyName, 0, r.preload, r.preload))
		if got.Header.Revision < known {
			step.Failf("a list of revision %d after one of %d", got.Header.Revision, known)
		}
		harness.Raise(&newest, got.Header.Revision)
	}
	hold := func(do func()) { do() }
	if r.oneCore {
		hold = harness.OnOneCore
	}
	beside := c.puts(pace, besideCallers, func() { hold(func() { s = c.calls(r, list) }) })

	s.Rate, s.RSS, beside.RSS = 0, beside.RSS, 0 // less than one a second
	s.more = []sample{before, beside}
	if r.oneCore {
		r.total = r.clients
		s.more = append(s.more, c.probe(probe{bareSyncs, pace}, "beside them", func() { hold(func() { c.calls(r, list) }) }))
	}
	return s
}

// eventsBeside are those of a watch on a connection that also carries lists of all keys, as many at once as there
// are clients.
func eventsBeside(c *cluster, r row) sample {
	conn := c.nodes[0].Dial()
	defer conn.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	watch := step.Get(pb.NewWatchClient(conn).Watch(ctx))
	step.Must(watch.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: []byte("event")})))
	step.Get(watch.Recv())
	for range r.clients {
		go func() {
			for ctx.Err() == nil {
				pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(keyName(0)), RangeEnd: []byte("l")})
			}
		}()
	}
	var took []float64
	for range r.total {
		// By another connection: only the event's way is measured.
		began := time.Now()
		step.Get(c.nodes[0].Put("event", nil))
		step.Get(watch.Recv())
		took = append(took, milliseconds(began))
		time.Sleep(10 * time.Millisecond)
	}
	return sample{P50: quantile(took, 0.5), P99: quantile(took, 0.99)}
}

// logins has each of some clients log in, one time after the other. Both servers hash at their default, bcrypt's
// cost 10. The warm-up, one login for each client, is not counted.
func logins(c *cluster, r row) sample {
	const name, password = "alice", "a password of alice's"
	c.nodes[0].AskAll(&pb.AuthUserAddRequest{Name: "root", Password: password}, &pb.AuthUserAddRequest{Name: name, Password: password},
		&pb.AuthRoleAddRequest{Name: "root"}, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, &pb.AuthEnableRequest{})
	login := func(conn *grpc.ClientConn, _ int) {
		ask[*pb.AuthenticateResponse](conn, &pb.AuthenticateRequest{Name: name, Password: password})
	}
	warm := r
	warm.total = r.clients
	c.calls(warm, login)
	return c.measured(func() sample { return c.calls(r, login) })
}

// byJSON measures the same puts by the gateway and by gRPC.
func byJSON(c *cluster, r row) sample {
	value := make([]byte, 256)
	key := func(i int) string { return keyName(i % 1000) }
	direct := c.measured(func() sample {
		return c.calls(r, func(conn *grpc.ClientConn, i int) {
			ask[*pb.PutResponse](conn, &pb.PutRequest{Key: []byte(key(i)), Value: value})
		})
	})
	direct.Row = "– the same puts by gRPC"
	client := &http.Client{Timeout: patience, Transport: &http.Transport{MaxIdleConnsPerHost: r.clients}}
	s := c.measured(func() sample {
		return c.calls(r, func(_ *grpc.ClientConn, i int) {
			body := fmt.Sprintf(`{"key":"%s","value":"%s"}`, base64.StdEncoding.EncodeToString([]byte(key(i))), base64.StdEncoding.EncodeToString(value))
			answer := step.Get(client.Post("http://"+c.nodes[0].Addr+"/v3/kv/put", "application/json", strings.NewReader(body)))
			defer answer.Body.Close()
			step.Get(io.Copy(io.Discard, answer.Body))
			if answer.StatusCode != http.StatusOK {
				step.Failf("%s", answer.Status)
			}
		})
	})
	s.more = []sample{direct}
	s.limit("a put by JSON takes %.1f times the CPU of one by gRPC", s.CPU/direct.CPU, 2)
	return s
}

// compaction takes away all but the newest versions of some keys, while there are puts to them.
func compaction(c *cluster, r row) (s sample) {
	const pace = 2000
	c.loadVersions(r.total)
	before := c.puts(pace, beforeIt, func() { time.Sleep(10 * time.Second) })
	beside := c.puts(pace, besideIt, func() {
		s = c.compact()
		time.Sleep(time.Second) // a quick one has some puts beside it, too
	})
	s.more = []sample{before, beside}
	return s
}

// compactionAlone is the same compaction without other clients, so a server has no reason to throttle it.
func compactionAlone(c *cluster, r row) sample {
	c.loadVersions(r.total)
	return c.compact()
}

// loadVersions writes count versions, spread over 10,000 keys.
func (c *cluster) loadVersions(count int) {
	const keys = 10_000
	c.load(count, func(i int) string { return keyName(i % keys) }, 100)
	harness.WaitForIdleDisk(c.nodes)
}

// compact times a physical compaction to the current revision.
func (c *cluster) compact() sample {
	request := &pb.CompactionRequest{Revision: c.revision(), Physical: true}
	return once(func() { ask[*pb.CompactionResponse](c.nodes[0].Conn(), request) })
}

// expiry has leases that all end in one second, while there are puts.
func expiry(c *cluster, r row) (s sample) {
	const pace = 2000
	end := time.Now().Add(40 * time.Second)
	harness.GrantLeases(c.nodes, r.total, end)
	if time.Until(end) < 8*time.Second {
		step.Failf("granting the leases took too long")
	}
	time.Sleep(time.Until(end.Add(-7 * time.Second)))
	before := c.puts(pace, beforeIt, func() { time.Sleep(time.Until(end.Add(-1500 * time.Millisecond))) })
	beside := c.puts(pace, besideIt, func() {
		time.Sleep(time.Until(end))
		s = once(func() { harness.WaitRevoked(c.nodes[len(c.nodes)-1], r.total, patience) })
	})
	s.more = []sample{before, beside}
	return s
}

// once is the sample of something that is done once.
func once(do func()) sample {
	began := time.Now()
	do()
	return sample{Took: []float64{milliseconds(began)}}
}

const (
	// While nobody leads, each of the others is sent a put this often.
	failoverPutEvery = 5 * time.Millisecond
	// After a member has come back, until the next kill; and up to so much more.
	failoverRest, failoverRestMore = 500 * time.Millisecond, 300 * time.Millisecond
	failoverLimit                  = 30 * time.Second
)

// failover kills the leader again and again; what it takes is the time from each kill to the first put that was
// sent after it, to either of the others, and answered.
func failover(c *cluster, r row) (s sample) {
	for range r.total {
		time.Sleep(failoverRest + time.Duration(rand.Int63n(int64(failoverRestMore))))
		leader := step.Get(harness.FindLeader(c.nodes))
		s.Took = append(s.Took, once(func() {
			leader.Kill()
			firstPut(c.nodes, leader)
		}).Took...)
		step.Must(leader.Start())
		for _, n := range c.nodes {
			step.Must(n.WaitReady(time.Minute))
		}
	}
	return s
}

// firstPut sends puts to all but one, none of which waits for another, until one is answered.
func firstPut(nodes []*harness.Node, but *harness.Node) {
	ctx, cancel := harness.Ctx(failoverLimit)
	defer cancel()
	answered := make(chan struct{}, 1)
	for {
		for _, n := range nodes {
			if n == but {
				continue
			}
			go func() {
				if _, err := n.KV().Put(ctx, &pb.PutRequest{Key: []byte(keyName(0))}); err == nil {
					select {
					case answered <- struct{}{}:
					default:
					}
				}
			}()
		}
		select {
		case <-answered:
			return
		case <-ctx.Done():
			step.Failf("no put was answered within %v of the kill", failoverLimit)
		case <-time.After(failoverPutEvery):
		}
	}
}
