package randomops

import (
	"slices"
	"strconv"
	"strings"
)

// maxMembers bounds the voters and learners of a cluster.
const maxMembers = 5

type role int

const (
	absent role = iota
	learner
	voter
)

// The two programs that a member can run.
const (
	rusd = "rusd"
	etcd = "etcd"
)

// version is the minor version of etcd 3 that a member is, or that rusd emulates.
type version int

const (
	oldestVersion version = 5
	newestVersion version = 7
	// maxLearnersVersion is the first version with --max-learners. Earlier ones allow one learner.
	maxLearnersVersion version = 6
)

func (v version) String() string { return "3." + strconv.Itoa(int(v)) }

func parseVersion(text string) version {
	minor, _ := strconv.Atoi(strings.TrimPrefix(text, "3."))
	return version(minor)
}

// memberFlags are the flags that change between the starts of a member.
type memberFlags struct {
	snapshotCount  int
	catchUpEntries int
	maxLearners    int
	quotaGiB       int
}

// memberModel is the state of one member, as the operator intends it.
type memberModel struct {
	memberFlags
	role    role
	server  string
	version version
	running bool
	// diskFull is set from a fill until the next free. Such a member counts as down.
	diskFull bool
	// startedOnFullDisk is set while the member's last start may have failed for lack of space.
	startedOnFullDisk bool
}

func (m *memberModel) healthy() bool { return m.running && !m.diskFull }

// model predicts the state of the cluster from the operations alone. It decides which operations are allowed, and what
// the checks may expect. The zero value is the state before the cluster is created.
type model struct {
	members [maxMembers]memberModel
	// mostLearners is the largest number of learners that the cluster has had at once, in the current Raft log.
	mostLearners int
	// versionChanged is set if the cluster version has changed within the current Raft log.
	versionChanged bool
	bulkWrites     int
}

func (m *model) allows(op operation) bool {
	created := m.count(isMember) > 0
	return created != (op.kind == createCluster) && op.kind.allowed(m, op)
}

func (m *model) apply(op operation) {
	previousVersion := m.clusterVersion()
	if op.kind.apply != nil {
		op.kind.apply(m, op)
	}
	m.versionChanged = m.versionChanged || op.kind != createCluster && m.clusterVersion() != previousVersion
	m.mostLearners = max(m.mostLearners, m.count(isLearner))
}

func isMember(m *memberModel) bool       { return m.role != absent }
func isVoter(m *memberModel) bool        { return m.role == voter }
func isLearner(m *memberModel) bool      { return m.role == learner }
func isHealthyVoter(m *memberModel) bool { return m.role == voter && m.healthy() }
func runsEtcd(m *memberModel) bool       { return m.server == etcd }
func hasFullDisk(m *memberModel) bool    { return m.diskFull }

// indexes returns the members that satisfy the condition.
func (m *model) indexes(condition func(*memberModel) bool) (indexes []int) {
	for i := range m.members {
		if member := &m.members[i]; isMember(member) && condition(member) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (m *model) count(condition func(*memberModel) bool) int { return len(m.indexes(condition)) }

func (m *model) hasHealthyQuorum() bool { return m.count(isHealthyVoter) > m.count(isVoter)/2 }

// servesWrites reports whether a member must accept puts.
func (m *model) servesWrites(index int) bool {
	return m.hasHealthyQuorum() && isHealthyVoter(&m.members[index])
}

func (m *model) allHealthy() bool { return m.count((*memberModel).healthy) == m.count(isMember) }

// readers returns the members that must serve linearizable reads. A single rusd does so on a full disk, too.
func (m *model) readers() []int {
	if m.hasHealthyQuorum() {
		return m.indexes(isHealthyVoter)
	}
	if m.count(isVoter) > 1 {
		return nil
	}
	return m.indexes(func(member *memberModel) bool {
		return member.role == voter && member.running && member.server == rusd && !member.startedOnFullDisk
	})
}

// clusterVersion is the oldest version of any member. The real cluster reaches it once all members are healthy.
func (m *model) clusterVersion() version {
	oldest := newestVersion
	for _, i := range m.indexes(isMember) {
		oldest = min(oldest, m.members[i].version)
	}
	return oldest
}

func (m *model) allSameVersion() bool {
	return m.count(func(member *memberModel) bool { return member.version != m.clusterVersion() }) == 0
}

// learnerLimit is the number of learners that every member accepts. Members whose limits differ would disagree about a
// learner beyond it, in etcd too.
func (m *model) learnerLimit() int {
	if m.clusterVersion() < maxLearnersVersion {
		return 1
	}
	var limits []int
	for _, i := range m.indexes(isMember) {
		limits = append(limits, m.members[i].maxLearners)
	}
	return slices.Min(limits)
}

// markStarted records a start of the member's process.
func (m *memberModel) markStarted() { m.running, m.startedOnFullDisk = true, m.diskFull }

// recovery returns the operations that free every disk and start every member.
func (m *model) recovery() (operations sequence) {
	for _, i := range m.indexes(hasFullDisk) {
		operations = append(operations, operation{kind: freeDisk, member: i})
	}
	for _, i := range m.indexes(func(member *memberModel) bool { return !member.running }) {
		operations = append(operations, operation{kind: startMember, member: i})
	}
	return operations
}
