package testbed

import (
	"testing"
	"time"
)

func TestFsyncGateDelaysACall(t *testing.T) {
	const delay = 30 * time.Millisecond
	gate, began := newFsyncGate(), time.Now()
	gate.Set(FsyncMode{Delay: delay})
	if !gate.pass() || time.Since(began) < delay {
		t.Errorf("the call failed, or returned after %v", time.Since(began))
	}
}

func TestFsyncGateAppliesTheNextModeToACallThatHangs(t *testing.T) {
	for _, next := range []FsyncMode{{}, {Fail: true}} {
		gate, result := newFsyncGate(), make(chan bool)
		gate.Set(FsyncMode{Hang: true})
		go func() { result <- gate.pass() }()
		select {
		case <-result:
			t.Fatal("the call did not hang")
		case <-time.After(30 * time.Millisecond):
		}
		gate.Set(next)
		if succeeded := <-result; succeeded == next.Fail {
			t.Errorf("after %+v, the call succeeded: %t", next, succeeded)
		}
	}
}
