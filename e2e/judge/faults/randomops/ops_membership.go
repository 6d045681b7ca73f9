package randomops

// This file has the operations that change the membership.

import (
	"errors"
	"os"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// addMember adds a member and starts it on an empty directory, with the flags of the first member.
var addMember = &operationKind{
	name: "add", family: "membership", weight: 8, hasMember: true,
	options: []option{{"as", []string{"learner", "learner", "learner", "voter"}}, {"server", []string{rusd, rusd, etcd}}},
	allowed: func(m *model, op operation) bool {
		// A member with a full disk may give the new one an outdated member list, on which etcd's join fails.
		if isMember(&m.members[op.member]) || !m.hasHealthyQuorum() || m.count(hasFullDisk) > 0 {
			return false
		}
		// A new etcd replays the log, and exits at entries that a member of another version wrote.
		if op.option("server") == etcd && m.versionChanged {
			return false
		}
		return op.option("as") == "voter" || m.count(isLearner) < m.learnerLimit()
	},
	apply: func(m *model, op operation) {
		added := memberModel{
			memberFlags: m.members[m.indexes(isMember)[0]].memberFlags,
			role:        learner, server: op.option("server"), version: m.clusterVersion(), running: true,
		}
		if op.option("as") == "voter" {
			added.role = voter
		}
		// The earlier learners are new entries to this member, so its limit has to admit them.
		added.maxLearners = max(added.maxLearners, m.mostLearners)
		m.members[op.member] = added
	},
	execute: func(c *cluster, before *model, op operation) { c.join(op.member, c.nodesOf(before.readers())) },
}

// join adds a member through the first of the given voters, and starts it.
func (c *cluster) join(index int, voters []*harness.Node) {
	request := &pb.MemberAddRequest{PeerURLs: []string{c.members[index].node.Peer}, IsLearner: isLearner(&c.model.members[index])}
	c.changeMembership(voters[0], request, rpctypes.ErrPeerURLExist)
	// A join fails if the member that it asks first does not know of it yet.
	others := slices.DeleteFunc(c.model.indexes((*memberModel).healthy), func(i int) bool { return i == index })
	c.awaitMembership(others)
	c.members[index].joins = true
	c.start(index)
}

var promoteMember = &operationKind{
	name: "promote", family: "membership", weight: 4, hasMember: true,
	allowed: func(m *model, op operation) bool {
		member := &m.members[op.member]
		return isLearner(member) && member.healthy() && m.hasHealthyQuorum()
	},
	apply: func(m *model, op operation) { m.members[op.member].role = voter },
	execute: func(c *cluster, before *model, op operation) {
		request := &pb.MemberPromoteRequest{ID: c.members[op.member].id}
		c.changeMembership(c.nodesOf(before.readers())[0], request, rpctypes.ErrMemberNotLearner)
	},
}

// removeMember removes a member, whether it is healthy, stopped or out of space, and empties its disk.
var removeMember = &operationKind{
	name: "remove", family: "membership", weight: 3, hasMember: true,
	allowed: func(m *model, op operation) bool {
		after := *m
		after.members[op.member] = memberModel{}
		return isMember(&m.members[op.member]) && m.hasHealthyQuorum() && after.hasHealthyQuorum()
	},
	apply:   func(m *model, op operation) { m.members[op.member] = memberModel{} },
	execute: func(c *cluster, _ *model, op operation) { c.remove(op.member, c.anyReader()) },
}

func (c *cluster) remove(index int, through *harness.Node) {
	c.members[index].mayExit = true
	c.changeMembership(through, &pb.MemberRemoveRequest{ID: c.members[index].id}, rpctypes.ErrMemberNotFound)
	c.stop(index, "kill")
	c.wipe(index)
}

// wipe empties the disk of a stopped member.
func (c *cluster) wipe(index int) {
	member := &c.members[index]
	step.Must(errors.Join(os.RemoveAll(member.node.Dir), os.RemoveAll(member.fillerPath())))
	member.joins, member.selfJoins, member.verifiedAt = false, false, 0
}

// changeMembership repeats a request until it succeeds, or fails with the error that an earlier attempt's success causes.
func (c *cluster) changeMembership(through *harness.Node, request message, alreadyDone error) {
	c.await(checkOperation, func() error {
		if _, err := call[message](through, request); !hasCause(err, alreadyDone) {
			return err
		}
		return nil
	})
}
