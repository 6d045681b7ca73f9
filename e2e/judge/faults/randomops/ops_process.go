package randomops

// This file has the operations that start and stop processes.

import (
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
)

// stopOption selects SIGTERM or SIGKILL.
var stopOption = option{"stop", []string{"term", "kill"}}

// flagOptions are the values of memberFlags. Small snapshot counts make lagging members need a snapshot; large ones
// make a restart replay the whole log.
var flagOptions = []option{
	{"snapshot-count", []string{"100000", "100000", "200", "20"}},
	{"catch-up", []string{"5000", "5"}},
	{"max-learners", []string{"1", "2", "3"}},
	{"quota-gib", []string{"2", "2", "4"}},
}

func flagsOf(op operation) memberFlags {
	return memberFlags{
		snapshotCount: op.number("snapshot-count"), catchUpEntries: op.number("catch-up"),
		maxLearners: op.number("max-learners"), quotaGiB: op.number("quota-gib"),
	}
}

func always(*model, operation) bool { return true }

var createCluster = &operationKind{
	name: "cluster",
	options: slices.Concat([]option{
		{"servers", []string{
			"rusd", "rusd", "etcd", "rusd,rusd", "rusd,rusd,rusd", "rusd,rusd,rusd", "rusd,rusd,rusd", "rusd,rusd,etcd",
			"rusd,etcd,etcd",
		}},
		{"version", []string{"3.5", "3.6", "3.7"}},
	}, flagOptions),
	allowed: always,
	apply: func(m *model, op operation) {
		for i, server := range strings.Split(op.option("servers"), ",") {
			m.members[i] = memberModel{
				memberFlags: flagsOf(op), role: voter, server: server, version: parseVersion(op.option("version")), running: true,
			}
		}
	},
	execute: func(c *cluster, _ *model, _ operation) { c.startAll() },
}

// restartMember restarts a member with other flags.
var restartMember = &operationKind{
	name: "restart", family: "restart", weight: 6, hasMember: true,
	options: append([]option{stopOption}, flagOptions...),
	allowed: func(m *model, op operation) bool { return canRestartAs(m, op, m.members[op.member].server) },
	apply: func(m *model, op operation) {
		m.members[op.member].memberFlags = flagsOf(op)
		m.members[op.member].markStarted()
	},
	execute: executeRestart,
}

// swapServer restarts a rusd as etcd or an etcd as rusd, on the same directory and with other flags.
var swapServer = &operationKind{
	name: "swap", family: "restart", weight: 6, hasMember: true,
	options: restartMember.options,
	allowed: func(m *model, op operation) bool {
		return canRestartAs(m, op, otherServer(m.members[op.member].server))
	},
	apply: func(m *model, op operation) {
		m.members[op.member].server = otherServer(m.members[op.member].server)
		restartMember.apply(m, op)
	},
	execute: executeRestart,
}

func otherServer(server string) string {
	if server == rusd {
		return etcd
	}
	return rusd
}

func canRestartAs(m *model, op operation, server string) bool {
	member := &m.members[op.member]
	if !member.running || server == etcd && member.diskFull {
		return false
	}
	limit := op.number("max-learners")
	if limit >= member.maxLearners {
		return true
	}
	// A start with more learners than the limit is a documented refusal. And a change that the member has not applied
	// and stored yet is judged by the new limit, in etcd too.
	return limit >= m.count(isLearner) && member.healthy() && m.hasHealthyQuorum() && op.option("stop") == "term"
}

func executeRestart(c *cluster, _ *model, op operation) {
	c.stop(op.member, op.option("stop"))
	c.start(op.member)
}

// resetFlags takes the flags back to their defaults by a rolling restart, as operators do when a cluster has finished
// growing. The defaults are those of flagOptions.
var resetFlags = &operationKind{
	name: "reset-flags", family: "membership", weight: 3,
	allowed: func(m *model, _ operation) bool {
		defaults := flagsOf(operation{kind: restartMember})
		return m.allHealthy() && m.count(isLearner) <= defaults.maxLearners && m.mostLearners > 0 &&
			m.count(func(member *memberModel) bool { return member.memberFlags != defaults }) > 0
	},
	apply: func(m *model, _ operation) {
		for _, i := range m.indexes(isMember) {
			m.members[i].memberFlags = flagsOf(operation{kind: restartMember})
		}
	},
	execute: func(c *cluster, _ *model, _ operation) { c.rollingRestart("term") },
}

// rollingRestart restarts one member after the other, and waits in between until the cluster accepts writes.
func (c *cluster) rollingRestart(how string) {
	for _, i := range c.model.indexes(isMember) {
		c.stop(i, how)
		c.start(i)
		c.checkWrites()
	}
}

var stopMember = &operationKind{
	name: "stop", family: "outage", weight: 4, hasMember: true,
	options: []option{stopOption},
	allowed: func(m *model, op operation) bool { return m.members[op.member].running && m.hasHealthyQuorum() },
	apply:   func(m *model, op operation) { m.members[op.member].running = false },
	execute: func(c *cluster, _ *model, op operation) { c.stop(op.member, op.option("stop")) },
}

var startMember = &operationKind{
	name: "start", weight: 3, hasMember: true,
	allowed: func(m *model, op operation) bool {
		member := &m.members[op.member]
		return isMember(member) && !member.running && !(member.server == etcd && member.diskFull)
	},
	apply:   func(m *model, op operation) { m.members[op.member].markStarted() },
	execute: func(c *cluster, _ *model, op operation) { c.start(op.member) },
}

// crashAll kills all members at once and starts them again.
var crashAll = &operationKind{
	name: "crash-all", family: "outage", weight: 2,
	allowed: func(m *model, _ operation) bool { return m.allHealthy() },
	execute: func(c *cluster, _ *model, _ operation) {
		c.stopAll("kill")
		c.startAll()
	},
}

// moveLeader asks the leader to transfer leadership to a member. The transfer may fail, as it may in etcd.
var moveLeader = &operationKind{
	name: "move-leader", family: "outage", weight: 2, hasMember: true,
	allowed: func(m *model, op operation) bool { return m.servesWrites(op.member) && m.count(isVoter) > 1 },
	execute: func(c *cluster, _ *model, op operation) {
		if leader, err := harness.FindLeader(c.nodesOf(c.model.readers())); err == nil {
			call[*pb.MoveLeaderResponse](leader, &pb.MoveLeaderRequest{TargetID: c.members[op.member].id})
		}
	},
}
