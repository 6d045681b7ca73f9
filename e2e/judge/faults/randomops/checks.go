package randomops

import (
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
)

// check names a property that a sequence can violate. Shrinking keeps a shorter sequence only if it violates the same one.
type check string

const (
	checkLostWrite    check = "no acknowledged write is lost"
	checkLostLease    check = "no granted lease is lost"
	checkSameStore    check = "members agree on the keys"
	checkMembership   check = "members agree on the membership"
	checkAvailability check = "a healthy quorum serves"
	checkStart        check = "rusd starts wherever etcd does"
	checkNoExit       check = "no member exits without a documented reason"
	checkOperation    check = "an allowed operation succeeds"
)

// logTailLines of a member's log are quoted when it exits.
const logTailLines = 3

// violation is the error of a failed check.
type violation struct {
	check  check
	detail string
}

func (v *violation) Error() string { return v.detail }

func fail(check check, format string, args ...any) {
	step.Must(&violation{check, fmt.Sprintf(format, args...)})
}

// await polls a condition, and fails the check if it does not hold within the cluster's patience.
func (c *cluster) await(check check, condition func() error) {
	err := harness.Poll(c.patience, func() error {
		err := condition()
		c.checkProcesses()
		return err
	})
	if err != nil {
		fail(check, "after %v: %v", c.patience, err)
	}
}

// checkAll checks everything that the model promises in its current state.
func (c *cluster) checkAll() {
	c.checkProcesses()
	if c.model.hasHealthyQuorum() {
		c.awaitMembership(c.model.indexes((*memberModel).healthy))
		c.checkWrites()
	}
	if c.model.allHealthy() {
		c.awaitVersion(c.model.clusterVersion())
	}
	c.checkStores()
}

func (c *cluster) checkProcesses() {
	for i := range c.members {
		if member := &c.members[i]; member.started && !member.mayExit && !member.node.Alive() {
			fail(checkNoExit, "%s (%s) exited; its log ends:\n%s", member.node.Name, c.model.members[i].server, member.node.LogTail(logTailLines))
		}
	}
}

// checkWrites checks that every healthy voter accepts a put and reports itself as healthy.
func (c *cluster) checkWrites() {
	for _, node := range c.nodesOf(c.model.indexes(isHealthyVoter)) {
		c.awaitWrite(node)
		c.await(checkAvailability, func() error {
			if page := node.Page("/health"); !strings.Contains(page, `"health":"true"`) {
				return fmt.Errorf("/health of %s says %q", node.Name, page)
			}
			return nil
		})
	}
}

func (c *cluster) awaitWrite(node *harness.Node) {
	c.await(checkAvailability, func() error {
		ctx, cancel := harness.Ctx(requestTimeout)
		defer cancel()
		if err := c.history.Put(ctx, node, "through "+node.Name); err != nil {
			return fmt.Errorf("%s accepts no put: %w", node.Name, err)
		}
		return nil
	})
}

// awaitMembership waits until the given members list the voters and learners of the model, with the same IDs.
func (c *cluster) awaitMembership(indexes []int) {
	var want []string
	for _, i := range c.model.indexes(isMember) {
		want = append(want, describeMember(c.members[i].node.Peer, isLearner(&c.model.members[i])))
	}
	c.await(checkMembership, func() error {
		ids := map[string]uint64{} // by peer URL
		for _, index := range indexes {
			name := memberName(index)
			listed, err := peerMembers(peerClient, c.members[index].node.Peer)
			if err != nil {
				return err
			}
			var got []string
			for _, member := range listed {
				url := strings.Join(member.PeerURLs, ",")
				got = append(got, describeMember(url, member.IsLearner))
				if id, seen := ids[url]; seen && id != member.ID {
					return fmt.Errorf("%s knows %s as %x, another member knows it as %x", name, url, member.ID, id)
				}
				ids[url] = member.ID
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return fmt.Errorf("%s lists %q, expected are %q", name, got, want)
			}
		}
		for i := range c.members {
			c.members[i].id = ids[c.members[i].node.Peer]
		}
		return nil
	})
}

func describeMember(peerURL string, isLearner bool) string {
	if isLearner {
		return peerURL + " (learner)"
	}
	return peerURL
}

// checkStores checks that all members that must serve have the same keys at one revision, and that these include every
// acknowledged write.
func (c *cluster) checkStores() {
	readers := c.model.readers()
	if len(readers) == 0 {
		return
	}
	mark := c.history.Now()
	first := c.members[readers[0]].node
	reference := c.read(first, workload.ReadRequest())
	compared := readers
	if c.model.hasHealthyQuorum() {
		compared = c.model.indexes((*memberModel).healthy)
	}
	for _, i := range compared {
		if node := c.members[i].node; node != first {
			request := workload.ReadRequest()
			// A learner serves only serializable reads. It fails this one until it has reached the revision.
			request.Revision, request.Serializable = reference.Header.Revision, isLearner(&c.model.members[i])
			if difference := firstDifference(reference.Kvs, c.read(node, request).Kvs); difference != "" {
				fail(checkSameStore, "%s and %s differ at revision %d: %s", first.Name, node.Name, request.Revision, difference)
			}
		}
	}
	if err := c.history.Verify(reference.Kvs, mark); err != nil {
		fail(checkLostWrite, "%s: %v", first.Name, err)
	}
	for _, i := range compared {
		c.members[i].verifiedAt = mark
	}
}

// checkIfServing checks that a member which need not serve has every acknowledged write if it does.
func (c *cluster) checkIfServing(node *harness.Node) {
	mark := c.history.Now()
	if response, err := call[*pb.RangeResponse](node, workload.ReadRequest()); err == nil {
		if err := c.history.Verify(response.Kvs, mark); err != nil {
			fail(checkLostWrite, "%s: %v", node.Name, err)
		}
	}
}

// firstDifference describes where two range results differ, or returns "".
func firstDifference(a, b []*mvccpb.KeyValue) string {
	describe := func(kvs []*mvccpb.KeyValue, i int) string {
		if i >= len(kvs) {
			return "no further key"
		}
		return fmt.Sprintf("%s=%q of revision %d", kvs[i].Key, kvs[i].Value, kvs[i].ModRevision)
	}
	for i := range max(len(a), len(b)) {
		if left, right := describe(a, i), describe(b, i); left != right {
			return left + " against " + right
		}
	}
	return ""
}

// checkNoStoreDiffered fails if rusd's own comparison has found a difference, which it may have repaired since.
func (c *cluster) checkNoStoreDiffered() {
	for i := range c.members {
		for _, line := range strings.Split(c.members[i].node.LogText(), "\n") {
			if strings.Contains(line, harness.SaysDiffers) {
				fail(checkSameStore, "%s logged: %s", memberName(i), line)
			}
		}
	}
}
