//! Whether two members' Raft logs are of the same history.
//!
//! Raft takes two entries with the same index and term to be equal. That is false once a majority
//! has been wiped or rolled back, and goes on under its old IDs: a member that comes back with the
//! old history would be led by the new one, and its store outvoted. So members compare digests of
//! some committed entries.

use bytes::{Buf as _, BufMut as _, Bytes};
use rusd_base::ids::MemberId;
use rusd_pb::raftpb::Entry;
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Entries in a sample: one for each bit of an index, and both ends.
const SAMPLE_ENTRIES_MAX: usize = 66;

/// Digests of some of a member's applied entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSample {
    /// The member's term and commit index, if it leads and has committed in that term.
    pub leadership: Option<(u64, u64)>,
    /// Index and digest of each entry, the newest first.
    pub digests: Vec<(u64, u64)>,
}

/// The result of comparing a peer's sample with the local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Same,
    /// The logs have no comparable entry in common.
    Unknown,
    Differs {
        /// Of a committed entry that the peer has another one for, or lacks although it leads.
        index: u64,
        /// The peer leads, in the local member's term or a later one.
        is_leader: bool,
    },
}

/// The indexes to sample from `range`, at doubling distances from its end. A difference is found
/// even after as many equal entries have followed it.
pub fn sample_indexes(range: RangeInclusive<u64>) -> Vec<u64> {
    let (first, last) = (*range.start(), *range.end());
    let distances = std::iter::once(0).chain((0..u64::BITS).map(|bit| 1 << bit));
    let indexes = distances.map_while(|distance| last.checked_sub(distance));
    let inner = indexes.take_while(|index| *index > first);
    inner.chain((first <= last).then_some(first)).collect()
}

/// `None` for an entry that tells nothing: each member writes those of term 1 itself.
pub fn digest(entry: &Entry) -> Option<u64> {
    (entry.term > 1).then(|| xxh3_64_with_seed(&entry.data, entry.term))
}

impl LogSample {
    /// Compares with the log of a member that had applied entry `applied` in `term` before it asked
    /// for the sample. `own_digest` reads that log.
    pub fn compare(
        &self,
        (applied, term): (u64, u64),
        own_digest: impl Fn(u64) -> Option<u64>,
    ) -> Verdict {
        let leader_commit = self.leadership.filter(|(of, _)| *of >= term).map(|(_, commit)| commit);
        let is_leader = leader_commit.is_some();
        if leader_commit.is_some_and(|commit| commit < applied) {
            return Verdict::Differs { index: applied, is_leader };
        }
        let mut verdict = Verdict::Unknown;
        for &(index, theirs) in self.digests.iter().filter(|(index, _)| *index <= applied) {
            match own_digest(index) {
                Some(own) if own != theirs => return Verdict::Differs { index, is_leader },
                Some(_) => verdict = Verdict::Same,
                None => {}
            }
        }
        verdict
    }

    /// Pairs of big-endian numbers: the leadership, zeros for none, and then the digests.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        for (first, second) in
            [&self.leadership.unwrap_or_default()].into_iter().chain(&self.digests)
        {
            bytes.put_u64(*first);
            bytes.put_u64(*second);
        }
        bytes.into()
    }

    /// `None` for bytes that [`LogSample::encode`] has not made.
    pub fn decode(mut bytes: &[u8]) -> Option<LogSample> {
        let pair = |bytes: &mut &[u8]| Some((bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?));
        let leadership = Some(pair(&mut bytes)?).filter(|(term, _)| *term > 0);
        let mut digests = Vec::new();
        while !bytes.is_empty() && digests.len() < SAMPLE_ENTRIES_MAX {
            digests.push(pair(&mut bytes)?);
        }
        bytes.is_empty().then_some(LogSample { leadership, digests })
    }
}

/// The entry because of which a member must leave its cluster: one in which it differs from the
/// leader, or from a quorum of `voters`. A minority with another history is not its problem.
pub fn contradiction(verdicts: &[(MemberId, Verdict)], voters: &[u64]) -> Option<u64> {
    let mut differing = 0;
    for (id, verdict) in verdicts {
        let Verdict::Differs { index, is_leader } = *verdict else { continue };
        differing += usize::from(voters.contains(&id.0));
        if is_leader || differing > voters.len() / 2 {
            return Some(index);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log with an entry of term 2 for each letter, from index 1 on. A dot is not in the WAL.
    fn digest_in(log: &str, index: u64) -> Option<u64> {
        let letter = *log.as_bytes().get(index as usize - 1).filter(|letter| **letter != b'.')?;
        digest(&Entry { index, term: 2, data: vec![letter].into(), ..Entry::default() })
    }

    fn compare(own: &str, theirs: &str, their_term: Option<u64>) -> Verdict {
        let indexes = sample_indexes(1..=own.len().min(theirs.len()) as u64).into_iter();
        let sample = LogSample {
            leadership: their_term.map(|term| (term, theirs.len() as u64)),
            digests: indexes.filter_map(|index| Some((index, digest_in(theirs, index)?))).collect(),
        };
        let sample = LogSample::decode(&sample.encode()).unwrap();
        sample.compare((own.len() as u64, 2), |index| digest_in(own, index))
    }

    #[test]
    fn history_check_compares_what_both_have_committed() {
        let differs = |index, is_leader| Verdict::Differs { index, is_leader };
        for (own, theirs, term, expected) in [
            ("abcd", "abcdef", Some(2), Verdict::Same),
            ("abcdef", "..cd", None, Verdict::Same),
            ("ab", "..cd", Some(3), Verdict::Unknown),
            ("abcd", "abxyz", None, differs(4, false)),
            ("abcdefgh", "wxyzefgh", Some(2), differs(4, true)),
            ("....ef", "xy", Some(2), differs(6, true)),
            ("....ef", "xy", Some(1), Verdict::Unknown),
        ] {
            assert_eq!(compare(own, theirs, term), expected, "{own} {theirs}");
        }
    }

    #[test]
    fn samples_are_bounded_and_have_both_ends() {
        assert_eq!(sample_indexes(3..=12), [12, 11, 10, 8, 4, 3]);
        assert_eq!(sample_indexes(5..=5), [5]);
        assert_eq!(sample_indexes(RangeInclusive::new(5, 4)), [0; 0]);
        assert_eq!(sample_indexes(0..=u64::MAX).len(), SAMPLE_ENTRIES_MAX);
        assert_eq!(LogSample::decode(&[0; 17]), None);
        assert_eq!(LogSample::decode(&[0; 16 * (SAMPLE_ENTRIES_MAX + 2)]), None);
    }

    #[test]
    fn only_the_leader_or_a_quorum_ends_a_member() {
        let differs = |id, is_leader| (MemberId(id), Verdict::Differs { index: 7, is_leader });
        let voters = [1, 2, 3];
        assert_eq!(
            contradiction(&[differs(2, false), (MemberId(3), Verdict::Same)], &voters),
            None
        );
        assert_eq!(contradiction(&[differs(2, false), differs(9, false)], &voters), None);
        assert_eq!(contradiction(&[differs(2, false), differs(3, false)], &voters), Some(7));
        assert_eq!(contradiction(&[differs(2, true)], &voters), Some(7));
    }
}
