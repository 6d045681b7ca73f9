package faults

// This file has the actions that change versions. They follow etcd's rules: one minor version at a time, and only
// while all members are healthy.

import (
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

// upgradeMember restarts a member as the next version. The cluster version follows the last member.
var upgradeMember = &Kind{
	name: "upgrade", group: "version", weight: 8, hasMember: true,
	options: []option{stopOption},
	allowed: func(m *cluster.Model, op Step) bool {
		member := &m.Members[op.member]
		return cluster.IsMember(member) && m.AllHealthy() && member.Version == m.ClusterVersion() && member.Version < cluster.NewestVersion
	},
	apply:   func(m *cluster.Model, op Step) { m.Members[op.member].Version++ },
	execute: executeRestart,
}

// revertMember takes an upgraded member back while the cluster version is still the old one.
var revertMember = &Kind{
	name: "revert", group: "version", weight: 1, hasMember: true,
	options: []option{stopOption},
	allowed: func(m *cluster.Model, op Step) bool {
		return m.AllHealthy() && m.Members[op.member].Version > m.ClusterVersion()
	},
	apply:   func(m *cluster.Model, op Step) { m.Members[op.member].Version-- },
	execute: executeRestart,
}

// downgradeCluster enables a downgrade and restarts one member after the other as the previous version.
var downgradeCluster = &Kind{
	name: "downgrade", group: "version", weight: 2,
	options: []option{stopOption},
	allowed: func(m *cluster.Model, _ Step) bool {
		target := m.ClusterVersion() - 1
		return m.AllHealthy() && m.AllSameVersion() && target >= cluster.OldestVersion &&
			(target >= cluster.MaxLearnersVersion || m.MostLearners <= 1)
	},
	apply: func(m *cluster.Model, _ Step) {
		for _, i := range m.Indexes(cluster.IsMember) {
			m.Members[i].Version--
		}
	},
	execute: func(c *Env, _ *cluster.Model, op Step) {
		target := c.Model.ClusterVersion()
		c.Await(history.FailedAction, func() error {
			if err := c.requestDowngrade(pb.DowngradeRequest_ENABLE, target); !isDowngradeInProgress(err) {
				return err
			}
			return nil // an earlier attempt has succeeded
		})
		c.AwaitVersion(target)
		c.rollingRestart(func(member int) string {
			// etcd reports the lower storage version before it commits it. If a kill loses it, the older etcd cannot start.
			if c.Model.Members[member].Server == cluster.Etcd {
				return "term"
			}
			return op.option("stop")
		})
		// The leader ends the downgrade once it has seen all members at the target version.
		c.Await(history.FailedAction, func() error {
			err := c.requestDowngrade(pb.DowngradeRequest_VALIDATE, target-1)
			if isDowngradeInProgress(err) || cluster.IsTransient(err) {
				return fmt.Errorf("the downgrade does not end: %w", err)
			}
			return nil
		})
	},
}

func (c *Env) requestDowngrade(action pb.DowngradeRequest_DowngradeAction, target cluster.Version) error {
	_, err := cluster.Call[*pb.DowngradeResponse](c.AnyReader(), &pb.DowngradeRequest{Action: action, Version: target.String() + ".0"})
	return err
}

func isDowngradeInProgress(err error) bool {
	return cluster.HasCause(err, rpctypes.ErrDowngradeInProcess)
}

// decideVersionAfterRestore lets a 3.5 member lead, if the cluster was restored in the middle of an upgrade. etcd 3.5 reads
// the cluster version from the v2 store, which a restore empties. A 3.6 leader has it in its database, and never proposes it.
func (c *Env) decideVersionAfterRestore() {
	if c.Model.AllSameVersion() {
		return
	}
	for _, i := range c.Model.Indexes(func(m *cluster.MemberModel) bool { return cluster.IsVoter(m) && m.Version == cluster.OldestVersion }) {
		member := c.Members[i]
		c.Await(history.FailedAction, func() error {
			if strings.Contains(member.Page("/version"), `"etcdcluster":"3`) {
				return nil
			}
			c.MoveLeader(member)
			return fmt.Errorf("%s has no cluster version", member.Name)
		})
	}
}
