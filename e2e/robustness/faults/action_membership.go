package faults

// This file has the actions that change the membership.

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

// addMember adds a member and starts it on an empty directory, with the flags of the first member.
var addMember = &Kind{
	name: "add", group: "membership", weight: 8, hasMember: true,
	options: []option{{name: "as", values: []string{"learner", "learner", "learner", "voter"}}, {name: "server", values: []string{cluster.Rusd, cluster.Rusd, cluster.Etcd}}},
	allowed: func(m *cluster.Model, op Step) bool {
		// A member with a full disk may give the new one an outdated member list, on which etcd's join fails.
		if cluster.IsMember(&m.Members[op.member]) || !m.HasHealthyQuorum() || m.Count(cluster.HasFullDisk) > 0 {
			return false
		}
		// A new etcd replays the log, and exits at entries that a member of another version wrote.
		if op.option("server") == cluster.Etcd && m.VersionChanged {
			return false
		}
		return op.option("as") == "voter" || m.Count(cluster.IsLearner) < m.LearnerLimit()
	},
	apply: func(m *cluster.Model, op Step) {
		added := cluster.MemberModel{
			MemberFlags: m.Members[m.Indexes(cluster.IsMember)[0]].MemberFlags,
			Role:        cluster.Learner, Server: op.option("server"), Version: m.ClusterVersion(), Running: true,
		}
		if op.option("as") == "voter" {
			added.Role = cluster.Voter
		}
		// The earlier learners are new entries to this member, so its limit has to admit them.
		added.MaxLearners = max(added.MaxLearners, m.MostLearners)
		m.Members[op.member] = added
	},
	execute: func(c *Env, before *cluster.Model, op Step) { c.Join(op.member, c.Members[before.Readers()[0]]) },
}

var promoteMember = &Kind{
	name: "promote", group: "membership", weight: 4, hasMember: true,
	allowed: func(m *cluster.Model, op Step) bool {
		member := &m.Members[op.member]
		return cluster.IsLearner(member) && member.Healthy() && m.HasHealthyQuorum()
	},
	apply: func(m *cluster.Model, op Step) { m.Members[op.member].Role = cluster.Voter },
	execute: func(c *Env, before *cluster.Model, op Step) {
		request := &pb.MemberPromoteRequest{ID: c.Members[op.member].ID}
		c.Change(c.MembersOf(before.Readers())[0], request, rpctypes.ErrMemberNotLearner)
	},
}

// removeMember removes a member, whether it is healthy, stopped or out of space, and empties its disk.
var removeMember = &Kind{
	name: "remove", group: "membership", weight: 3, hasMember: true,
	allowed: func(m *cluster.Model, op Step) bool {
		after := *m
		after.Members[op.member] = cluster.MemberModel{}
		return cluster.IsMember(&m.Members[op.member]) && m.HasHealthyQuorum() && after.HasHealthyQuorum()
	},
	apply:   func(m *cluster.Model, op Step) { m.Members[op.member] = cluster.MemberModel{} },
	execute: func(c *Env, _ *cluster.Model, op Step) { c.Remove(op.member, c.AnyReader()) },
}

// replaceMember removes a voter, dead or alive, and adds an empty one in its place.
var replaceMember = &Kind{
	name: "replace", group: "replace", weight: 1, hasMember: true,
	options: []option{
		{name: "while", values: []string{"running", "dead"}},
		{name: "as", values: []string{"voter", "learner"}},
		{name: "peer-url", values: []string{"same", "new"}},
	},
	allowed: func(m *cluster.Model, op Step) bool {
		return m.AllHealthy() && m.ServesWrites(op.member) && m.Count(cluster.IsVoter) >= 3 && m.MostLearners == 0 && !m.VersionChanged
	},
	execute: func(c *Env, _ *cluster.Model, op Step) {
		member, peer := c.Members[op.member], c.PeerOf(op.member)
		if op.option("while") == "dead" {
			c.Stop(op.member, "kill")
		} else {
			member.MayExit.Store(true)
			c.Change(peer, &pb.MemberRemoveRequest{ID: member.ID}, rpctypes.ErrMemberNotFound)
			if code, exited := member.WaitExit(c.Patience); !exited || code != 0 {
				step.Failf("%s was removed: exited %t, with status %d", member.Name, exited, code)
			}
		}
		c.Remove(op.member, peer)
		if op.option("peer-url") == "new" {
			c.SetPeerPort(member, member.PeerPort+1)
		}
		if op.option("as") == "learner" {
			c.Model.Members[op.member].Role = cluster.Learner
		}
		c.Join(op.member, peer)
		c.Model.Members[op.member].Role = cluster.Voter
		if op.option("as") == "learner" {
			c.Change(peer, &pb.MemberPromoteRequest{ID: member.ID}, rpctypes.ErrMemberNotLearner)
		}
	},
}
