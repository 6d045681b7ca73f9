package cluster

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// MaxMembers bounds the voters and learners of a cluster.
const MaxMembers = 5

// Role is what the membership says of a member.
type Role int

const (
	Absent Role = iota
	Learner
	Voter
)

// The two programs that a member can run.
const (
	Rusd = "rusd"
	Etcd = "etcd"
)

// Version is the minor version of etcd 3 that a member is, or that rusd emulates.
type Version int

const (
	OldestVersion Version = 5
	NewestVersion Version = 7
	// MaxLearnersVersion is the first version with --max-learners. Earlier ones allow one learner.
	MaxLearnersVersion Version = 6
)

func (v Version) String() string { return "3." + strconv.Itoa(int(v)) }

func ParseVersion(text string) Version {
	minor, _ := strconv.Atoi(strings.TrimPrefix(text, "3."))
	return Version(minor)
}

// MemberFlags are the flags that change between the starts of a member.
type MemberFlags struct {
	SnapshotCount  int
	CatchUpEntries int
	MaxLearners    int
	QuotaGiB       int
}

// MemberModel is the state of one member, as the operator intends it.
type MemberModel struct {
	MemberFlags
	Role    Role
	Server  string
	Version Version
	Running bool
	// DiskFull is set from a fill until the next free. Such a member counts as down.
	DiskFull bool
	// StartedOnFullDisk is set while the member's last start may have failed for lack of space.
	StartedOnFullDisk bool
}

func (m *MemberModel) Healthy() bool { return m.Running && !m.DiskFull }

// Settings are the same for all members.
type Settings struct {
	ElectionTimeout time.Duration
	// Auth is whether authentication is on.
	Auth               bool
	PeerTLS, ClientTLS bool
	// SelfJoin starts every rusd with --self-join.
	SelfJoin bool
	// PrefixQuota starts every rusd with --prefix-quota-auto.
	PrefixQuota bool
	// CloseWhenGone starts every rusd with --close-when-gone.
	CloseWhenGone bool
	// StrictReconfig keeps the server's check of membership changes, which delays each by five seconds after a restart.
	StrictReconfig bool
	// DiskBytes is the size of each member's tmpfs.
	DiskBytes int64
}

// CallTimeout is the deadline of a call. One that waits for an election usually meets it.
func (s Settings) CallTimeout() time.Duration { return 2*time.Second + s.ElectionTimeout }

// Model predicts the state of the cluster from the operations alone. It decides which operations are allowed, and what
// the checks may expect. The zero value is the state before the cluster is created.
type Model struct {
	Settings
	Members [MaxMembers]MemberModel
	// MostLearners is the largest number of learners that the cluster has had at once, in the current Raft log.
	MostLearners int
	// VersionChanged is set if the cluster version has changed within the current Raft log.
	VersionChanged bool
	BulkWrites     int
}

func IsMember(m *MemberModel) bool       { return m.Role != Absent }
func IsVoter(m *MemberModel) bool        { return m.Role == Voter }
func IsLearner(m *MemberModel) bool      { return m.Role == Learner }
func IsHealthyVoter(m *MemberModel) bool { return m.Role == Voter && m.Healthy() }
func RunsEtcd(m *MemberModel) bool       { return m.Server == Etcd }
func HasFullDisk(m *MemberModel) bool    { return m.DiskFull }

// Indexes returns the members that satisfy the condition.
func (m *Model) Indexes(condition func(*MemberModel) bool) (indexes []int) {
	for i := range m.Members {
		if member := &m.Members[i]; IsMember(member) && condition(member) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (m *Model) Count(condition func(*MemberModel) bool) int { return len(m.Indexes(condition)) }

func (m *Model) HasHealthyQuorum() bool { return m.Count(IsHealthyVoter) > m.Count(IsVoter)/2 }

// ServesWrites reports whether a member must accept puts.
func (m *Model) ServesWrites(index int) bool {
	return m.HasHealthyQuorum() && IsHealthyVoter(&m.Members[index])
}

func (m *Model) AllHealthy() bool { return m.Count((*MemberModel).Healthy) == m.Count(IsMember) }

// Readers returns the members that must serve linearizable reads. A single rusd does so on a full disk, too.
func (m *Model) Readers() []int {
	if m.HasHealthyQuorum() {
		return m.Indexes(IsHealthyVoter)
	}
	if m.Count(IsVoter) > 1 {
		return nil
	}
	return m.Indexes(func(member *MemberModel) bool {
		return member.Role == Voter && member.Running && member.Server == Rusd && !member.StartedOnFullDisk
	})
}

// ClusterVersion is the oldest version of any member. The real cluster reaches it once all members are healthy.
func (m *Model) ClusterVersion() Version {
	oldest := NewestVersion
	for _, i := range m.Indexes(IsMember) {
		oldest = min(oldest, m.Members[i].Version)
	}
	return oldest
}

func (m *Model) AllSameVersion() bool {
	return m.Count(func(member *MemberModel) bool { return member.Version != m.ClusterVersion() }) == 0
}

// LearnerLimit is the number of learners that every member accepts. Members whose limits differ would disagree about a
// learner beyond it, in etcd too.
func (m *Model) LearnerLimit() int {
	if m.ClusterVersion() < MaxLearnersVersion {
		return 1
	}
	var limits []int
	for _, i := range m.Indexes(IsMember) {
		limits = append(limits, m.Members[i].MaxLearners)
	}
	return slices.Min(limits)
}

// MarkStarted records a start of the member's process.
func (m *MemberModel) MarkStarted() { m.Running, m.StartedOnFullDisk = true, m.DiskFull }
