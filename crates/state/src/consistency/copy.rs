//! Verifies a store that was copied from another member, by a repair or a snapshot.
//!
//! The donor may be wrong without anyone knowing yet. Its copy would agree with it, and the two
//! would outvote a member that is right. So a copy's digests do not count until its HashKV equals
//! that of a third voter. It serves clients meanwhile, as an etcd would.

use super::periodic::{KvHash, PeerHash};
use rusd_base::ids::MemberId;
use std::time::{Duration, Instant};

/// Pauses between attempts, doubled from the first to the last. Each reads two stores.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub struct UnverifiedCopy {
    pub donor: MemberId,
    /// Tells the attempts for this copy from those for an earlier one.
    pub copied_at: Instant,
    /// When the next attempt begins; `None` while one runs.
    pub due: Option<Instant>,
    /// A third voter has another hash.
    pub differs: bool,
    pause: Duration,
}

impl UnverifiedCopy {
    pub fn new(donor: MemberId, now: Instant) -> UnverifiedCopy {
        UnverifiedCopy { donor, copied_at: now, due: Some(now), differs: false, pause: RETRY_MIN }
    }

    /// Schedules the next attempt.
    pub fn retry(&mut self, now: Instant) {
        (self.due, self.pause) = (Some(now + self.pause), (self.pause * 2).min(RETRY_MAX));
    }
}

/// The revision whose hash to request from a voter; 0 for its newest. The revision of a compaction
/// can only be hashed while it is the newest.
pub fn revision_to_request(own: KvHash) -> i64 {
    if own.revision > own.compact_revision { own.revision } else { 0 }
}

/// Whether the hashes are equal. `None` if they cover different revisions.
pub fn is_equal(own: KvHash, theirs: PeerHash) -> Option<bool> {
    let has_same_end = revision_to_request(own) > 0 || theirs.revision == own.revision;
    let has_same_start = theirs.compact_revision == own.compact_revision;
    (has_same_start && has_same_end).then_some(theirs.hash == own.hash)
}
