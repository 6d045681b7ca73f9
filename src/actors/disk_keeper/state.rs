//! What DiskKeeper knows of the disks of all members, and publishes. It needs no runtime.

use crate::actors::node_state::{PublishedDisk, Publisher};
use rusd_base::ids::MemberId;
use rusd_cluster::space::{DiskState, DiskStatus, QuorumReport};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a full member repeats its notice, and how long a notice or its response counts.
const NOTICE_INTERVAL: Duration = Duration::from_millis(500);
const NOTICE_LIFETIME: Duration = Duration::from_secs(3);
/// After a start, a full member counts on peers that are not connected yet for this long. They
/// connect one by one, and with the first alone the quorum would seem to need this member.
const PEER_CONNECT_TIME: Duration = Duration::from_secs(2);

/// DiskKeeper's state. Call [`ClusterDisks::publish`] after each method that changes it.
pub struct ClusterDisks {
    state: Arc<Publisher<PublishedDisk>>,
    own: DiskState,
    started_at: Instant,
    /// When peers were last notified.
    notified_at: Option<Instant>,
    /// When each full peer last said so. Only members can, and old entries are dropped.
    full_peers: BTreeMap<MemberId, Instant>,
    /// Each peer's last response, and its time. Empty while this member has space.
    reports: BTreeMap<MemberId, (QuorumReport, Instant)>,
}

impl ClusterDisks {
    pub fn new(state: Arc<Publisher<PublishedDisk>>, started_at: Instant) -> ClusterDisks {
        let own = if state.is_disk_full() { DiskState::Full } else { DiskState::HasSpace };
        let (full_peers, reports) = Default::default();
        ClusterDisks { state, own, started_at, notified_at: None, full_peers, reports }
    }

    /// Records the state of this member's disk. Returns whether peers are to be notified of it.
    pub fn measured(&mut self, own: DiskState, now: Instant) -> bool {
        self.own = own;
        let is_full = own != DiskState::HasSpace;
        let is_repeat_due = self.notified_at.is_none_or(|at| now - at >= NOTICE_INTERVAL);
        let is_due = is_full != self.state.is_disk_full() || is_full && is_repeat_due;
        self.notified_at = is_due.then_some(now).or(self.notified_at);
        is_due
    }

    /// Records a peer's notice.
    pub fn notified(&mut self, peer: MemberId, is_full: bool, now: Instant) {
        match is_full {
            true => self.full_peers.insert(peer, now),
            false => self.full_peers.remove(&peer),
        };
    }

    /// Records a peer's response to a notice.
    pub fn responded(&mut self, peer: MemberId, report: QuorumReport, now: Instant) {
        self.reports.insert(peer, (report, now));
    }

    /// `connected_since` is `None` for a peer that cannot be reached.
    pub fn publish(&mut self, now: Instant, connected_since: impl Fn(MemberId) -> Option<Instant>) {
        let state = &self.state;
        self.full_peers.retain(|_, at| now - *at < NOTICE_LIFETIME);
        let is_full = self.own != DiskState::HasSpace;
        let awaits_peers = is_full && now < self.started_at + PEER_CONNECT_TIME;
        self.reports.retain(|_, (_, at)| is_full && !awaits_peers && now - *at < NOTICE_LIFETIME);
        // Only this member's links may be cut.
        let are_reached = self.reports.values().any(|(it, _)| *it == QuorumReport::Complete);
        let disk = |id| {
            match (connected_since(id), self.full_peers.get(&id)) {
                _ if id == state.member_id => self.own,
                (None, _) if awaits_peers || are_reached => DiskState::HasSpace,
                (None, _) => DiskState::Unknown,
                // A notice from before the connection may be of the peer's previous process.
                (Some(since), Some(at)) if *at >= since => DiskState::Full,
                (Some(_), _) => DiskState::HasSpace,
            }
        };
        let lacks_quorum = |id| matches!(self.reports.get(&id), Some((QuorumReport::Lacking, _)));
        let status =
            DiskStatus::with_reports(&state.store.members(), state.member_id, disk, lacks_quorum);
        let (before, quorum) = (Arc::clone(&state.disk.status()), status.quorum());
        if status != *before {
            log_change(&before, &status);
            state.publish_status(status);
        }
        state.report_space(self.own, quorum);
    }
}

fn log_change(before: &DiskStatus, after: &DiskStatus) {
    match (before.needed.first(), after.needed.first()) {
        (None, Some(id)) => tracing::error!(
            "full-member-id" = %id,
            "the quorum needs a member whose disk is full: puts are refused until it has space"
        ),
        (Some(_), None) => tracing::info!("the quorum no longer needs a member whose disk is full"),
        _ => {}
    }
}
