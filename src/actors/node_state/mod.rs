//! What the actors publish, for any thread to read without sending a message.
//!
//! Each part of [`NodeState`] has one writer. Its setters are methods of that writer's
//! [`Publisher`], of which [`Publishers::new`] makes exactly one.

mod disk;
mod lifecycle;
mod raft;
mod store;
mod unapplied_leases;

pub use disk::{PublishedCheckpoint, PublishedDisk, PublishedWal};
pub use lifecycle::PublishedLifecycle;
pub(crate) use lifecycle::ShutdownGuard;
pub use raft::PublishedRaft;
pub use store::PublishedStore;

use rusd_base::error::{Error, Result};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::lifecycle::{Availability, CallKind, Event, State};
use rusd_cluster::self_join::JoinPhase;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use tokio::sync::watch;

/// The published state of one member.
pub struct NodeState {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub raft: PublishedRaft,
    pub wal: PublishedWal,
    pub store: PublishedStore,
    pub checkpoint: PublishedCheckpoint,
    pub disk: PublishedDisk,
    /// Follows from facts of several writers, each of which reports its own.
    pub lifecycle: PublishedLifecycle,
    /// Wakes [`NodeState::wait_applied`] when the applied index or the lifecycle changes.
    progress: watch::Sender<()>,
}

/// The right to write the part `P` of a [`NodeState`]. It reads all parts, and cannot be cloned.
pub struct Publisher<P> {
    state: Arc<NodeState>,
    part: PhantomData<fn(P)>,
}

/// The writers of a new [`NodeState`], for `node` to hand out.
pub struct Publishers {
    pub raft: Publisher<PublishedRaft>,
    pub wal: Publisher<PublishedWal>,
    pub store: Publisher<PublishedStore>,
    pub checkpoint: Publisher<PublishedCheckpoint>,
    pub disk: Publisher<PublishedDisk>,
    /// Reports the start and the stop.
    pub lifecycle: Publisher<PublishedLifecycle>,
}

impl Publishers {
    /// For a member that is starting and has published nothing yet.
    pub fn new(member_id: MemberId, cluster_id: ClusterId) -> Publishers {
        let state = Arc::new(NodeState {
            member_id,
            cluster_id,
            raft: PublishedRaft::default(),
            wal: PublishedWal::default(),
            store: PublishedStore::new(),
            checkpoint: PublishedCheckpoint::default(),
            disk: PublishedDisk::default(),
            lifecycle: PublishedLifecycle::new(),
            progress: watch::Sender::default(),
        });
        Publishers {
            raft: Publisher::of(&state),
            wal: Publisher::of(&state),
            store: Publisher::of(&state),
            checkpoint: Publisher::of(&state),
            disk: Publisher::of(&state),
            lifecycle: Publisher::of(&state),
        }
    }
}

impl<P> Publisher<P> {
    fn of(state: &Arc<NodeState>) -> Publisher<P> {
        Publisher { state: state.clone(), part: PhantomData }
    }

    #[deprecated = "only for the wrappers in `deprecated`, whose `Published` let anyone write"]
    pub(crate) fn additional(state: &Arc<NodeState>) -> Publisher<P> {
        Publisher::of(state)
    }

    /// The state, for a reader.
    pub fn reader(&self) -> Arc<NodeState> {
        self.state.clone()
    }
}

impl<P> Deref for Publisher<P> {
    type Target = NodeState;

    fn deref(&self) -> &NodeState {
        &self.state
    }
}

impl Publisher<PublishedLifecycle> {
    /// The cluster knows the member's name and client URLs.
    pub fn report_started(&self) {
        self.report(Event::Published);
    }

    /// `--self-join` has reached this phase, or is over.
    pub fn report_join(&self, phase: Option<JoinPhase>) {
        self.lifecycle.update(|lifecycle| lifecycle.with_join_phase(phase));
    }

    pub fn report_stopping(&self) {
        self.report(Event::Stop);
    }
}

/// What follows from more than one part.
impl NodeState {
    fn report(&self, event: Event) {
        if self.lifecycle.report(event) {
            self.progress.send_replace(());
        }
    }

    /// The term in which this member leads, once it has applied all entries of earlier terms.
    pub fn promoted_term(&self) -> Option<u64> {
        let (status, promoted) = (self.raft.status(), self.store.promoted_term());
        (status.is_leader && status.term == promoted).then_some(promoted)
    }

    /// Whether this member is a promoted leader and the only member, and has applied all that a
    /// former peer may have acknowledged. It publishes each write before it responds, so a
    /// linearizable read then needs no read index.
    pub fn leads_alone(&self) -> bool {
        self.raft.status().is_alone
            && self.promoted_term().is_some()
            && self.store.applied_index() >= self.raft.committed_with_peers()
    }

    /// `Unhealthy` while the store must not be read.
    pub fn require_store(&self) -> Result<()> {
        self.lifecycle.require(CallKind::Local)
    }

