//! Membership changes. They are proposed one at a time, and Raft applies one once the store has,
//! and its commit is durable. One that the store has rejected changes nothing.

use super::RaftNode;
use crate::driver::Change;
use crate::effect::RaftEffect;
use crate::log::LogReader;
use rusd_base::limits::CHANGES_PENDING_MAX;
use rusd_pb::raftpb::{ConfChange, ConfState};
use std::collections::VecDeque;

pub(super) struct Changes<W> {
    /// Each is proposed once Raft would accept it.
    queued: VecDeque<(ConfChange, W)>,
    /// The indexes of those that went to the store, and that Raft has not applied yet.
    pub(super) unapplied: VecDeque<u64>,
}

impl<W> Default for Changes<W> {
    fn default() -> Self {
        Changes { queued: VecDeque::new(), unapplied: VecDeque::new() }
    }
}

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// Queues a membership change. Returns its waiter if the queue is full.
    pub fn change(&mut self, change: ConfChange, waiter: W) -> Result<(), W> {
        if self.changes.queued.len() >= CHANGES_PENDING_MAX {
            return Err(waiter);
        }
        self.changes.queued.push_back((change, waiter));
        Ok(())
    }

    pub(super) fn forget_abandoned_changes(&mut self) {
        self.changes.queued.retain(|(_, waiter)| !(self.is_cancelled.proposer)(waiter));
    }

    pub(super) fn propose_change(&mut self, effects: &mut Vec<RaftEffect<W, R>>) {
        if !self.driver.takes_changes() {
            return;
        }
        self.forget_abandoned_changes();
        let Some((change, waiter)) = self.changes.queued.pop_front() else { return };
        match self.driver.propose_change(&change) {
            Ok(()) => self.proposed_waiters.push((change.id, waiter)),
            Err(_) => effects.push(RaftEffect::FailProposals(vec![waiter])),
        }
    }

    /// Applies changes whose commit is durable: the index, the change, and the members after it.
    /// The effects must be run before anything is sent to a new member, since a member that was
    /// alone serves reads without a read index. An error means that Raft and the store disagree.
    pub fn apply_changes<'a>(
        &mut self,
        changes: impl IntoIterator<Item = (u64, &'a Change, &'a ConfState)>,
        applied: u64,
    ) -> Result<Vec<RaftEffect<W, R>>, String> {
        for (index, change, members) in changes {
            if self.is_overtaken(index) {
                // Raft has the members of the snapshot.
                continue;
            }
            // IMPORTANT: before `applied` advances to the change.
            let state = self.driver.apply_conf_change(change);
            let state =
                state.map_err(|error| format!("raft refused a committed conf change: {error}"))?;
            if !raft_proto::conf_state_eq(&state, members) {
                return Err(format!("raft has the members {state:?}, the table {members:?}"));
            }
            if self.changes.unapplied.pop_front() != Some(index) {
                return Err(format!("the change of members at index {index} is out of order"));
            }
        }
        let mut effects = Vec::new();
        self.update_status(&mut effects);
        self.applied(applied);
        Ok(effects)
    }
}
