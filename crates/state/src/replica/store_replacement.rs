//! A store that is wrong or damaged, and another member's in its place. In between, members and v2
//! tree go on taking entries, so that the member votes as before. The store that comes is of an
//! entry that was applied here, and takes those behind it from this member's own log.

use super::consistency_check::{Agreement, Finding, Heard};
use super::digest_log::{Mark, Trail};
use super::entry::is_attributes;
use super::snapshot::Installing;
use super::{Deed, Done, EntryContent, Replica};
use crate::apply::{Machine, Payload, payload};
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_cluster::members::Members;
use rusd_mvcc::backend::BackendError;
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::Change;
use rusd_raft::node::StoreWork;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// What another member's store lacks to take the place of this one's.
#[derive(Clone, Debug)]
pub struct CatchUp {
    /// The entries to feed it.
    pub entries: Range<u64>,
    /// The members after them.
    members: Members,
}

impl CatchUp {
    /// Writes the rows of membership, before any entry is fed: a restart in between takes the
    /// outcomes of membership changes from them.
    pub fn begin(&self, machine: &mut Machine) -> Result<(), BackendError> {
        machine.mend_members(&self.members).map(drop)
    }

    /// Applies the next entry to the store alone. An error is an entry that cannot be read, or
    /// damage.
    pub fn feed(machine: &mut Machine, entry: &Entry) -> Result<(), String> {
        let (index, term) = (entry.index, entry.term);
        let is_change = Change::of(entry).is_some();
        let asked = match is_change {
            true => Payload::Empty,
            false => payload(entry).map_err(|error| format!("entry {index}: {error}"))?,
        };
        match asked {
            Payload::V3(request) if !is_attributes(&request) => {
                drop(machine.apply(index, term, &request))
            }
            // `begin` has written the rows of members and versions.
            Payload::V3(_) | Payload::V2(_) | Payload::Empty => machine.skip(index, term),
        }
        if is_change {
            super::entry::persist_membership(machine);
        }
        machine.damage().map_or(Ok(()), |damage| Err(damage.to_string()))
    }
}

impl<W> Replica<W> {
    /// False from [`Deed::GaveUp`] to [`Deed::Healed`].
    pub fn has_store(&self) -> bool {
        self.has_store
    }

    pub fn agreement(&self) -> &Agreement {
        &self.agreement
    }

    /// See [`Agreement::questions`].
    pub fn questions(&mut self) -> Vec<(MemberId, Range<u64>)> {
        let voters = self.state.cluster.members().conf_state().voters;
        self.agreement.questions(&self.trail, &voters)
    }

    /// The answer to another member's question.
    pub fn answer(&self, wanted: Range<u64>) -> Heard {
        if self.has_store { Heard::Marks(self.trail.stretch(wanted)) } else { Heard::NoStore }
    }

    /// See [`Agreement::hear`].
    pub fn hear(&mut self, from: MemberId, heard: &Heard) -> Vec<Finding> {
        self.agreement.hear(&self.trail, from, heard)
    }

    /// The store takes no more entries. Nothing if it was given up before, or is about to be
    /// replaced in any case.
    pub fn give_up(&mut self, reason: BackendError) -> Option<Deed<W>> {
        if !self.has_store || self.is_installing() {
            return None;
        }
        self.has_store = false;
        self.state.machine.give_up(reason.clone());
        self.forget_trail();
        Some(Deed::GaveUp(reason.0))
    }

    /// Another member's store is there, as of the entry at `index`. `None` if it cannot be taken
    /// now. Otherwise entries wait for [`Replica::installed`] or [`Replica::not_exchanged`].
    pub fn exchange(&mut self, index: u64) -> Option<CatchUp> {
        let (applied, term) = self.applied;
        if self.has_store || self.is_installing() || index > applied {
            return None;
        }
        self.installing =
            Some(Installing { index: applied, term, cluster: None, held: Vec::new() });
        let members = self.state.cluster.members().clone();
        Some(CatchUp { entries: index + 1..applied + 1, members })
    }

    /// No machine could be made of it. What has waited, to be told again.
    pub fn not_exchanged(&mut self) -> Vec<StoreWork<W>> {
        self.installing.take().map(|installing| installing.held).unwrap_or_default()
    }

    pub(super) fn forget_trail(&mut self) {
        (self.trail, self.agreement) = (Trail::behind(self.applied.0), Agreement::new(self.own));
    }

    /// Notes what the store has made of an entry that it did not have before.
    pub(super) fn mark(&mut self, entry: &Entry, done: &Done) {
        let which = xxh3_64_with_seed(&done.id.to_be_bytes(), entry.term) as u32;
        // What begins a term, or a cluster, is the same entry in every log.
        let digest = if done.id == 0 { 0 } else { self.state.machine.digest() };
        self.trail.push(entry.index, Mark { entry: which, digest });
    }
}

impl Done {
    /// The store has not taken the entry. Other members' have, so its proposer must not be told
    /// that it was refused.
    pub(super) fn forget_outcome(&mut self) {
        if let EntryContent::V3(_) = self.asked {
            self.result = Err(Error::Timeout);
            self.effects.clear();
        }
    }
}