    /// `Unhealthy` while the member does not follow the log, so that clients try another.
    pub fn require_active(&self) -> Result<()> {
        self.lifecycle.require(CallKind::Replicated)
    }

    /// Waits until the entry at `index` is applied. `Unhealthy` if the store has not taken it, or
    /// if the member stops following the log first.
    pub async fn wait_applied(&self, index: u64) -> Result<()> {
        let is_applied = || self.store.applied_index() >= index;
        if !is_applied() {
            let mut progress = self.progress.subscribe();
            let _ = progress.wait_for(|()| is_applied() || self.require_active().is_err()).await;
        }
        if is_applied() { self.require_store() } else { Err(Error::Unhealthy) }
    }

    /// Waits until the member has applied what it knew to be committed, without a stall meanwhile,
    /// or is gone. That shows a write of the WAL that hangs long before it counts as a stall.
    pub(crate) async fn wait_until_keeping_up(&self) {
        loop {
            self.lifecycle.stall_ended().await;
            tokio::select! {
                biased;
                _ = self.wait_applied(self.raft.status().committed) => return,
                () = self.lifecycle.wait_for(|now| now.availability() == Availability::Slow) => {}
            }
        }
    }

    /// Why the member serves no clients, for an operator: one text for each fault.
    pub fn faults(&self) -> Vec<String> {
        let explain = |state: State| match (state, self.store.loss_reason()) {
            (State::Repairing, Some(reason)) => format!("{}: {reason}", state.description()),
            _ => state.description().to_owned(),
        };
        let lifecycle = self.lifecycle.get();
        let joining = lifecycle.join_phase().map(|phase| phase.description().to_owned());
        lifecycle.faults().map(explain).chain(joining).collect()
    }

    /// Whether this member's disk has too little space for puts.
    pub fn is_disk_full(&self) -> bool {
        self.lifecycle.get().is(State::OutOfSpace)
    }

    /// About how many bytes of the WAL the database file lacks.
    pub fn checkpoint_lag(&self) -> u64 {
        self.wal.written_bytes().saturating_sub(self.checkpoint.wal_bytes())
    }

    /// Whether the WAL has a snapshot after the last entry that lowered the cluster version. Only
    /// then can the older version start on this directory.
    pub fn has_snapshot_after_downgrade(&self) -> bool {
        self.store.version_fell_at() <= self.raft.snapshot_index()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use rusd_cluster::lifecycle::LogHealth;
    use rusd_raft::driver::NodeStatus;

    #[test]
    fn a_member_leads_alone_only_when_it_has_applied_earlier_terms() {
        let Publishers { raft, store, .. } = Publishers::new(MemberId(1), ClusterId(2));
        let status = |term, is_leader, is_alone| {
            raft.publish_status(NodeStatus { term, is_leader, is_alone, ..NodeStatus::default() });
        };
        status(3, true, true);
        assert!(!raft.leads_alone(), "its own term's entry is not applied");
        store.publish_promoted(3);
        assert!(raft.leads_alone());
        status(4, true, true);
        assert!(!raft.leads_alone(), "promoted in an earlier term");
        status(3, false, true);
        assert!(!raft.leads_alone());
        status(3, true, false);
        assert!(!raft.leads_alone());
    }

    #[test]
    fn a_member_leads_alone_only_when_it_has_applied_what_its_last_peer_could() {
        let Publishers { raft, store, .. } = Publishers::new(MemberId(1), ClusterId(2));
        let leader =
            NodeStatus { term: 3, is_leader: true, committed: 11, ..NodeStatus::default() };
        raft.publish_status(leader);
        store.publish_promoted(3);
        // Entry 10 removes the peer, which has applied and acknowledged the write at 11 too.
        store.publish_applied(10, 3);
        raft.publish_status(NodeStatus { is_alone: true, ..leader });
        assert!(!raft.leads_alone());
        raft.publish_status(NodeStatus { is_alone: true, committed: 12, ..leader });
        store.publish_applied(11, 3);
        assert!(raft.leads_alone(), "nobody has acknowledged entry 12");
    }

    #[test]
    fn a_wait_for_an_index_ends_with_the_entry_or_with_a_fault() {
        let Publishers { raft, store, .. } = Publishers::new(MemberId(1), ClusterId(2));
        let (mut near, mut far) =
            (Box::pin(store.wait_applied(1)), Box::pin(store.wait_applied(2)));
        assert_eq!(((&mut near).now_or_never(), (&mut far).now_or_never()), (None, None));
        store.publish_applied(1, 1);
        assert_eq!((near.now_or_never(), (&mut far).now_or_never()), (Some(Ok(())), None));
        raft.report_log_health(LogHealth { is_stalled: true, is_behind: false });
        assert_eq!((&mut far).now_or_never(), None, "a stalled member is only slow");
        raft.report_log_health(LogHealth { is_stalled: false, is_behind: true });
        assert_eq!(far.now_or_never(), Some(Err(Error::Unhealthy)));
    }
}
