//! A store that has applied more than the member's log commits, as after a copy of a running
//! member, or with the database of another member in place of a lost one.
//!
//! The member catches up from the leader, and the store skips the entries that it has. That is
//! right only if these are the entries that it once applied, so each is checked on its way.

use super::Replica;
use super::loss::{LossCause, OTHER_HISTORY, StoreLoss};
use rusd_pb::raftpb::Entry;

/// The last entry that such a store has applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoreAhead {
    index: u64,
    /// 0 if the store does not say, as with etcd 3.4.
    term: u64,
}

impl StoreAhead {
    /// Whether the store cannot have applied this entry, which is at or below its index.
    fn contradicts(self, entry: &Entry, is_proposed_here: bool) -> bool {
        let is_later = entry.term > self.term;
        let is_another = entry.index == self.index && entry.term != self.term;
        // This process has started after the store was written.
        is_proposed_here || self.term > 0 && (is_later || is_another)
    }
}

impl<W> Replica<W> {
    /// Sets the index and term of the last entry that recovery has applied. Only needed where the
    /// store may be further.
    pub fn resume_after(&mut self, applied: (u64, u64)) {
        let (index, term) = self.state.machine.position();
        if index > applied.0 {
            self.applied = applied;
            self.store_ahead = Some(StoreAhead { index, term });
        }
    }

    /// Returns why the store is of another history than the log, if this entry shows that. `id` is
    /// the entry's request ID.
    pub(super) fn check_store_ahead(&mut self, entry: &Entry, id: u64) -> Option<StoreLoss> {
        let ahead = self.store_ahead?;
        let diverges = ahead.contradicts(entry, self.waiters.contains_key(&id));
        if diverges || entry.index >= ahead.index {
            self.store_ahead = None;
        }
        (diverges && self.has_store).then(|| StoreLoss {
            cause: LossCause::OtherHistory,
            reason: format!(
                "the database has applied entries up to {} (term {}) {OTHER_HISTORY}, whose \
                 entry {} (term {}) is another",
                ahead.index, ahead.term, entry.index, entry.term
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_ahead_is_contradicted_by_later_terms_and_new_proposals() {
        let ahead = StoreAhead { index: 9, term: 3 };
        let entry = |index, term| Entry { index, term, ..Entry::default() };
        assert!(!ahead.contradicts(&entry(8, 2), false));
        assert!(!ahead.contradicts(&entry(9, 3), false));
        assert!(ahead.contradicts(&entry(8, 4), false));
        assert!(ahead.contradicts(&entry(9, 2), false));
        assert!(ahead.contradicts(&entry(8, 3), true));
        assert!(!StoreAhead { index: 9, term: 0 }.contradicts(&entry(9, 4), false));
    }
}
