package k8s

import (
	"bytes"
	"compress/flate"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rusd/e2e/step"
)

func pod(id int, revision, version int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: pods.appendKey(nil, id), Value: pods.appendValue(nil, id, version), ModRevision: revision, Version: version}
}

func TestWatcherVerifiesEvents(t *testing.T) {
	for name, c := range map[string]struct {
		corrupt func(e []*mvccpb.Event) []*mvccpb.Event
		want    string
	}{
		"intact":                 {func(e []*mvccpb.Event) []*mvccpb.Event { return e }, ""},
		"first lost":             {func(e []*mvccpb.Event) []*mvccpb.Event { return e[1:] }, "previous value"},
		"last lost":              {func(e []*mvccpb.Event) []*mvccpb.Event { return e[:3] }, "3 events for 4 writes"},
		"repeated":               {func(e []*mvccpb.Event) []*mvccpb.Event { return append(e, e[3]) }, "out of order"},
		"swapped":                {func(e []*mvccpb.Event) []*mvccpb.Event { e[0], e[1] = e[1], e[0]; return e }, "out of order"},
		"wrong value":            {func(e []*mvccpb.Event) []*mvccpb.Event { e[0].Kv.Value[PodBytes-1]++; return e }, "wrong value"},
		"wrong previous value":   {func(e []*mvccpb.Event) []*mvccpb.Event { e[2].PrevKv.Value[0]++; return e }, "wrong value"},
		"no previous value":      {func(e []*mvccpb.Event) []*mvccpb.Event { e[2].PrevKv = nil; return e }, "previous value"},
		"previous value of none": {func(e []*mvccpb.Event) []*mvccpb.Event { e[1].PrevKv = pod(1, 5, 1); return e }, "a new key"},
		"wrong revision":         {func(e []*mvccpb.Event) []*mvccpb.Event { e[2].Kv.ModRevision++; return e }, "a watcher has"},
	} {
		set := &objectSet{resource: pods, objects: make([]object, 3)}
		set.objects[0].objectState, set.objects[2].objectState = objectState{10, 1}, objectState{10, 1}
		w := newWatcher(set, 10, Traffic137)
		set.objects[0].objectState, set.objects[1].objectState, set.objects[2].objectState = objectState{13, 3}, objectState{12, 1}, objectState{}
		set.writes.Store(4)
		events := c.corrupt([]*mvccpb.Event{
			{Kv: pod(0, 11, 2), PrevKv: pod(0, 10, 1)},
			{Kv: pod(1, 12, 1)},
			{Kv: pod(0, 13, 3), PrevKv: pod(0, 11, 2)},
			{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{Key: pods.appendKey(nil, 2), ModRevision: 15}, PrevKv: pod(2, 10, 1)},
		})
		err := w.Unmarshal(step.Get((&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 15}, WatchId: 1, Events: events}).Marshal()))
		if err == nil {
			err = w.caughtUp()
		}
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestWatcherWithoutPreviousValuesStillNoticesALostEvent(t *testing.T) {
	for want, event := range map[string]*mvccpb.Event{
		"":              {Kv: pod(0, 11, 2)},
		"version:2":     {Kv: pod(0, 12, 3)},
		"not requested": {Kv: pod(0, 11, 2), PrevKv: pod(0, 10, 1)},
	} {
		set := &objectSet{resource: pods, objects: []object{{objectState: objectState{10, 1}}}}
		response := &pb.WatchResponse{Events: []*mvccpb.Event{event}}
		err := newWatcher(set, 10, Traffic138).Unmarshal(step.Get(response.Marshal()))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestWatcherVerifiesResponsesWithoutEvents(t *testing.T) {
	for _, c := range []struct {
		revision     int64
		canceled, ok bool
	}{{12, false, true}, {9, false, false}, {12, true, false}} {
		w := newWatcher(&objectSet{resource: pods}, 10, Traffic137)
		err := w.Unmarshal(step.Get((&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: c.revision}, Canceled: c.canceled}).Marshal()))
		if (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestScheduleHas800CallsASecondFor5000Nodes(t *testing.T) {
	counts := map[callKind]int{}
	for i := range int(time.Second / Config{Nodes: 5000}.callInterval()) {
		counts[mixCalls[SteadyMix][i%len(mixCalls[SteadyMix])]]++
	}
	if counts[renewal] != 500 || counts[podUpdate] != 100 || counts[newEvent] != 100 || counts[read] != 100 {
		t.Errorf("calls in a second, by kind: %v", counts)
	}
}

func TestPodsCompressToAThird(t *testing.T) {
	const count = 100
	var compressed bytes.Buffer
	w := step.Get(flate.NewWriter(&compressed, flate.DefaultCompression))
	for i := range count {
		step.Get(w.Write(pods.appendValue(nil, i/2, int64(1+i%2))))
	}
	step.Must(w.Close())
	if ratio := float64(compressed.Len()) / (count * PodBytes); ratio < 0.33 || ratio > 0.37 {
		t.Errorf("pods compress to %.2f of their size", ratio)
	}
}
