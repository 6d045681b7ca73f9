package k8s

import (
	"testing"
	"time"
)

func TestStatsSeparateReadsFromWritesAndOrderSlowCalls(t *testing.T) {
	const ms = time.Millisecond
	at := func(second int64, latency time.Duration) SlowCall {
		return SlowCall{Start: time.Unix(second, 0), Member: "m2", Latency: latency}
	}
	logs := make([]latencyLog, 2)
	logs[0].record(renewal, at(1, 10*ms), 10*ms)
	logs[0].record(list, at(3, 90*ms), 10*ms)
	logs[0].record(read, at(4, 2*ms), 10*ms)
	logs[1].record(podUpdate, at(2, 30*ms), 10*ms)
	logs[1].record(newEvent, at(5, 5*ms), 0)
	var s Stats
	s.summarize(logs)
	if s.WriteP50 != 10*ms || s.WriteP99 != 30*ms || s.ReadP50 != 2*ms || s.ReadP99 != 2*ms {
		t.Errorf("wrong latencies: %+v", s)
	}
	const first = "1970-01-01T00:00:02.000000Z m2 pod     30.00 ms (queued 0.00 ms)"
	if len(s.SlowCalls) != 2 || s.SlowCalls[0].String() != first || s.SlowCalls[1].Kind != "list" {
		t.Errorf("wrong slow calls: %v", s.SlowCalls)
	}
}

func TestDeviceCounterIsTheWrittenSectors(t *testing.T) {
	if got, err := parseWrittenBytes("   57559 9440 2347706 7243 9084 50669 1000 106237 0 8044 116106\n"); got != 512_000 || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := parseWrittenBytes("1 2 3"); err == nil {
		t.Error("a short line was accepted")
	}
	if _, err := DeviceWrittenBytes("/proc"); err == nil {
		t.Error("/proc has a block device")
	}
}

func TestScheduleHasTheWorkloadsMix(t *testing.T) {
	calls := Config{Nodes: 5000}.Schedule(time.Second)
	bySize, watched := map[int]int{}, 0
	for _, call := range calls {
		bySize[call.ValueBytes]++
		if call.Watched {
			watched++
		}
	}
	if len(calls) != 800 || bySize[leaseBytes] != 500 || bySize[PodBytes] != 100 || bySize[eventBytes] != 100 || watched != 600 {
		t.Errorf("%d calls, %d watched, by size: %v", len(calls), watched, bySize)
	}
}
