//! Learners that were promoted, and whose rows in the database still call them learners, as an etcd
//! before 3.5.26 leaves them. A start mends the rows (`replica::Recovery::mend`); this says so, in
//! the words of an etcd 3.6 that mends them itself (etcd v3.6.17 `membership/cluster.go`).

use rusd_cluster::members::{Member, Members, PeerChange};
use rusd_obs::log::known;
use rusd_state::apply::Machine;
use rusd_state::replica::{AppliedEntry, EntryContent};
use std::collections::BTreeMap;

/// The rows as they were found.
pub(super) struct Promotions {
    rows: BTreeMap<u64, Member>,
    /// Entries up to here are in them.
    position: u64,
}

impl Promotions {
    /// Of what the engine has; `members` are those of the snapshot that the start goes on from.
    pub(super) fn find(machine: &Machine, members: &Members) -> Promotions {
        let rows = machine.members().unwrap_or_default();
        for member in members.iter().filter(|member| !member.is_learner) {
            if rows.get(&member.id).is_some_and(|row| row.is_learner) {
                tracing::warn!(?member, "{}", known::LEARNER_SYNCED);
            }
        }
        Promotions { rows, position: machine.position().0 }
    }

    /// The entry at `index` was fed.
    pub(super) fn fed(&self, index: u64, done: &AppliedEntry) {
        let EntryContent::Change(changed) = &done.content else { return };
        let Ok(PeerChange::Promote(id)) = &changed.outcome else { return };
        match self.rows.get(&id.0).filter(|_| index <= self.position) {
            Some(row) if row.is_learner => {
                tracing::info!(member = ?row, "{}", known::LEARNER_PROMOTED);
            }
            Some(_) => tracing::info!("promoted-member-id" = %id, "{}", known::LEARNER_IS_PROMOTED),
            None => {}
        }
    }
}
