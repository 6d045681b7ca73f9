//! Snapshots: a member's own, and one for a member that is behind.

use super::{Deed, Env, Life};
use crate::bug::Bug;
use crate::disk::State;
use rusd_base::ids::MemberId;
use rusd_cluster::v2::Image;
use rusd_mvcc::backend::Bucket;
use rusd_pb::raftpb::Message;
use std::sync::Arc;

/// Entries after which a member takes a snapshot, in the seeds where it takes any.
const SNAPSHOT_ENTRIES: u64 = 40;
/// Entries before it that stay in its log.
pub(super) const CATCHUP_ENTRIES: u64 = 8;

impl Life {
    /// The store as it is now.
    pub(super) fn state(&mut self, without: Option<Bucket>) -> State {
        let point = self.replica.point();
        let engine = Arc::new(self.engine.copy(without));
        let cluster = self.replica.state.cluster.clone();
        State { index: point.index, term: point.term, engine, cluster }
    }

    /// As the checkpointer and RaftActor do.
    pub(super) fn snap_if_due(&mut self, env: &Env<'_>) {
        let due = self.applied >= self.snapped + SNAPSHOT_ENTRIES && !self.replica.is_installing();
        if !self.facts.snapshots || !due || !self.has_store() || self.node.keeps_log(env.now) {
            return;
        }
        let state = self.state(None);
        self.snapped = state.index;
        let floor = state.index.saturating_sub(CATCHUP_ENTRIES);
        self.disk.snapped(state, floor);
        self.node.applied(self.applied);
        self.node.driver.compact(floor);
    }

    /// Raft wants a member to have the state as of now, which goes along with its message.
    pub(super) fn send_state(&mut self, mut message: Message, tree: &Image, env: &mut Env<'_>) {
        let forgets_leases = env.bug == Some(Bug::LeasesForgotten);
        let state = self.state(forgets_leases.then_some(Bucket::Lease));
        message.mut_snapshot().data = tree.json().into();
        if !self.dials(message.to) || !self.has_store() {
            return env.tell(Deed::SnapStatus { to: message.to, delivered: false });
        }
        env.tell(Deed::SendState(message, Box::new(state)));
    }

    pub fn snap_status(
        &mut self,
        to: u64,
        delivered: bool,
        env: &mut Env<'_>,
    ) -> Result<(), String> {
        self.node.snapshot_sent(MemberId(to), delivered, false, env.now);
        self.flush(env)
    }
}
