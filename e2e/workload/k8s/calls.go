package k8s

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
)

// listLimit is kube-apiserver's page size.
const listLimit = 500

// retry repeats a call that the server has timed out, up to Config.TimeoutRetries times. It reports whether it did.
func (l *Load) retry(call func() error) (retried bool, err error) {
	for attempt := 0; ; attempt++ {
		err = call()
		if err == nil || attempt == l.config.TimeoutRetries || !strings.Contains(err.Error(), "etcdserver: request timed out") {
			return attempt > 0, err
		}
	}
}

// invoke calls a method of the KV service, with retry.
func (l *Load) invoke(ctx context.Context, conn invoker, method string, request, response any) (retried bool, err error) {
	return l.retry(func() error { return conn.Invoke(ctx, method, request, response, callOptions...) })
}

// directCodec calls the generated methods of etcd's messages. gRPC's default codec reaches them by reflection.
type directCodec struct{}

// Name is empty, which keeps the content type at application/grpc.
func (directCodec) Name() string { return "" }

func (directCodec) Marshal(v any) ([]byte, error) {
	return v.(interface{ Marshal() ([]byte, error) }).Marshal()
}

func (directCodec) Unmarshal(data []byte, v any) error {
	return v.(interface{ Unmarshal([]byte) error }).Unmarshal(data)
}

var callOptions = []grpc.CallOption{grpc.ForceCodec(directCodec{})}

// A caller makes one call at a time, and reuses its request and buffers.
type caller struct {
	load        *Load
	modRevision pb.Compare_ModRevision
	compare     pb.Compare
	put         pb.PutRequest
	get         pb.RangeRequest
	putOp       *pb.RequestOp
	txn         pb.TxnRequest
}

func (l *Load) newCaller() *caller {
	c := &caller{load: l}
	c.compare = pb.Compare{Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &c.modRevision}
	c.putOp = harness.Op(&c.put)
	c.txn = pb.TxnRequest{Compare: []*pb.Compare{&c.compare}, Success: []*pb.RequestOp{nil}}
	if l.config.Traffic == Traffic137 {
		c.txn.Failure = []*pb.RequestOp{harness.Op(&c.get)}
	}
	return c
}

func (c *caller) setKey(r *resource, id int) []byte {
	key := r.appendKey(c.get.Key[:0], id)
	c.get.Key, c.put.Key, c.compare.Key = key, key, key
	return key
}

// compareAndSwap sends "If mod_revision == r Then op" for the current key, and returns the new revision.
func (c *caller) compareAndSwap(ctx context.Context, conn invoker, modRevision int64, op *pb.RequestOp) (int64, error) {
	c.modRevision.ModRevision, c.txn.Success[0] = modRevision, op
	var resp pb.TxnResponse
	retried, err := c.load.invoke(ctx, conn, "/etcdserverpb.KV/Txn", &c.txn, &resp)
	if err != nil {
		return 0, fmt.Errorf("write of %q: %w", c.get.Key, err)
	}
	if retried && !resp.Succeeded && op == c.putOp {
		// The attempt that timed out may have been applied.
		var found pb.RangeResponse
		if _, err := c.load.invoke(ctx, conn, "/etcdserverpb.KV/Range", &c.get, &found); err != nil {
			return 0, fmt.Errorf("read of %q: %w", c.get.Key, err)
		}
		if len(found.Kvs) == 1 && bytes.Equal(found.Kvs[0].Value, c.put.Value) {
			return found.Kvs[0].ModRevision, nil
		}
	}
	if !resp.Succeeded {
		return 0, fmt.Errorf("the compare of %q with its last acknowledged revision, %d, failed", c.get.Key, modRevision)
	}
	return resp.Header.Revision, nil
}

// write creates or updates an object, which the caller has locked.
func (c *caller) write(ctx context.Context, conn invoker, r *resource, id int, state *objectState, lease int64) error {
	c.setKey(r, id)
	c.put.Value, c.put.Lease = r.appendValue(c.put.Value[:0], id, state.version+1), lease
	revision, err := c.compareAndSwap(ctx, conn, state.modRevision, c.putOp)
	if err != nil {
		return err
	}
	*state = objectState{revision, state.version + 1}
	return nil
}

func (c *caller) writeWatched(ctx context.Context, conn invoker, set *objectSet, id int) error {
	set.writes.Add(1)
	return c.write(ctx, conn, set.resource, id, &set.objects[id].objectState, 0)
}

func (c *caller) renewLease(ctx context.Context, conn invoker) error {
	set := c.load.leases
	id := int(c.load.renewals.Add(1)) % len(set.objects)
	set.objects[id].Lock()
	defer set.objects[id].Unlock()
	return c.writeWatched(ctx, conn, set, id)
}

func (c *caller) createEvent(ctx context.Context, conn invoker) error {
	return c.write(ctx, conn, events, int(c.load.events.Add(1)), &objectState{}, c.load.eventLease.Load())
}

