package randomops

// This file has the loss of a member's volume, after which the member replaces itself by --self-join.

import (
	"fmt"
	"math/rand"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// outageTime is how long a wiped member runs without a quorum: several election timeouts.
	outageTime = 3 * time.Second
	// interruptSpread is about as long as a join takes before the member has a log, and again afterwards.
	interruptSpread = 300 * time.Millisecond
)

// wipeMember kills a voter, empties its disk, and starts rusd on it without any membership call by the operator.
var wipeMember = &operationKind{
	name: "wipe", family: "wipe", weight: 6, hasMember: true,
	options: []option{
		{"during", []string{"nothing", "outage", "partition"}},
		// The join is interrupted by SIGKILL, or by another wipe, before or after the member has got a log.
		{"interrupt", []string{"no", "no", "kill", "wipe"}},
		{"at", []string{"start", "log"}},
	},
	allowed: func(m *model, op operation) bool {
		without := *m
		without.members[op.member].running = false
		// The member needs the place of a learner, and its removal must not raise the cluster version.
		return isVoter(&m.members[op.member]) && without.hasHealthyQuorum() && m.count(hasFullDisk) == 0 &&
			m.count(isLearner) < m.learnerLimit() && m.allSameVersion()
	},
	apply: func(m *model, op operation) {
		member := &m.members[op.member]
		m.mostLearners = max(m.mostLearners, m.count(isLearner)+1)
		member.server, member.maxLearners = rusd, max(member.maxLearners, m.mostLearners)
		member.markStarted()
	},
	execute: func(c *cluster, before *model, op operation) {
		peers := slices.DeleteFunc(c.model.indexes(isHealthyVoter), func(i int) bool { return i == op.member })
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
		c.awaitWrite(c.members[op.member].node)
	},
}

func (c *cluster) restartEmpty(index int) {
	c.stop(index, "kill")
	c.wipe(index)
	c.members[index].selfJoins = !c.withoutSelfJoin
	c.startProcess(index, false)
}

// wipeDuringOutage starts the wiped member while all peers are down, and then only a peer that lacks the newest writes.
// Under its old ID, the member would elect that one.
func (c *cluster) wipeDuringOutage(index int, peers []int, before model) {
	stale, current := peers[0], peers[1:]
	c.stop(stale, "kill")
	if before.members[stale].running = false; before.hasHealthyQuorum() {
		c.awaitWrite(c.members[current[0]].node)
	}
	for _, i := range current {
		c.stop(i, "kill")
	}
	c.restartEmpty(index)
	time.Sleep(interruptSpread)
	c.start(stale)
	time.Sleep(outageTime)
	c.checkIfServing(c.members[stale].node)
	for _, i := range current {
		c.start(i)
	}
}

// wipeDuringPartition drops the packets of all peer ports but one. The wiped member finds the cluster there, and calls
// members that have lost their quorum, or keep it over one-way links.
func (c *cluster) wipeDuringPartition(index int, peers []int) {
	open, _, _ := strings.Cut(c.members[peers[0]].node.Addr, ":")
	runNft(fmt.Sprintf(`table ip partition {
		chain input {
			type filter hook input priority 0
			tcp dport 2380 ip daddr != %[1]s drop
			tcp sport 2380 ip saddr != %[1]s drop
		}
	}`, open))
	c.restartEmpty(index)
	time.Sleep(outageTime)
	c.checkIfServing(c.members[index].node)
	runNft("delete table ip partition")
}

func runNft(script string) {
	command := exec.Command("nft", "-f", "-")
	command.Stdin = strings.NewReader(script + "\n")
	if output, err := command.CombinedOutput(); err != nil {
		step.Failf("nft: %v: %s", err, output)
	}
}

func (c *cluster) interruptJoin(op operation) {
	if node := c.members[op.member].node; op.option("at") == "log" {
		c.await(checkAvailability, func() error { return hasLog(node) })
	}
	time.Sleep(time.Duration(rand.Int63n(int64(interruptSpread))))
	if op.option("interrupt") == "wipe" {
		c.restartEmpty(op.member)
		return
	}
	c.stop(op.member, "kill")
	c.startProcess(op.member, false)
}

func hasLog(node *harness.Node) error {
	if len(step.Get(filepath.Glob(filepath.Join(node.Dir, "member/wal/*.wal")))) == 0 {
		return fmt.Errorf("%s has not joined; its log ends:\n%s", node.Name, node.LogTail(logTailLines))
	}
	return nil
}
