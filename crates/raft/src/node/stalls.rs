//! Detects a disk that is slow to finish a write of the WAL, or hangs.
//!
//! Only a write that the others have finished counts: if all disks are slow, no member is better
//! off than this one. The limits follow the election timeout, which is how an operator says how
//! slow the disks may be.

use super::RaftNode;
use crate::log::LogReader;
use std::time::{Duration, Instant};

/// Tenths of the election timeout after which the leader transfers its leadership. With the next
/// tick and the election, that is still within the timeout after which an etcd leader is replaced.
pub(super) const TRANSFER_TENTHS: u32 = 7;
/// A member does so once in this time: each new leader restarts all leases, so where disks take
/// turns in being slow, leaders should not.
pub(super) const TRANSFER_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Tenths of the election timeout after which it does so however recently it last did. By then the
/// first of two followers has usually campaigned against an etcd leader.
const REPEATED_TRANSFER_TENTHS: u32 = 13;
/// A disk counts as stalled after the election timeout, and not before this. The member then fails
/// its readiness probes.
pub(super) const STALL_MIN: Duration = Duration::from_secs(2);

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// Records since when the others have committed entries that this member's disk lacks.
    pub(super) fn track_lag(&mut self, now: Instant) {
        self.lagging_since = self.driver.is_outrun().then(|| self.lagging_since.unwrap_or(now));
    }

    /// Takes note that the current write has taken `elapsed`, which is zero if there is none.
    pub(super) fn check_stall(&mut self, now: Instant, elapsed: Duration) {
        self.track_lag(now);
        // Otherwise the last disk to return from a pause of all would be charged the whole pause.
        let elapsed = elapsed.min(now.saturating_duration_since(self.lagging_since.unwrap_or(now)));
        self.is_stalled = elapsed >= self.election_timeout.max(STALL_MIN);

        let term = self.status.term;
        // A transfer in this term has failed, and is tried again.
        let is_recent = |(of, at)| of < term && now < at + TRANSFER_INTERVAL_MIN;
        let tenths = match self.last_transfer.is_some_and(is_recent) {
            true => REPEATED_TRANSFER_TENTHS,
            false => TRANSFER_TENTHS,
        };
        if !self.status.is_leader
            || elapsed < self.election_timeout * tenths / 10
            || !self.driver.takes_proposals()
        {
            return;
        }
        let Some(to) = self.driver.successor() else { return };
        tracing::warn!(
            took = ?elapsed,
            "transferee-member-id" = %to,
            "the disk does not finish a write of the log; handing leadership over"
        );
        self.last_transfer = Some((term, now));
        self.driver.transfer_leader(to);
    }
}