// lockRandomPod locks a pod that exists.
func (l *Load) lockRandomPod() (int, *object) {
	for {
		id := rand.IntN(int(l.livePods.Load()))
		pod := &l.pods.objects[id]
		pod.Lock()
		if pod.modRevision != 0 {
			return id, pod
		}
		pod.Unlock() // ResizePods has just deleted it.
	}
}

func (c *caller) updatePod(ctx context.Context, conn invoker) error {
	id, pod := c.load.lockRandomPod()
	defer pod.Unlock()
	return c.writeWatched(ctx, conn, c.load.pods, id)
}

func (c *caller) createPod(ctx context.Context, conn invoker, id int) error {
	pod := &c.load.pods.objects[id]
	pod.Lock()
	defer pod.Unlock()
	return c.writeWatched(ctx, conn, c.load.pods, id)
}

// writeNextPod creates or updates the pod after those that count has counted from first on.
func (c *caller) writeNextPod(ctx context.Context, conn invoker, first int, count *atomic.Int64) error {
	id := first + int(count.Add(1)) - 1
	if id >= len(c.load.pods.objects) {
		return fmt.Errorf("the run needs more than %d pods", len(c.load.pods.objects))
	}
	return c.createPod(ctx, conn, id)
}

func (c *caller) deletePod(ctx context.Context, conn invoker, id int) error {
	pod := &c.load.pods.objects[id]
	pod.Lock()
	defer pod.Unlock()
	c.load.pods.writes.Add(1)
	_, err := c.compareAndSwap(ctx, conn, pod.modRevision, harness.Op(&pb.DeleteRangeRequest{Key: c.setKey(pods, id)}))
	if err == nil {
		pod.objectState = objectState{}
	}
	return err
}

func (c *caller) read(ctx context.Context, conn invoker) error {
	id, pod := c.load.lockRandomPod()
	defer pod.Unlock()
	return c.readPod(ctx, conn, id, pod.objectState)
}

// readCached is a consistent get or list from the watch cache: it reads the store's revision, and waits until the watch
// has reached it. The cache must then have the last acknowledged write of a random pod.
func (c *caller) readCached(ctx context.Context, by *client) error {
	id, pod := c.load.lockRandomPod()
	defer pod.Unlock()
	var resp pb.RangeResponse
	if _, err := c.load.invoke(ctx, by.unary, "/etcdserverpb.KV/Range", &pb.RangeRequest{Key: []byte(pods.prefix), Limit: 1}, &resp); err != nil {
		return fmt.Errorf("read of the revision: %w", err)
	}
	waiting, cancel := context.WithTimeout(ctx, cacheWaitLimit)
	defer cancel()
	if !by.podWatcher.await(waiting, resp.Header.Revision) {
		return c.readPod(ctx, by.unary, id, pod.objectState)
	}
	if cached := by.podWatcher.states[id]; cached != pod.objectState {
		return fmt.Errorf("a watch at revision %d has %q at %+v, want %+v", resp.Header.Revision, pods.appendKey(nil, id), cached, pod.objectState)
	}
	return nil
}

func (c *caller) readPod(ctx context.Context, conn invoker, id int, want objectState) error {
	key := c.setKey(pods, id)
	var resp pb.RangeResponse
	if _, err := c.load.invoke(ctx, conn, "/etcdserverpb.KV/Range", &c.get, &resp); err != nil {
		return fmt.Errorf("read of %q: %w", key, err)
	}
	if len(resp.Kvs) != 1 {
		return fmt.Errorf("a read of %q returned %d keys", key, len(resp.Kvs))
	}
	return pods.verify(resp.Kvs[0], id, want)
}

func (c *caller) listNamespace(ctx context.Context, conn invoker) error {
	liveBefore := int(c.load.livePods.Load())
	namespace := rand.IntN(liveBefore) / podsPerNamespace
	prefix := appendNamespace([]byte(pods.prefix), namespace)
	req := pb.RangeRequest{Key: prefix, RangeEnd: harness.PrefixEnd(prefix), Limit: listLimit}
	var resp pb.RangeResponse
	if _, err := c.load.invoke(ctx, conn, "/etcdserverpb.KV/Range", &req, &resp); err != nil {
		return fmt.Errorf("list of %q: %w", prefix, err)
	}
	// Only the pods that existed throughout the call are certain.
	first := namespace * podsPerNamespace
	certain := min(min(liveBefore, int(c.load.livePods.Load()))-first, podsPerNamespace)
	if len(resp.Kvs) < certain || len(resp.Kvs) > podsPerNamespace {
		return fmt.Errorf("a list of %q returned %d pods, want %d", prefix, len(resp.Kvs), certain)
	}
	for i, kv := range resp.Kvs[:max(certain, 0)] {
		if err := pods.verify(kv, first+i, stateOf(kv)); err != nil {
			return fmt.Errorf("list of %q: %w", prefix, err)
		}
	}
	return nil
}
