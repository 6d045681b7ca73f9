package faults

// This file has the loss of a member's volume, after which the member replaces itself by --self-join.

import (
	"fmt"
	"math/rand"
	"path/filepath"
	"slices"
	"time"

	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

const (
	// outageTime is how long a wiped member runs without a quorum: several election timeouts.
	outageTime = 3 * time.Second
	// interruptSpread is about as long as a join takes before the member has a log, and again afterwards.
	interruptSpread = 300 * time.Millisecond
)

// wipeMember kills a voter, empties its disk, and starts rusd on it without any membership call by the operator.
var wipeMember = &Kind{
	name: "wipe", traits: RusdOnly, group: "wipe", weight: 6, hasMember: true,
	options: []option{
		{name: "during", values: []string{"nothing", "outage", "partition"}},
		// The join is interrupted by SIGKILL, or by another wipe, before or after the member has got a log.
		{name: "interrupt", values: []string{"no", "no", "kill", "wipe"}},
		{name: "at", values: []string{"start", "log"}},
	},
	allowed: func(m *cluster.Model, op Step) bool {
		without := *m
		without.Members[op.member].Running = false
		// The member needs the place of a learner, and its removal must not raise the cluster version.
		return cluster.IsVoter(&m.Members[op.member]) && without.HasHealthyQuorum() && m.Count(cluster.HasFullDisk) == 0 &&
			m.Count(cluster.IsLearner) < m.LearnerLimit() && m.AllSameVersion()
	},
	apply: func(m *cluster.Model, op Step) {
		member := &m.Members[op.member]
		m.MostLearners = max(m.MostLearners, m.Count(cluster.IsLearner)+1)
		member.Server, member.MaxLearners = cluster.Rusd, max(member.MaxLearners, m.MostLearners)
		member.MarkStarted()
	},
	execute: func(c *Env, before *cluster.Model, op Step) {
		peers := slices.DeleteFunc(c.Model.Indexes(cluster.IsHealthyVoter), func(i int) bool { return i == op.member })
		switch op.option("during") {
		case "outage":
			c.wipeDuringOutage(op.member, peers, *before)
		case "partition":
			c.wipeDuringPartition(op.member, peers)
		default:
			c.restartEmpty(op.member)
		}
		if op.option("interrupt") != "no" {
			c.interruptJoin(op)
		}
		c.AwaitWrite(c.Members[op.member])
	},
}

func (c *Env) restartEmpty(index int) {
	c.Stop(index, "kill")
	c.Wipe(index)
	c.Members[index].SelfJoins = !c.WithoutSelfJoin
	c.StartProcess(index, false)
}

// wipeDuringOutage starts the wiped member while all peers are down, and then only a peer that lacks the newest writes.
// Under its old ID, the member would elect that one.
func (c *Env) wipeDuringOutage(index int, peers []int, before cluster.Model) {
	stale, current := peers[0], peers[1:]
	c.Stop(stale, "kill")
	if before.Members[stale].Running = false; before.HasHealthyQuorum() {
		c.AwaitWrite(c.Members[current[0]])
	}
	for _, i := range current {
		c.Stop(i, "kill")
	}
	c.restartEmpty(index)
	time.Sleep(interruptSpread)
	c.Start(stale)
	time.Sleep(outageTime)
	c.RecordIfServing(c.Members[stale])
	for _, i := range current {
		c.Start(i)
	}
}

// wipeDuringPartition drops the packets of all peer ports but one. The wiped member finds the cluster there, and calls
// members that have lost their quorum, or keep it over one-way links.
func (c *Env) wipeDuringPartition(index int, peers []int) {
	var rules []string
	for _, member := range c.MembersOf(c.Model.Indexes(cluster.IsMember)) {
		if member.Index != peers[0] {
			rules = append(rules, inboundRules(member)...)
		}
	}
	defer c.Router.Filter(rules...)()
	c.restartEmpty(index)
	time.Sleep(outageTime)
	c.RecordIfServing(c.Members[index])
}

func (c *Env) interruptJoin(op Step) {
	if member := c.Members[op.member]; op.option("at") == "log" {
		c.Await(history.Unavailable, func() error { return hasLog(member) })
	}
	time.Sleep(time.Duration(rand.Int63n(int64(interruptSpread))))
	if op.option("interrupt") == "wipe" {
		c.restartEmpty(op.member)
		return
	}
	c.Stop(op.member, "kill")
	c.StartProcess(op.member, false)
}

func hasLog(member *cluster.Member) error {
	if len(step.Get(filepath.Glob(filepath.Join(member.Dir, "member/wal/*.wal")))) == 0 {
		return fmt.Errorf("%s has not joined; its log ends:\n%s", member.Name, member.LogEnd())
	}
	return nil
}
