//! What RaftActor publishes.

use super::Publisher;
use super::unapplied_leases::UnappliedLeases;
use arc_swap::ArcSwap;
use rusd_cluster::lifecycle::{Event, LogHealth};
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::NodeStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Raft's term, leader and commit index, at most one flush old.
#[derive(Default)]
pub struct PublishedRaft {
    /// Without the commit index, which would cost an allocation for each entry.
    status: ArcSwap<NodeStatus>,
    committed: AtomicU64,
    committed_with_peers: AtomicU64,
    ticked_at: ArcSwap<Option<Instant>>,
    suspended_at_tick: ArcSwap<Duration>,
    resumed_at: ArcSwap<Option<Instant>>,
    leader_changed_at: ArcSwap<Option<Instant>>,
    leader_changes: AtomicU64,
    snapshot_index: AtomicU64,
    undisputed_term: AtomicU64,
    /// Complete up to the commit index while this member leads others.
    pub(crate) unapplied_leases: UnappliedLeases,
}

impl PublishedRaft {
    pub fn status(&self) -> NodeStatus {
        let status = **self.status.load();
        NodeStatus { committed: self.committed.load(Ordering::Acquire), ..status }
    }

    /// The commit index when the last peer left, which may have applied that far. IMPORTANT: to be
    /// read after the status that says that the member is alone.
    pub(super) fn committed_with_peers(&self) -> u64 {
        self.committed_with_peers.load(Ordering::Acquire)
    }

    /// The time of the last tick.
    pub fn ticked_at(&self) -> Option<Instant> {
        **self.ticked_at.load()
    }

    /// What `Clock::suspended` was at the last tick.
    pub(crate) fn suspended_at_tick(&self) -> Duration {
        **self.suspended_at_tick.load()
    }

    /// When RaftActor last resumed after it had missed several ticks.
    pub(crate) fn resumed_at(&self) -> Option<Instant> {
        **self.resumed_at.load()
    }

    /// The newest term in which this member led, and all other voters knew it; 0: none.
    pub(crate) fn undisputed_term(&self) -> u64 {
        self.undisputed_term.load(Ordering::Acquire)
    }

    /// When the leader was last replaced or lost.
    pub fn leader_changed_at(&self) -> Option<Instant> {
        **self.leader_changed_at.load()
    }

    /// New leaders since the start. Losing one does not count (etcd v3.5.17 `etcdserver/raft.go`).
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// The index of the newest own snapshot that the WAL has recorded since the start; 0: none.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot_index.load(Ordering::Acquire)
    }
}

impl Publisher<PublishedRaft> {
    pub fn publish_status(&self, status: NodeStatus) {
        // First, so that a reader of the rest sees no older index.
        let committed = status.committed;
        self.raft.committed.store(committed, Ordering::Release);
        let (status, before) = (NodeStatus { committed: 0, ..status }, **self.raft.status.load());
        if status == before {
            return;
        }
        if status.is_alone && !before.is_alone {
            self.raft.committed_with_peers.store(committed, Ordering::Release);
        }
        self.raft.status.store(Arc::new(status));
        let follows_leader = status.leader.0 != 0 && !status.is_leader;
        self.lifecycle.update(|lifecycle| lifecycle.with_leader(follows_leader));
        if status.leader.0 != 0 && status.leader != before.leader {
            self.raft.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn publish_tick(&self, now: Instant) {
        self.raft.ticked_at.store(Arc::new(Some(now)));
        self.raft.unapplied_leases.prune(self.store.applied_index());
    }

    /// IMPORTANT: after [`Publisher::publish_resumption`], if the machine was suspended.
    pub(crate) fn publish_suspended(&self, total: Duration) {
        self.raft.suspended_at_tick.store(Arc::new(total));
    }

    /// Reports missed ticks. IMPORTANT: before the tick that ends the pause is published.
    pub(crate) fn publish_resumption(&self, now: Instant) {
        self.raft.resumed_at.store(Arc::new(Some(now)));
    }

    /// Publishes what newly committed entries do to leases. IMPORTANT: before their commit index.
    pub(crate) fn publish_committed(&self, entries: &[Entry]) {
        self.raft.unapplied_leases.record(entries, self.store.applied_index());
    }

    pub(crate) fn publish_undisputed_term(&self, term: u64) {
        self.raft.undisputed_term.store(term, Ordering::Release);
    }

    pub fn publish_leader_change(&self, now: Instant) {
        self.raft.leader_changed_at.store(Arc::new(Some(now)));
    }

    /// Returns whether this is the first snapshot after an entry that lowered the cluster version.
    pub fn publish_snapshot(&self, index: u64) -> bool {
        let before = self.raft.snapshot_index.fetch_max(index, Ordering::AcqRel);
        (before + 1..=index).contains(&self.store.version_fell_at())
    }

    pub fn report_log_health(&self, health: LogHealth) {
        self.report(Event::Log(health));
    }
}
