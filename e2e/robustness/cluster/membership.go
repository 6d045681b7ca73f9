package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// MemberList returns the members as a peer port lists them. Unlike the RPC, that works on learners and without a quorum.
func (c *Cluster) MemberList(m *Member) (members []*pb.Member, err error) {
	client := http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: c.Certs.Client, DisableKeepAlives: true}}
	response, err := client.Get(m.peerListener + "/members")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("/members of %s: %s", m.Name, response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&members)
	return members, err
}

// awaitMembership waits until the given members list the voters and learners of the model, with the same IDs.
func (c *Cluster) awaitMembership(indexes []int) {
	want := map[string]bool{} // whether each peer URL is a learner's
	for _, i := range c.Model.Indexes(IsMember) {
		want[c.Members[i].Peer] = IsLearner(&c.Model.Members[i])
	}
	c.Await(history.WrongMembership, func() error {
		ids := map[string]uint64{}
		for _, m := range c.MembersOf(indexes) {
			listed, err := c.MemberList(m)
			if err != nil {
				return err
			}
			got := map[string]bool{}
			for _, entry := range listed {
				url := strings.Join(entry.PeerURLs, ",")
				if id, seen := ids[url]; seen && id != entry.ID {
					return fmt.Errorf("%s knows %s as %x, which is also listed as %x", m.Name, url, entry.ID, id)
				}
				got[url], ids[url] = entry.IsLearner, entry.ID
			}
			if !maps.Equal(got, want) {
				return fmt.Errorf("%s lists %v, expected are %v, where true is a learner", m.Name, got, want)
			}
		}
		for _, m := range c.Members {
			m.ID = ids[m.Peer]
		}
		return nil
	})
}

// Join adds a member of the model to the cluster, and starts it.
func (c *Cluster) Join(index int, through *Member) {
	request := &pb.MemberAddRequest{PeerURLs: []string{c.Members[index].Peer}, IsLearner: IsLearner(&c.Model.Members[index])}
	c.Change(through, request, rpctypes.ErrPeerURLExist)
	// A new member takes its ID from the first peer that answers, so all must know of it.
	c.awaitMembership(slices.DeleteFunc(c.Model.Indexes((*MemberModel).Healthy), func(i int) bool { return i == index }))
	c.Members[index].Joins = true
	c.Start(index)
}

// Remove takes a member out of the cluster, stops it and empties its disk.
func (c *Cluster) Remove(index int, through *Member) {
	c.Members[index].MayExit.Store(true)
	c.Change(through, &pb.MemberRemoveRequest{ID: c.Members[index].ID}, rpctypes.ErrMemberNotFound)
	c.Stop(index, "kill")
	c.Wipe(index)
}

// Wipe empties the disk of a stopped member.
func (c *Cluster) Wipe(index int) {
	m := c.Members[index]
	step.Must(os.RemoveAll(m.Dir))
	m.Host.FreeDisk()
	m.Joins, m.SelfJoins, m.Damaged, m.NeedsReplacement, m.VerifiedAt = false, false, false, false, 0
}

// Leader returns the member that says so for the newest term, or nil. Any goroutine may call it.
func (c *Cluster) Leader() (leader *Member) {
	const statusTimeout = 500 * time.Millisecond
	ctx, cancel := harness.Ctx(statusTimeout)
	defer cancel()
	members := c.Started()
	terms := make([]uint64, len(members))
	harness.Parallel(len(members), len(members), func(i int) {
		if response, err := members[i].Call(ctx, &pb.StatusRequest{}); err == nil {
			if s := response.(*pb.StatusResponse); s.Leader == s.Header.MemberId {
				terms[i] = s.RaftTerm
			}
		}
	})
	for i, term := range terms {
		if term > 0 && term == slices.Max(terms) {
			leader = members[i]
		}
	}
	return leader
}

// MoveLeader makes one attempt to transfer the leadership, unless the target has it.
func (c *Cluster) MoveLeader(target *Member) error {
	leader := c.Leader()
	if leader == nil {
		return errors.New("there is no leader")
	}
	own, err := Call[*pb.StatusResponse](target, &pb.StatusRequest{})
	if err == nil && leader != target {
		_, err = Call[*pb.MoveLeaderResponse](leader, &pb.MoveLeaderRequest{TargetID: own.Header.MemberId})
	}
	return err
}

// recordLeaders adds the leader of each second to the timeline, until the program ends.
func (c *Cluster) recordLeaders() {
	for {
		from := history.Now()
		time.Sleep(time.Second)
		if leader := c.Leader(); leader != nil {
			c.Timeline.Add("leader", leader.Name, from)
		}
	}
}
