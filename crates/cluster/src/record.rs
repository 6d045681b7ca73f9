//! What a store remembers of the membership changes that it has applied.
//!
//! A start replays the changes since the last snapshot. Two rules of apply depend on flags
//! (`--max-learners`, and by `--etcd-version` whether a learner with new URLs can be promoted), so
//! the replay takes their outcome from this record. A member that decided anew would disagree with
//! the others about the quorum.

use serde::Deserialize;
use std::collections::BTreeSet;

/// The members of a store, past and present, as of the last entry that it has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipRecord {
    /// IDs of current and removed members.
    known: BTreeSet<u64>,
    /// Raft's learners. `None` for a store without the row `confState`, as etcd 3.4 writes it.
    learners: Option<BTreeSet<u64>>,
}

/// The row `confState` (etcd v3.5.17 `membership/confstate.go`).
#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfStateRow {
    voters: Vec<u64>,
    learners: Vec<u64>,
}

impl MembershipRecord {
    /// Builds the record from the keys of the buckets `members` and `members_removed`, and the row
    /// `confState` of the bucket `meta`. `None` if the store knows no member.
    pub fn from_rows(
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
        conf_state: Option<&[u8]>,
    ) -> Option<MembershipRecord> {
        let parse_id = |key: &[u8]| u64::from_str_radix(std::str::from_utf8(key).ok()?, 16).ok();
        let mut known: BTreeSet<u64> =
            keys.into_iter().filter_map(|key| parse_id(key.as_ref())).collect();
        let row = conf_state.and_then(|row| serde_json::from_slice::<ConfStateRow>(row).ok());
        known.extend(row.iter().flat_map(|row| row.voters.iter().chain(&row.learners)));
        let learners = row.map(|row| row.learners.into_iter().collect());
        (!known.is_empty()).then_some(MembershipRecord { known, learners })
    }

    /// Whether the member was ever added. IDs are not reused.
    pub(super) fn was_added(&self, id: u64) -> bool {
        self.known.contains(&id)
    }

    /// Whether a learner was promoted, if the store can tell. One that has been removed since
    /// counts as promoted.
    pub(super) fn was_promoted(&self, id: u64) -> Option<bool> {
        self.learners.as_ref().map(|learners| !learners.contains(&id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::{Member, Members, Rejected, add_change, promote_change};
    use rusd_base::ids::MemberId;

    fn member(id: u64, is_learner: bool) -> Member {
        Member { id, is_learner, peer_urls: vec![format!("http://m{id}:1")], ..Member::default() }
    }

    fn record(keys: &[&str], conf_state: &str) -> MembershipRecord {
        MembershipRecord::from_rows(keys, Some(conf_state.as_bytes())).unwrap()
    }

    #[test]
    fn replay_adds_exactly_the_recorded_learners() {
        let record = record(&["1", "2", "4"], r#"{"voters":[1],"learners":[2,5]}"#);
        let mut members = Members::default();
        let added = [1, 2, 3, 4, 5]
            .map(|id| members.replay(&add_change(&member(id, id > 1)), &record).map(drop));
        assert_eq!(added, [Ok(()), Ok(()), Err(Rejected::TooManyLearners), Ok(()), Ok(())]);
    }

    #[test]
    fn replay_keeps_the_outcome_of_a_promotion_after_new_urls() {
        let promoted = record(&["1", "2"], r#"{"voters":[1,2]}"#);
        let rejected = record(&["1", "2"], r#"{"voters":[1],"learners":[2]}"#);
        for (record, voters) in [(promoted, vec![1, 2]), (rejected, vec![1])] {
            // Before 3.5.31, etcd's update of a learner's URLs clears its flag in the table.
            for is_learner_in_table in [false, true] {
                let table = [(1, member(1, false)), (2, member(2, is_learner_in_table))];
                let mut members = Members::from_parts(table.into(), BTreeSet::new(), None);
                let raft = rusd_pb::raftpb::ConfState {
                    voters: vec![1],
                    learners: vec![2],
                    ..Default::default()
                };
                assert!(members.set_voters(&raft));
                let _ = members.replay(&promote_change(MemberId(2)), &record);
                assert_eq!(members.conf_state().voters, voters);
            }
        }
    }

    #[test]
    fn a_store_without_members_has_no_record() {
        assert_eq!(MembershipRecord::from_rows(["not an id"], Some(b"not JSON")), None);
    }
}
