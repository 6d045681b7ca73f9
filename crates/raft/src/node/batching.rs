//! Decides whether proposals go to Raft during a write of the WAL, or wait for its end.
//!
//! Waiting makes one batch of them, which saves messages. That is worth it only on a fast disk: on
//! a slow one, the other members could have been writing them in the meantime.

use std::time::{Duration, Instant};

/// A disk counts as slow if its current write, or the one before, has taken this long.
const SLOW_WRITE: Duration = Duration::from_millis(1);
/// No further batch is proposed during a write once so many bytes were. A disk that hangs must not
/// fill the WAL's queue, since the member would then stop ticking.
const BYTES_PER_WRITE_MAX: usize = 1024 * 1024;

#[derive(Default)]
pub(super) struct ProposalBatching {
    /// When the current write was first seen.
    write_began: Option<Instant>,
    /// A write has ended since [`ProposalBatching::may_propose`] was called.
    has_write_ended: bool,
    was_slow: bool,
    /// Bytes proposed since the last write ended; `None` if there was no batch.
    proposed: Option<usize>,
}

impl ProposalBatching {
    /// Whether a batch may go now. `busy_since` is `None` while the disk is idle. A member that
    /// `is_alone` has no other disk to wait for.
    pub(super) fn may_propose(
        &mut self,
        now: Instant,
        busy_since: Option<Instant>,
        is_alone: bool,
    ) -> bool {
        let is_slow = |began| now.saturating_duration_since(began) >= SLOW_WRITE;
        if std::mem::take(&mut self.has_write_ended) || busy_since.is_none() {
            self.was_slow = self.write_began.take().map_or(self.was_slow, is_slow);
            self.proposed = None;
        }
        let Some(busy_since) = busy_since else { return true };
        let began = *self.write_began.get_or_insert(busy_since);
        // Each write lets one batch go, since the peers' entries may never leave the disk idle.
        let fits = |bytes| bytes < BYTES_PER_WRITE_MAX && (self.was_slow || is_slow(began));
        !is_alone && self.proposed.is_none_or(fits)
    }

    /// Records a batch of so many bytes.
    pub(super) fn record_batch(&mut self, bytes: usize) {
        *self.proposed.get_or_insert(0) += bytes;
    }

    /// Records the end of a write.
    pub(super) fn record_write_end(&mut self) {
        self.has_write_ended = true;
    }
}
