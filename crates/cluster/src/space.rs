//! What full disks mean for a member and its cluster.
//!
//! While the voters with free space are a quorum, a full member goes into standby and the cluster
//! keeps writing. Otherwise the full voters stay in Raft on the space that their WALs have
//! reserved, and every member rejects puts as under etcd's NOSPACE alarm.
//!
//! Nothing of this is in the log or the store, so it ends with its cause, and is never mistaken for
//! the quota's alarm or an operator's.

use super::lifecycle::{Event, Lifecycle, RaftRole};
use super::members::Members;
use rusd_base::ids::MemberId;
use rusd_pb::etcdserverpb as rpc;

/// The state of one member's disk, as this member knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    HasSpace,
    /// Only its reserve is left.
    Full,
    /// The WAL's reserve is used up too. Known of the local member only.
    Exhausted,
    /// The member cannot be reached.
    Unknown,
}

/// Whether the cluster has a quorum, as the local member sees it. Voters count if they are
/// connected to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quorum {
    /// The other voters are one.
    WithoutMember,
    /// There is one only with the local member.
    NeedsMember,
    /// The cluster has no other member.
    OnlyMember,
    /// There is none, even with the local member.
    #[default]
    Lost,
}

/// What a peer tells a full member about the voters with free space that it reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumReport {
    /// See [`DiskStatus::lacks_quorum`].
    Lacking,
    /// They are a quorum without the full member, which need not reach them all itself.
    Complete,
    /// The peer is an etcd or an older rusd, or still counts the full member among them.
    Unknown,
}

/// The conclusions that one member draws from the disks of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// Whether its disk alone makes the local member [`RaftRole::Absent`].
    pub is_standby: bool,
    /// Reachable voters with free space.
    pub successors: Vec<MemberId>,
    /// Full voters that the quorum needs. Puts are rejected unless this is empty.
    pub needed: Vec<MemberId>,
    /// Full members that the quorum does without.
    down: Vec<MemberId>,
    quorum: Quorum,
    /// How many reachable voters with free space there are beyond a quorum, whatever they report.
    /// `None` if they are none.
    spare_voters: Option<usize>,
}

impl DiskStatus {
    /// Decides for the member `own`, if no peer reports that it lacks a quorum.
    pub fn of(
        members: &Members,
        own: MemberId,
        disk: impl Fn(MemberId) -> DiskState,
    ) -> DiskStatus {
        DiskStatus::with_reports(members, own, disk, |_| false)
    }

    /// Decides for the member `own`. `peer_lacks_quorum` is what a peer's
    /// [`DiskStatus::lacks_quorum`] has returned. Connections alone do not show that: two peers may
    /// both reach this member, and not each other.
    pub fn with_reports(
        members: &Members,
        own: MemberId,
        disk: impl Fn(MemberId) -> DiskState,
        peer_lacks_quorum: impl Fn(MemberId) -> bool,
    ) -> DiskStatus {
        let is_full = |id: &MemberId| matches!(disk(*id), DiskState::Full | DiskState::Exhausted);
        let peers = members.iter().map(|member| MemberId(member.id)).filter(|id| *id != own);
        // A member that joins is not in its own table yet.
        let full: Vec<MemberId> = peers.chain([own]).filter(is_full).collect();
        let voters: Vec<MemberId> = members.conf_state().voters.into_iter().map(MemberId).collect();
        let quorum = voters.len() / 2 + 1;
        let has_space = |id: &MemberId| disk(*id) == DiskState::HasSpace;
        let successors: Vec<MemberId> = voters.iter().copied().filter(has_space).collect();
        let reachable = successors.len() + full.iter().filter(|id| voters.contains(id)).count();
        let spare_voters = successors.len().checked_sub(quorum);
        let counted = || successors.iter().filter(|id| !peer_lacks_quorum(**id));
        let are_needed = counted().count() < quorum && reachable >= quorum;
        let (needed, down): (Vec<_>, Vec<_>) =
            full.into_iter().partition(|id| are_needed && voters.contains(id));
        let is_voter = voters.contains(&own);
        let others = counted().filter(|id| **id != own).count();
        let quorum = match (is_voter, reachable >= quorum) {
            (true, _) if members.iter().count() == 1 => Quorum::OnlyMember,
            (_, false) => Quorum::Lost,
            (true, true) if others < quorum => Quorum::NeedsMember,
            (_, true) => Quorum::WithoutMember,
        };
        let role = Lifecycle::default().after(Event::Disk(disk(own), quorum)).rules().raft;
        let is_standby = role == RaftRole::Absent;
        DiskStatus { is_standby, successors, needed, down, quorum, spare_voters }
    }

    /// Whether the local member is in no quorum of voters with free space: it reaches too few of
    /// them, or does not vote itself. Full peers must then not count on it.
    pub fn lacks_quorum(&self, lifecycle: Lifecycle) -> bool {
        self.spare_voters.is_none() || lifecycle.rules().raft < RaftRole::Voter
    }

