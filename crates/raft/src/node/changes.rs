//! Changes of members: proposed one at a time, and taken by raft when the store has applied them
//! and the disk cannot forget that they are committed. Raft takes one that the table of members has
//! rejected as a change of nothing.

use super::{Deed, Outside, RaftNode};
use crate::driver::Change;
use crate::log::Archive;
use rusd_base::limits::CHANGES_PENDING_MAX;
use rusd_pb::raftpb::{ConfChange, ConfState};
use std::collections::VecDeque;

/// Changes on their way.
pub(super) struct Changes<W> {
    /// Asked for here, each proposed when raft would take it.
    asked: VecDeque<(ConfChange, W)>,
    /// Indexes of those that the store has and raft has not taken yet.
    pub(super) untaken: VecDeque<u64>,
}

impl<W> Default for Changes<W> {
    fn default() -> Self {
        Changes { asked: VecDeque::new(), untaken: VecDeque::new() }
    }
}

impl<A: Archive, W, R> RaftNode<A, W, R> {
    /// Takes a change of members to propose, and who waits for it to be in force. Who waits comes
    /// back if too many do already.
    pub fn change(&mut self, change: ConfChange, waiter: W) -> Result<(), W> {
        if self.changes.asked.len() >= CHANGES_PENDING_MAX {
            return Err(waiter);
        }
        self.changes.asked.push_back((change, waiter));
        Ok(())
    }

    pub(super) fn forget_abandoned_changes(&mut self) {
        self.changes.asked.retain(|(_, waiter)| !(self.gone.proposer)(waiter));
    }

    pub(super) fn hand_on_change(&mut self, deeds: &mut Vec<Deed<W, R>>) {
        if !self.driver.takes_changes() {
            return;
        }
        self.forget_abandoned_changes();
        let Some((change, waiter)) = self.changes.asked.pop_front() else { return };
        match self.driver.propose_change(&change) {
            Ok(()) => self.registered.push((change.id, waiter)),
            Err(_) => deeds.push(Deed::Dropped(vec![waiter])),
        }
    }

    /// Writes down that the changes which the store has applied are committed. When that is on disk
    /// [`RaftNode::take_changes`] must follow.
    pub fn secure_changes(&mut self, outside: &mut impl Outside) -> Result<(), String> {
        self.driver.secure_commit(outside)
    }

    /// Has raft take changes that cannot be forgotten any more: index, change, and who the members
    /// are after it. What comes of it is to be done before anything is sent to a new member, since
    /// one that was alone answers reads without asking anybody. An error is a state that raft
    /// and the table of members do not share.
    pub fn take_changes<'a>(
        &mut self,
        changes: impl IntoIterator<Item = (u64, &'a Change, &'a ConfState)>,
        applied: u64,
    ) -> Result<Vec<Deed<W, R>>, String> {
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
            if self.changes.untaken.pop_front() != Some(index) {
                return Err(format!("the change of members at index {index} is out of order"));
            }
        }
        let mut deeds = Vec::new();
        self.follow_standing(&mut deeds);
        self.applied(applied);
        Ok(deeds)
    }
}
