package soak

import (
	"fmt"
	"math/rand"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var unhealthy = rpctypes.ErrorDesc(rpctypes.ErrGRPCUnhealthy)

const (
	churnMembers = 3
	churnRate    = 500 // puts a second
	churnAway    = 6 * time.Second
	// Members are added only while all others have been connected for 5 s (etcd v3.5.17 server.go HealthInterval).
	churnBack  = 12 * time.Second
	churnEvery = time.Second
)

// churnFlags: a member that was away for some seconds needs a snapshot, since the log keeps few entries between
// snapshots; and few files of the log, so that it has all of them early in the run.
var churnFlags = []string{"--log-level", "error", "--snapshot-count", "1000", "--experimental-snapshot-catchup-entries", "100", "--max-wals", "2"}

// soakChurn has what comes and goes in a cluster over months come and go every second or so: members that are added
// and removed, a follower that is away and needs a snapshot, alarms, connections that look at certificates. The first
// two members, which stay, may take no more at the end than in the middle.
func soakChurn(server string, load growthLoad, span, settled, every time.Duration) {
	nodes := harness.Started(harness.Opts{Bins: harness.Copies(churnMembers, server), Extra: churnFlags, TLS: "self"})
	first, last := nodes[0], nodes[churnMembers-1]
	// Who will be away again and again does not lead.
	if leader := step.Get(harness.FindLeader(nodes)); leader == last {
		leader.AskAll(&pb.MoveLeaderRequest{TargetID: step.Get(first.Status()).Header.MemberId})
	}
	load.perSecond, load.compactEvery = churnRate, 10*time.Second
	g := newGrowing(server, nodes, load)
	// Writers ask only those that stay.
	g.looked = nodes[:churnMembers-1]
	g.writtenTo = g.looked
	t := newTasks()
	t.every(churnEvery, func(*rand.Rand) {
		// A learner that never starts.
		url := fmt.Sprintf("https://127.0.0.1:%d", harness.FreePort())
		added, err := harness.Ask[*pb.MemberAddResponse](first, &pb.MemberAddRequest{PeerURLs: []string{url}, IsLearner: true})
		if status.Convert(err).Message() == unhealthy {
			return // the member that was away is not back for long enough
		}
		step.Must(err)
		first.AskAll(&pb.MemberRemoveRequest{ID: added.Member.ID})
		t.count("members added and removed", 1)
	})
	t.every(churnAway+churnBack, func(*rand.Rand) {
		last.Kill()
		select {
		case <-t.until.Done():
		case <-time.After(churnAway):
		}
		step.Must(last.Serve(30 * time.Second))
		t.count("absences", 1)
	})
	t.every(churnEvery, func(*rand.Rand) {
		// For a member that does not exist: writes go on, the alarm is kept all the same.
		for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
			first.AskAll(&pb.AlarmRequest{Action: action, MemberID: 99, Alarm: pb.AlarmType_NONE})
		}
		t.count("alarms", 1)
	})
	t.every(churnEvery/5, func(*rand.Rand) {
		conn := first.Dial()
		defer conn.Close()
		ctx, cancel := harness.Ctx(harness.OpTimeout)
		defer cancel()
		step.Get(harness.Call(ctx, conn, &pb.RangeRequest{Key: []byte("ready?")}))
		t.count("connections", 1)
	})
	watchGrowth([]*growing{g}, span, every)
	t.stop()
	_, err := g.verdict(settled)
	step.Must(err)
}
