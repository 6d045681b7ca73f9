package harness

import (
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/step"
)

// AddMember asks until the cluster counts as healthy.
func AddMember(at, n *Node, learner bool) (id uint64) {
	url := n.Peer
	if n.Adv != "" {
		url = n.Adv
	}
	step.Mustf(Eventually(40*time.Second, func() error {
		r, err := Ask[*pb.MemberAddResponse](at, &pb.MemberAddRequest{PeerURLs: []string{url}, IsLearner: learner})
		if err == nil {
			id = r.Member.ID
			return nil
		}
		// An earlier try may have gone through.
		all, _ := Ask[*pb.MemberListResponse](at, &pb.MemberListRequest{Linearizable: true})
		for _, m := range all.GetMembers() {
			if len(m.PeerURLs) == 1 && m.PeerURLs[0] == url {
				id, err = m.ID, nil
			}
		}
		return err
	}), "add %s", n.Name)
	return id
}

// RemoveMember takes a member out, which ends by itself if it runs.
func RemoveMember(at, n *Node, id uint64) {
	ran := n.Alive()
	step.Mustf(Eventually(40*time.Second, func() error {
		_, err := at.Ask(&pb.MemberRemoveRequest{ID: id})
		if err != nil && (strings.Contains(err.Error(), "member not found") || ran && !n.Alive()) {
			err = nil // an earlier try had gone through, or it has applied its removal before the answer has left
		}
		return err
	}), "remove %s", n.Name)
	if ran {
		if code, exited := n.WaitExit(startLimit); !exited || code != 0 {
			step.Failf("%s was removed: exited %v with %d", n.Name, exited, code)
		}
	}
}

// StartAdded starts a member that was added, and has it promoted if it is a learner.
func StartAdded(at, n *Node, id uint64, learner bool) {
	step.Must(n.Start())
	if learner {
		step.Mustf(Eventually(40*time.Second, func() error {
			_, err := at.Ask(&pb.MemberPromoteRequest{ID: id})
			if err != nil && strings.HasSuffix(err.Error(), "can only promote a learner member") {
				err = nil // an earlier try had gone through
			}
			if err != nil && !n.Alive() {
				step.Failf("%s, which was added, has exited:\n%s", n.Name, n.LogTail(3))
			}
			return err
		}), "promote %s", n.Name)
	}
	step.Mustf(n.WaitReady(startLimit), "%s, which was added", n.Name)
}

// Mixer writes through one member after the other, and sees that all of them have the same then.
type Mixer struct {
	seq  int
	Want map[string]string // what was written, by key
	Rev  int64             // at which all had the same last
}

// Put writes n keys, dealt over the nodes, each of which must answer.
func (m *Mixer) Put(nodes []*Node, n int) {
	if m.Want == nil {
		m.Want = map[string]string{}
	}
	for i := 0; i < n; i++ {
		nd := nodes[i%len(nodes)]
		m.seq++
		k, v := fmt.Sprintf("mixed/%06d", m.seq), fmt.Sprintf("%s-%d", nd.Name, m.seq)
		var err error
		for try := 0; try < 20; try++ { // the leader may be changing
			_, err = nd.Ask(&pb.PutRequest{Key: []byte(k), Value: []byte(v)})
			if err == nil {
				m.Want[k] = v
				break
			}
			time.Sleep(100 * time.Millisecond)
		}
		step.Mustf(err, "put through %s", nd.Name)
		// Read it at once through the next member: linearizable, so it must be there.
		if i%5 == 0 {
			o := nodes[(i+1)%len(nodes)]
			r, err := Ask[*pb.RangeResponse](o, &pb.RangeRequest{Key: []byte(k)})
			if err == nil && (len(r.Kvs) != 1 || string(r.Kvs[0].Value) != v) {
				step.Failf("%s put through %s, read through %s right after: %v", k, nd.Name, o.Name, r.Kvs)
			}
		}
	}
}

// Other sends a lease, a put with it, a txn, a delete and sometimes a compaction.
func (m *Mixer) Other(n *Node) {
	ctx, c := Ctx(20 * time.Second)
	defer c()
	m.seq++
	l := step.Get(pb.NewLeaseClient(n.Conn()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(1000 + m.seq), TTL: 10_000}))
	k := []byte(fmt.Sprintf("leased/%d", m.seq))
	step.Get(n.KV().Put(ctx, &pb.PutRequest{Key: k, Value: k, Lease: l.ID}))
	step.Get(n.KV().Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: k, Target: pb.Compare_LEASE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Lease{Lease: l.ID}}},
		Success: []*pb.RequestOp{Op(&pb.PutRequest{Key: []byte("txn"), Value: k}), RangeOp("txn")},
		Failure: []*pb.RequestOp{Op(&pb.PutRequest{Key: []byte("wrong"), Value: k})},
	}))
	if m.seq%2 == 0 {
		step.Get(pb.NewLeaseClient(n.Conn()).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: l.ID}))
	}
	r := step.Get(n.KV().DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("txn")}))
	if r.Deleted != 1 {
		step.Failf("the txn's key: %d deleted, 1 expected", r.Deleted)
	}
	if m.seq%3 == 0 {
		step.Get(n.KV().Compact(ctx, &pb.CompactionRequest{Revision: r.Header.Revision - 20, Physical: true}))
	}
}

func (m *Mixer) Same(nodes []*Node, when string) {
	rev, err := SameHash(nodes)
	step.Mustf(err, "%s", when)
	if rev < m.Rev {
		step.Failf("%s: revision went back from %d to %d", when, m.Rev, rev)
	}
	m.Rev = rev
}

// All reads everything written from every member, from its own state.
func (m *Mixer) All(nodes []*Node) {
	for _, n := range nodes {
		r := step.Get(Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte("mixed/"), RangeEnd: []byte("mixed0")}))
		got := map[string]bool{}
		for _, kv := range r.Kvs {
			k := string(kv.Key)
			got[k] = m.Want[k] == string(kv.Value)
		}
		for k := range m.Want {
			if !got[k] {
				step.Failf("%s has not (or not as written) %s", n.Name, k)
			}
		}
	}
}

// FindLeader waits until a member says that it leads.
func FindLeader(nodes []*Node) (*Node, error) {
	var last error
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		for _, n := range nodes {
			ctx, c := Ctx(2 * time.Second)
			s, err := n.Maint().Status(ctx, &pb.StatusRequest{})
			c()
			if err != nil {
				last = err
				continue
			}
			if s.Leader != 0 && s.Leader == s.Header.MemberId {
				return n, nil
			}
		}
	}
	return nil, fmt.Errorf("no member says it leads (%v)", last)
}

// Agree writes and sees that all have the same store and the same members then.
func (m *Mixer) Agree(nodes []*Node, puts int, when string) {
	m.Put(nodes, puts)
	m.Same(nodes, when)
	SameMembers(nodes)
}

// SameMembers compares what each member says the members are.
func SameMembers(nodes []*Node) {
	var first string
	for end := time.Now().Add(5 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		var said []string
		for _, n := range nodes {
			r := step.Get(Ask[*pb.MemberListResponse](n, &pb.MemberListRequest{Linearizable: true}))
			s := fmt.Sprint(r.Header.ClusterId)
			for _, x := range r.Members {
				s += fmt.Sprintf(" %x %s %v %v;", x.ID, x.Name, x.PeerURLs, x.ClientURLs)
			}
			said = append(said, s)
		}
		first = said[0]
		if said[1] == first && said[2] == first {
			return
		}
		if time.Now().After(end) {
			step.Failf("member lists differ:\n%s", strings.Join(said, "\n"))
		}
	}
}
