package versus

import (
	"testing"
	"time"
)

func TestFsyncGateDelaysACall(t *testing.T) {
	const delay = 30 * time.Millisecond
	gate, began := newFsyncGate(), time.Now()
	gate.set(fsyncMode{delay: delay})
	if !gate.pass() || time.Since(began) < delay {
		t.Errorf("the call failed, or returned after %v", time.Since(began))
	}
}

func TestFsyncGateAppliesTheNextModeToACallThatHangs(t *testing.T) {
	for _, next := range []fsyncMode{{}, {fail: true}} {
		gate, result := newFsyncGate(), make(chan bool)
		gate.set(fsyncMode{hang: true})
		go func() { result <- gate.pass() }()
		select {
		case <-result:
			t.Fatal("the call did not hang")
		case <-time.After(30 * time.Millisecond):
		}
		gate.set(next)
		if succeeded := <-result; succeeded == next.fail {
			t.Errorf("after %+v, the call succeeded: %t", next, succeeded)
		}
	}
}
