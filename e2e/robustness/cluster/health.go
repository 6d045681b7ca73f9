package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// startsToGiveUp is the number of restarts, with no fault left, that shows that a member cannot start.
const startsToGiveUp = 4

// CheckHealth requires everything that the model promises in its current state, and records the members' keys.
func (c *Cluster) CheckHealth() {
	c.checkProcesses()
	if c.Model.HasHealthyQuorum() {
		c.awaitMembership(c.Model.Indexes((*MemberModel).Healthy))
		c.CheckWrites()
	}
	if c.Model.AllHealthy() {
		c.AwaitVersion(c.Model.ClusterVersion())
	}
	c.RecordStores()
}

func (c *Cluster) checkProcesses() {
	if crash := c.crash.Load(); crash != nil {
		step.Must(*crash)
	}
}

// CheckWrites requires that every healthy voter accepts a put and reports itself as healthy.
func (c *Cluster) CheckWrites() {
	for _, m := range c.MembersOf(c.Model.Indexes(IsHealthyVoter)) {
		c.AwaitWrite(m)
		c.Await(history.Unavailable, func() error {
			if page := m.Page("/health"); !strings.Contains(page, `"health":"true"`) && !m.Damaged {
				return fmt.Errorf("/health of %s says %q", m.Name, page)
			}
			return nil
		})
	}
}

// AwaitVersion waits until every member reports this cluster version, and this storage version if it reports one.
func (c *Cluster) AwaitVersion(want Version) {
	for _, m := range c.MembersOf(c.Model.Indexes(IsMember)) {
		c.Await(history.FailedAction, func() error {
			page := m.Page("/version")
			has := func(field string) bool { return strings.Contains(page, fmt.Sprintf(`"%s":"%v.0"`, field, want)) }
			// The storage version is unknown or absent before 3.6.
			if !has("etcdcluster") || strings.Contains(page, `"storage":"3`) && !has("storage") {
				return fmt.Errorf("%s does not reach cluster version %v: %s", m.Name, want, page)
			}
			return nil
		})
	}
}

// Recover replaces the members that need it after timed faults, and requires the others to recover by themselves.
func (c *Cluster) Recover() {
	for _, m := range c.Started() {
		if m.NeedsReplacement {
			c.Stop(m.Index, "kill")
			c.Remove(m.Index, c.PeerOf(m.Index))
			c.Join(m.Index, c.PeerOf(m.Index))
		}
	}
	for _, m := range c.MembersOf(c.Model.Readers()) {
		c.AwaitServing(m)
	}
}

// AwaitServing waits until a member serves a linearizable read. It fails early if the member keeps exiting.
func (c *Cluster) AwaitServing(m *Member) {
	lastStart := m.Starts() + startsToGiveUp
	c.Await(history.Unavailable, func() error {
		if m.Starts() >= lastStart && !m.Alive() {
			history.Fail(history.Crash, "%s cannot start; its log ends:\n%s", m.Name, m.LogEnd())
		}
		return m.Serves()
	})
}

// CheckHashes requires the same HashKV of all undamaged members. A damaged one may refuse the old value, but not alter it.
func (c *Cluster) CheckHashes(members []*Member, revision int64) {
	c.Await(history.WrongData, func() error {
		names := map[uint32][]string{}
		for _, m := range members {
			if m.Damaged {
				old, _ := Call[*pb.RangeResponse](m, &pb.RangeRequest{Key: []byte(oldKey), Revision: c.oldValueRevision})
				if len(old.GetKvs()) > 0 && string(old.Kvs[0].Value) != oldValue {
					history.Fail(history.WrongData, "%s serves a corrupt value at revision %d", m.Name, c.oldValueRevision)
				}
			} else if len(members) > 1 {
				response, err := Call[*pb.HashKVResponse](m, &pb.HashKVRequest{Revision: revision})
				if err != nil {
					return err
				}
				names[response.Hash] = append(names[response.Hash], m.Name)
			}
		}
		if len(names) > 1 {
			return fmt.Errorf("HashKV differs at revision %d: %v", revision, names)
		}
		return nil
	})
}

// CheckLogs finds what clients may not notice: a panic that no failpoint caused, and a line with one of the texts.
func (c *Cluster) CheckLogs(forbidden ...string) {
	for _, m := range c.Members {
		text := m.LogText()
		for _, after := range strings.Split(text, "panicked at ")[1:] {
			if after = fmt.Sprintf("%.300s", after); !strings.Contains(after, "failpoint") {
				history.Fail(history.Crash, "%s panicked at %s", m.Name, after)
			}
		}
		for _, alarm := range forbidden {
			if _, after, found := strings.Cut(text, alarm); found {
				history.Fail(history.WrongData, "%s logged %s%.300s", m.Name, alarm, after)
			}
		}
	}
}

// CheckDirectories stops the members, and requires that `rusd check` calls no undamaged directory damaged. A leader with
// peers is killed, which also covers a directory that was not closed.
func (c *Cluster) CheckDirectories() {
	// repairable is the exit status for a directory that the next start repairs.
	const repairable = 1
	c.checkProcesses()
	members := c.Started()
	if leader := c.Leader(); leader != nil && len(members) > 1 {
		c.Stop(leader.Index, "kill")
	}
	c.StopAll("term")
	// The program under test may itself be an etcd.
	if !bytes.Contains(step.Get(harness.RunTool(c.Programs.Rusd, "--version")), []byte("rusd")) {
		return
	}
	for _, m := range slices.DeleteFunc(members, func(m *Member) bool { return m.Damaged }) {
		_, err := harness.RunTool(c.Programs.Rusd, "check", m.Dir)
		if exit := new(exec.ExitError); err != nil && (!errors.As(err, &exit) || exit.ExitCode() != repairable) {
			history.Fail(history.WrongData, "%v", err)
		}
	}
}
