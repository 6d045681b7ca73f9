//! The replica's part of a repair. Without a store, the members and the v2 tree still apply
//! entries, so that the member votes as before. The copy then catches up from the member's WAL.

use super::Replica;
use super::entry::{ApplyError, is_attributes, persist_membership};
use super::loss::StoreLoss;
use super::snapshot::Installing;
use crate::apply::{Machine, Payload, payload};
use rusd_cluster::members::Members;
use rusd_mvcc::backend::BackendError;
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::Change;
use rusd_raft::effect::StoreWork;
use std::ops::Range;

/// What a copy lacks before it can replace this member's store.
#[derive(Clone, Debug)]
pub struct CatchUp {
    /// The entries to replay.
    pub entries: Range<u64>,
    /// The members after them.
    members: Members,
}

impl CatchUp {
    /// Writes the rows of membership, before any entry is replayed: a restart in between takes the
    /// outcomes of membership changes from them.
    pub fn begin(&self, machine: &mut Machine) -> Result<(), BackendError> {
        machine.write_member_rows(&self.members).map(drop)
    }

    /// Applies the next entry to the copy alone.
    pub fn replay(machine: &mut Machine, entry: &Entry) -> Result<(), ApplyError> {
        let (index, term, is_change) = (entry.index, entry.term, Change::of(entry).is_some());
        let content = if is_change { Ok(Payload::Empty) } else { payload(entry) };
        match content.map_err(|error| ApplyError::BadEntry(index, error))? {
            Payload::V3(request) if !is_attributes(&request) => {
                drop(machine.apply(index, term, &request))
            }
            // `begin` has written the rows of members and versions.
            Payload::V3(_) | Payload::V2(_) | Payload::Empty => machine.skip(index, term),
        }
        if is_change {
            persist_membership(machine);
        }
        machine.damage().map_or(Ok(()), |error| Err(ApplyError::CorruptCopy(error.clone())))
    }
}

impl<W> Replica<W> {
    /// False from the loss of the store until it is replaced.
    pub fn has_store(&self) -> bool {
        self.has_store
    }

    /// Stops applying entries to the store. False if it is lost already, or being replaced.
    pub fn lose_store(&mut self, loss: &StoreLoss) -> bool {
        if !self.has_store || self.is_installing() {
            return false;
        }
        self.has_store = false;
        self.state.machine.mark_damaged(BackendError(loss.reason.clone()));
        self.reset_digests();
        true
    }

    /// Begins to install a copy whose newest entry is at `index`; `None` if that has to wait.
    /// Work then waits for [`Replica::replace_store`] or [`Replica::cancel_install`].
    pub fn begin_install(&mut self, index: u64) -> Option<CatchUp> {
        let (applied, term) = self.applied;
        if self.has_store || self.is_installing() || index > applied {
            return None;
        }
        self.installing = Some(Installing { index: applied, term, cluster: None, waiting: vec![] });
        let members = self.state.cluster.members().clone();
        Some(CatchUp { entries: index + 1..applied + 1, members })
    }

    /// Returns the work that has waited, to be passed to [`Replica::apply`] again.
    pub fn cancel_install(&mut self) -> Vec<StoreWork<W>> {
        self.installing.take().map(|installing| installing.waiting).unwrap_or_default()
    }
}
