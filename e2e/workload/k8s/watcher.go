package k8s

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// A watcher is one API server's watch of one resource. It verifies each event against the one before it for that key.
type watcher struct {
	*watchProgress
	set *objectSet
	// withPrevious is whether the watch asks for previous values.
	withPrevious bool
	// states is the watch cache.
	states   []objectState
	received atomic.Int64

	// Decoding reuses these buffers.
	kv, prevKV mvccpb.KeyValue
}

func newWatcher(set *objectSet, revision int64, traffic Traffic) *watcher {
	w := &watcher{
		watchProgress: newWatchProgress(revision), set: set, withPrevious: traffic == Traffic137,
		states: make([]objectState, len(set.objects)),
	}
	for id := range set.objects {
		w.states[id] = set.objects[id].objectState
	}
	return w
}

// open creates the watch. Each RecvMsg(w) on the stream then verifies one response.
func (w *watcher) open(ctx context.Context, conn *grpc.ClientConn) grpc.ClientStream {
	stream := step.Get(pb.NewWatchClient(conn).Watch(ctx, callOptions...))
	prefix := []byte(w.set.prefix)
	step.Must(stream.Send(harness.CreateWatch(&pb.WatchCreateRequest{
		Key: prefix, RangeEnd: harness.PrefixEnd(prefix), StartRevision: w.revision.Load() + 1, PrevKv: w.withPrevious, ProgressNotify: true,
	})))
	if resp := step.Get(stream.Recv()); !resp.Created || resp.Canceled {
		step.Failf("the watch of %s was not created: %v", prefix, resp)
	}
	return stream
}

// eventsTag starts each element of WatchResponse.events: field 11, length-delimited.
const eventsTag = 11<<3 | 2

// Unmarshal verifies an encoded WatchResponse. It decodes the events one at a time into the same buffers, because
// allocating their values would be the generator's largest cost.
func (w *watcher) Unmarshal(data []byte) error {
	defer w.wake()
	receivedBefore := w.received.Load()
	for rest := data; len(rest) > 0; {
		tag, payload, next, err := cutField(rest)
		if err == nil && tag == eventsTag {
			err = w.decodeEvent(payload)
		}
		if err != nil {
			return err
		}
		rest = next
	}
	if w.received.Load() > receivedBefore {
		return nil
	}
	var resp pb.WatchResponse
	if err := resp.Unmarshal(data); err != nil {
		return err
	}
	if resp.Canceled || resp.Header.GetRevision() < w.revision.Load() {
		return fmt.Errorf("unexpected response after revision %d: %v", w.revision.Load(), &resp)
	}
	w.revision.Store(resp.Header.Revision)
	return nil
}

// cutField splits off the first field of a protobuf message that has only varints and length-delimited fields.
func cutField(data []byte) (tag uint64, payload, rest []byte, err error) {
	tag, tagBytes := binary.Uvarint(data)
	value, valueBytes := binary.Uvarint(data[max(tagBytes, 0):])
	if tagBytes > 0 && valueBytes > 0 {
		rest = data[tagBytes+valueBytes:]
		switch wireType := tag & 7; {
		case wireType == 0:
			return tag, nil, rest, nil
		case wireType == 2 && value <= uint64(len(rest)):
			return tag, rest[:value], rest[value:], nil
		}
	}
	return 0, nil, nil, errors.New("malformed watch response")
}

func (w *watcher) decodeEvent(data []byte) error {
	w.kv = mvccpb.KeyValue{Key: w.kv.Key[:0], Value: w.kv.Value[:0]}
	w.prevKV = mvccpb.KeyValue{Key: w.prevKV.Key[:0], Value: w.prevKV.Value[:0]}
	event := mvccpb.Event{Kv: &w.kv, PrevKv: &w.prevKV}
	if err := event.Unmarshal(data); err != nil {
		return err
	}
	if err := w.apply(&event); err != nil {
		return fmt.Errorf("event for %q at revision %d: %w", w.kv.Key, w.kv.ModRevision, err)
	}
	return nil
}

// apply verifies and records an event. An absent previous value is an empty PrevKv.
func (w *watcher) apply(event *mvccpb.Event) error {
	id, revision := objectID(event.Kv.Key), event.Kv.ModRevision
	if id < 0 || id >= len(w.states) {
		return errors.New("unknown key")
	}
	if revision <= w.revision.Load() {
		return fmt.Errorf("out of order after revision %d", w.revision.Load())
	}
	previous, next := w.states[id], objectState{}
	if w.withPrevious && previous != (objectState{}) {
		if err := w.set.verify(event.PrevKv, id, previous); err != nil {
			return fmt.Errorf("previous value: %w", err)
		}
	} else if len(event.PrevKv.Key) > 0 {
		return errors.New("a previous value of a new key, or one that was not requested")
	}
	if event.Type == mvccpb.PUT {
		next = objectState{revision, previous.version + 1}
		if err := w.set.verify(event.Kv, id, next); err != nil {
			return err
		}
	}
	w.states[id] = next
	w.revision.Store(revision)
	w.received.Add(1)
	return nil
}

// caughtUp checks that the watcher has received exactly the acknowledged writes. No write may be in flight.
func (w *watcher) caughtUp() error {
	if received, writes := w.received.Load(), w.set.writes.Load(); received != writes {
		return fmt.Errorf("a watcher of %s has received %d events for %d writes", w.set.prefix, received, writes)
	}
	for id, state := range w.states {
		if want := w.set.objects[id].objectState; state != want {
			return fmt.Errorf("a watcher has %q at %+v, want %+v", w.set.appendKey(nil, id), state, want)
		}
	}
	return nil
}
