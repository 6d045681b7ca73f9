//! Detects a write of the WAL that hangs. `hung_write.rs` has what that means for elections.
//!
//! A member gives up its leadership or its readiness only for a write that another voter has
//! finished: if all disks are slow, no member is better off than this one. The limit follows the
//! election timeout, which is how an operator says how slow the disks may be.

use super::RaftNode;
use crate::log::LogReader;
use std::time::{Duration, Instant};

/// Tenths of the election timeout after which a write counts as hung. By then the first of two
/// followers has usually campaigned against an etcd leader. Each new leader restarts the TTL of
/// every lease, so a pause that causes no election in etcd must cause none here.
const HUNG_TENTHS: u32 = 13;
/// A disk does not count as stalled before this. The member then fails its readiness probes.
pub(super) const STALL_MIN: Duration = Duration::from_secs(2);

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// Records since when another voter has been ahead of this member's disk.
    pub(super) fn track_lag(&mut self, now: Instant) {
        let lags = self.is_left_behind() || self.driver.voters_ahead().next().is_some();
        // A leader that has handed over knows of no such voter until its successor commits.
        let still_lags = self.lagging_since.filter(|_| lags || self.driver.hung_write.is_hung);
        self.lagging_since = still_lags.or(lags.then_some(now));
    }

    /// Whether the others go on without this member, so that its clients are better off with them.
    fn is_left_behind(&self) -> bool {
        self.driver.is_outrun() || self.driver.hung_write.has_withheld_response
    }

    /// Takes note that the current write has taken `elapsed`, which is zero if there is none.
    pub(super) fn check_stall(&mut self, now: Instant, elapsed: Duration) {
        let limit = self.election_timeout * HUNG_TENTHS / 10;
        self.driver.hung_write.is_hung = elapsed >= limit;
        self.track_lag(now);
        // Otherwise the last disk to return from a pause of all would be charged the whole pause.
        let elapsed = elapsed.min(now.saturating_duration_since(self.lagging_since.unwrap_or(now)));
        self.is_stalled = elapsed >= limit.max(STALL_MIN) && self.is_left_behind();
        if elapsed < limit {
            return;
        }
        let ahead = self.driver.voters_ahead().filter(|id| self.driver.is_active(*id));
        if let Some(to) = self.transfer_leadership(&Vec::from_iter(ahead)) {
            tracing::warn!(
                took = ?elapsed,
                "transferee-member-id" = %to,
                "the disk does not finish a write of the log; handing leadership over"
            );
        }
    }

    /// Records the end of a write at once, since the member may be elected before its next tick.
    pub(super) fn end_stall(&mut self) {
        let hung_write = &mut self.driver.hung_write;
        (self.is_stalled, hung_write.is_hung, hung_write.has_withheld_response) =
            (false, false, false);
    }
}