    /// The response to a notice of the full member `to`.
    pub fn report(&self, lifecycle: Lifecycle, to: MemberId) -> QuorumReport {
        match self.spare_voters {
            _ if self.lacks_quorum(lifecycle) => QuorumReport::Lacking,
            Some(0) if self.successors.contains(&to) => QuorumReport::Unknown,
            _ => QuorumReport::Complete,
        }
    }

    /// Whether the cluster has a quorum, and needs the local member for it.
    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// Whether a member counts as down because of its disk.
    pub fn is_down(&self, id: MemberId) -> bool {
        self.down.contains(&id)
    }

    /// Adds a NOSPACE alarm for each full voter that the quorum needs, unless it has one.
    pub fn add_alarms(&self, alarms: &mut Vec<rpc::AlarmMember>) {
        for id in &self.needed {
            let alarm = rpc::AlarmMember { member_id: id.0, alarm: rpc::AlarmType::Nospace as i32 };
            if !alarms.contains(&alarm) {
                alarms.push(alarm);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::LogHealth;
    use crate::members::{Member, add_change};

    /// Decides for member 1. A letter for each member: space, space but lacks a quorum, full,
    /// exhausted or unknown, in upper case for a learner.
    fn status(disks: &str) -> DiskStatus {
        let mut members = Members::default();
        for (id, disk) in (1..).zip(disks.chars()) {
            let peer_urls = vec![format!("http://m{id}:1")];
            let is_learner = disk.is_uppercase();
            let member = Member { id, peer_urls, is_learner, ..Member::default() };
            members.apply(&add_change(&member)).unwrap();
        }
        let letter = |id: MemberId| disks.to_lowercase().as_bytes()[id.0 as usize - 1];
        let disk = |id| match letter(id) {
            b's' | b'l' => DiskState::HasSpace,
            b'f' => DiskState::Full,
            b'e' => DiskState::Exhausted,
            _ => DiskState::Unknown,
        };
        DiskStatus::with_reports(&members, MemberId(1), disk, |id| letter(id) == b'l')
    }

    /// Whether member 1 is in standby, and whether it rejects puts.
    fn decide(disks: &str) -> (bool, bool) {
        let status = status(disks);
        (status.is_standby, !status.needed.is_empty())
    }

    #[test]
    fn quorum_counts_the_connected_voters() {
        for (quorum, cases) in [
            (Quorum::WithoutMember, &["sss", "fss", "ssssu", "Ss", "Ff"][..]),
            (Quorum::NeedsMember, &["ssu", "ssf", "fsu", "ss", "sS"]),
            (Quorum::OnlyMember, &["s", "e"]),
            (Quorum::Lost, &["suu", "fuu", "Su", "ssuuu"]),
        ] {
            cases.iter().for_each(|disks| assert_eq!(status(disks).quorum(), quorum, "{disks}"));
        }
    }

    #[test]
    fn a_full_disk_stops_puts_only_where_the_quorum_needs_it() {
        for disks in ["s", "sss", "sfs", "sssff", "sF", "suu", "sfuuu"] {
            assert_eq!(decide(disks), (false, false), "{disks}");
        }
        for disks in ["fss", "ess", "fsssf", "Fs", "Ff", "fuu"] {
            assert!(decide(disks).0, "{disks} is in standby");
            assert_eq!(decide(disks).1, disks == "Ff", "{disks}");
        }
        for disks in ["f", "fs", "sf", "fsu", "sfu", "sff", "fff", "fS"] {
            assert_eq!(decide(disks), (false, true), "{disks}");
        }
        assert_eq!(decide("e"), (true, true));
    }

    #[test]
    fn a_full_member_does_not_count_on_peers_that_lack_a_quorum() {
        for disks in ["fsl", "fll", "fsslu", "fsslf"] {
            assert_eq!(decide(disks), (false, true), "{disks}");
        }
        for disks in ["fsssl", "fssL", "fluuu"] {
            assert_eq!(decide(disks), (true, false), "{disks}");
        }
        assert_eq!(status("elf").successors, [MemberId(2)], "it can still lead");
    }

    #[test]
    fn a_member_lacks_a_quorum_if_it_reaches_too_few_with_space_or_does_not_vote() {
        let voter = Lifecycle::default();
        let behind = voter.after(Event::Log(LogHealth { is_stalled: false, is_behind: true }));
        assert!(!status("sfs").lacks_quorum(voter));
        assert!(status("sfu").lacks_quorum(voter));
        assert!(status("sfs").lacks_quorum(behind));
    }

    #[test]
    fn a_quorum_is_reported_only_without_the_member_that_asks() {
        use QuorumReport::{Complete, Lacking, Unknown};
        let report = |disks| status(disks).report(Lifecycle::default(), MemberId(2));
        let reports = ["sfs", "sss", "ssu", "sfu", "sfssu", "ssusu"].map(report);
        assert_eq!(reports, [Complete, Complete, Unknown, Lacking, Complete, Unknown]);
    }
}
