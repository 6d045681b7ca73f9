package faults

// This file has the actions that start and stop processes.

import (
	"rusd/e2e/robustness/cluster"
)

// stopOption selects SIGTERM or SIGKILL.
var stopOption = option{name: "stop", values: []string{"term", "kill"}}

// flagOptions are the values of MemberFlags. Small snapshot counts make lagging members need a snapshot; large ones
// make a restart replay the whole log.
var flagOptions = []option{
	{name: "snapshot-count", values: []string{"100000", "100000", "200", "20"}, pattern: number},
	{name: "catch-up", values: []string{"5000", "5"}, pattern: number},
	{name: "max-learners", values: []string{"1", "2", "3"}},
	{name: "quota-gib", values: []string{"2", "2", "4"}},
}

func flagsOf(op Step) cluster.MemberFlags {
	return cluster.MemberFlags{
		SnapshotCount: op.number("snapshot-count"), CatchUpEntries: op.number("catch-up"),
		MaxLearners: op.number("max-learners"), QuotaGiB: op.number("quota-gib"),
	}
}

// restartMember restarts a member with other flags.
var restartMember = &Kind{
	name: "restart", group: "restart", weight: 6, hasMember: true,
	options: append([]option{stopOption}, flagOptions...),
	allowed: func(m *cluster.Model, op Step) bool { return canRestartAs(m, op, m.Members[op.member].Server) },
	apply: func(m *cluster.Model, op Step) {
		m.Members[op.member].MemberFlags = flagsOf(op)
		m.Members[op.member].MarkStarted()
	},
	execute: executeRestart,
}

// swapServer restarts a rusd as etcd or an etcd as rusd, on the same directory and with other flags.
var swapServer = &Kind{
	name: "swap", group: "restart", weight: 6, hasMember: true,
	options: restartMember.options,
	allowed: func(m *cluster.Model, op Step) bool {
		return canRestartAs(m, op, otherServer(m.Members[op.member].Server))
	},
	apply: func(m *cluster.Model, op Step) {
		m.Members[op.member].Server = otherServer(m.Members[op.member].Server)
		restartMember.apply(m, op)
	},
	execute: executeRestart,
}

func otherServer(server string) string {
	if server == cluster.Rusd {
		return cluster.Etcd
	}
	return cluster.Rusd
}

func canRestartAs(m *cluster.Model, op Step, server string) bool {
	member := &m.Members[op.member]
	if !member.Running || server == cluster.Etcd && member.DiskFull {
		return false
	}
	limit := op.number("max-learners")
	if limit >= member.MaxLearners {
		return true
	}
	// A start with more learners than the limit is a documented refusal. And a change that the member has not applied
	// and stored yet is judged by the new limit, in etcd too.
	return limit >= m.Count(cluster.IsLearner) && member.Healthy() && m.HasHealthyQuorum() && op.option("stop") == "term"
}

func executeRestart(c *Env, _ *cluster.Model, op Step) {
	c.Stop(op.member, op.option("stop"))
	c.Start(op.member)
}

// resetFlags takes the flags back to their defaults by a rolling restart, as operators do when a cluster has finished
// growing. The defaults are those of flagOptions.
var resetFlags = &Kind{
	name: "reset-flags", group: "membership", weight: 3,
	allowed: func(m *cluster.Model, _ Step) bool {
		defaults := flagsOf(Step{kind: restartMember})
		return m.AllHealthy() && m.Count(cluster.IsLearner) <= defaults.MaxLearners && m.MostLearners > 0 &&
			m.Count(func(member *cluster.MemberModel) bool { return member.MemberFlags != defaults }) > 0
	},
	apply: func(m *cluster.Model, _ Step) {
		for _, i := range m.Indexes(cluster.IsMember) {
			m.Members[i].MemberFlags = flagsOf(Step{kind: restartMember})
		}
	},
	execute: func(c *Env, _ *cluster.Model, _ Step) { c.rollingRestart(func(int) string { return "term" }) },
}

// rollingRestart restarts one member after the other, and waits in between until the cluster accepts writes.
// stopMode returns "term" or "kill" for each member.
func (c *Env) rollingRestart(stopMode func(member int) string) {
	for _, i := range c.Model.Indexes(cluster.IsMember) {
		c.Stop(i, stopMode(i))
		c.Start(i)
		c.CheckWrites()
	}
}

var stopMember = &Kind{
	name: "stop", group: "outage", weight: 4, hasMember: true,
	options: []option{stopOption},
	allowed: func(m *cluster.Model, op Step) bool { return m.Members[op.member].Running && m.HasHealthyQuorum() },
	apply:   func(m *cluster.Model, op Step) { m.Members[op.member].Running = false },
	execute: func(c *Env, _ *cluster.Model, op Step) { c.Stop(op.member, op.option("stop")) },
}

var startMember = &Kind{
	name: "start", weight: 3, hasMember: true,
	allowed: func(m *cluster.Model, op Step) bool {
		member := &m.Members[op.member]
		return cluster.IsMember(member) && !member.Running && !(member.Server == cluster.Etcd && member.DiskFull)
	},
	apply:   func(m *cluster.Model, op Step) { m.Members[op.member].MarkStarted() },
	execute: func(c *Env, _ *cluster.Model, op Step) { c.Start(op.member) },
}

// crashAll kills all members at once and starts them again.
var crashAll = &Kind{
	name: "crash-all", group: "outage", weight: 2,
	allowed: func(m *cluster.Model, _ Step) bool { return m.AllHealthy() },
	execute: func(c *Env, _ *cluster.Model, _ Step) {
		c.StopAll("kill")
		c.StartAll()
	},
}

// moveLeader asks the leader to transfer leadership to a member. The transfer may fail, as it may in etcd.
var moveLeader = &Kind{
	name: "move-leader", group: "outage", weight: 2, hasMember: true,
	allowed: func(m *cluster.Model, op Step) bool { return m.ServesWrites(op.member) && m.Count(cluster.IsVoter) > 1 },
	execute: func(c *Env, _ *cluster.Model, op Step) {
		c.MoveLeader(c.Members[op.member])
	},
}
