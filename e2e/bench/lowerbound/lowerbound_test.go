package lowerbound

import (
	"os"
	"testing"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/workload/k8s"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == Verb {
		Serve(os.Args[2])
		return
	}
	os.Exit(m.Run())
}

func TestMeasureCompletesEveryWrite(t *testing.T) {
	defer harness.Cleanup()
	r := Measure(k8s.Config{Nodes: 1000}, time.Second/2)
	if r.Calls != 80 || r.Writes != 70 || r.CPUSeconds <= 0 || r.ContextSwitches <= 0 {
		t.Errorf("wrong result: %+v", r)
	}
}

func TestLeaderRespondsOnlyAfterAQuorumHasSynced(t *testing.T) {
	leader := newMember(leaderID)
	client, follower := &leader.links[clientLink], &leader.links[firstPeerLink]
	write := message{kind: proposal, origin: leaderID, watched: true, payloadBytes: 100}.appendTo(nil)
	leader.receive(client, write[:50])
	leader.receive(client, write[50:])
	if len(follower.out) != len(write) || len(leader.unsynced) != len(write) {
		t.Fatalf("%d bytes for the follower and %d for the log, want %d", len(follower.out), len(leader.unsynced), len(write))
	}
	leader.receive(follower, message{kind: appendResponse, index: 1}.appendTo(nil))
	if leader.advance(); len(client.out) > 0 {
		t.Fatal("a response after one sync")
	}
	leader.onSynced()
	if leader.advance(); len(client.out) != 2*headerBytes+200 {
		t.Errorf("%d bytes for the client, want a response and an event with two values", len(client.out))
	}
}
