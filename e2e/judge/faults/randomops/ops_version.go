package randomops

// This file has the operations that change versions. They follow etcd's rules: one minor version at a time, and only
// while all members are healthy.

import (
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/harness"
)

// upgradeMember restarts a member as the next version. The cluster version follows the last member.
var upgradeMember = &operationKind{
	name: "upgrade", family: "version", weight: 8, hasMember: true,
	options: []option{stopOption},
	allowed: func(m *model, op operation) bool {
		member := &m.members[op.member]
		return isMember(member) && m.allHealthy() && member.version == m.clusterVersion() && member.version < newestVersion
	},
	apply:   func(m *model, op operation) { m.members[op.member].version++ },
	execute: executeRestart,
}

// revertMember takes an upgraded member back while the cluster version is still the old one.
var revertMember = &operationKind{
	name: "revert", family: "version", weight: 1, hasMember: true,
	options: []option{stopOption},
	allowed: func(m *model, op operation) bool {
		return m.allHealthy() && m.members[op.member].version > m.clusterVersion()
	},
	apply:   func(m *model, op operation) { m.members[op.member].version-- },
	execute: executeRestart,
}

// downgradeCluster enables a downgrade and restarts one member after the other as the previous version.
var downgradeCluster = &operationKind{
	name: "downgrade", family: "version", weight: 2,
	options: []option{stopOption},
	allowed: func(m *model, _ operation) bool {
		target := m.clusterVersion() - 1
		return m.allHealthy() && m.allSameVersion() && target >= oldestVersion &&
			(target >= maxLearnersVersion || m.mostLearners <= 1)
	},
	apply: func(m *model, _ operation) {
		for _, i := range m.indexes(isMember) {
			m.members[i].version--
		}
	},
	execute: func(c *cluster, _ *model, op operation) {
		target := c.model.clusterVersion()
		c.await(checkOperation, func() error {
			if err := c.requestDowngrade(pb.DowngradeRequest_ENABLE, target); !isDowngradeInProgress(err) {
				return err
			}
			return nil // an earlier attempt has succeeded
		})
		c.awaitVersion(target)
		c.rollingRestart(op.option("stop"))
		// The leader ends the downgrade once it has seen all members at the target version.
		c.await(checkOperation, func() error {
			err := c.requestDowngrade(pb.DowngradeRequest_VALIDATE, target-1)
			if isDowngradeInProgress(err) || isTransient(err) {
				return fmt.Errorf("the downgrade does not end: %w", err)
			}
			return nil
		})
	},
}

func (c *cluster) requestDowngrade(action pb.DowngradeRequest_DowngradeAction, target version) error {
	_, err := call[*pb.DowngradeResponse](c.anyReader(), &pb.DowngradeRequest{Action: action, Version: target.String() + ".0"})
	return err
}

func isDowngradeInProgress(err error) bool {
	return hasCause(err, rpctypes.ErrDowngradeInProcess)
}

// decideVersionAfterRestore lets a 3.5 member lead, if the cluster was restored in the middle of an upgrade. etcd 3.5 reads
// the cluster version from the v2 store, which a restore empties. A 3.6 leader has it in its database, and never proposes it.
func (c *cluster) decideVersionAfterRestore() {
	if c.model.allSameVersion() {
		return
	}
	for _, i := range c.model.indexes(func(m *memberModel) bool { return isVoter(m) && m.version == oldestVersion }) {
		node := c.members[i].node
		c.await(checkOperation, func() error {
			if strings.Contains(node.Page("/version"), `"etcdcluster":"3`) {
				return nil
			}
			status, err := call[*pb.StatusResponse](node, &pb.StatusRequest{})
			if err != nil {
				return err
			}
			if leader, err := harness.FindLeader(c.nodesOf(c.model.readers())); err == nil {
				call[*pb.MoveLeaderResponse](leader, &pb.MoveLeaderRequest{TargetID: status.Header.MemberId})
			}
			return fmt.Errorf("%s has no cluster version", node.Name)
		})
	}
}

// awaitVersion waits until every member reports this cluster version, and this storage version if it reports one.
func (c *cluster) awaitVersion(want version) {
	for _, node := range c.nodesOf(c.model.indexes(isMember)) {
		c.await(checkOperation, func() error {
			page := node.Page("/version")
			has := func(field string) bool { return strings.Contains(page, fmt.Sprintf(`"%s":"%v.0"`, field, want)) }
			// The storage version is unknown or absent before 3.6.
			if !has("etcdcluster") || strings.Contains(page, `"storage":"3`) && !has("storage") {
				return fmt.Errorf("%s does not reach cluster version %v: %s", node.Name, want, page)
			}
			return nil
		})
	}
}
