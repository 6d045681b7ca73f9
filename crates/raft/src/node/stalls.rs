//! A leader whose disk does not finish a write. Its own callers hear of nothing before that has it,
//! so it lets another lead, if that helps.

use super::RaftNode;
use crate::log::Archive;
use std::time::{Duration, Instant};

/// From when on a leader's proposals wait for its disk no longer. They show whether those of the
/// others are quicker.
const PROPOSALS_WAIT_MAX: Duration = Duration::from_millis(400);
/// From when on it hands over: with the next tick and an election that is within a second.
pub(super) const STALL_MAX: Duration = Duration::from_millis(700);
/// A member does so once in this time: where disks take turns in being slow, leaders should not.
pub(super) const HANDOVER_INTERVAL_MIN: Duration = Duration::from_secs(60);

impl<A: Archive, W, R> RaftNode<A, W, R> {
    /// Whether proposals go although the disk has been at work for so long.
    pub(super) fn proposes_despite(&self, stall: Duration) -> bool {
        self.standing.is_leader
            && !self.standing.is_alone
            && stall >= PROPOSALS_WAIT_MAX
            && !self.driver.is_saving()
    }

    pub(super) fn hand_over_if_stalled(&mut self, now: Instant, stall: Duration) {
        let term = self.standing.term;
        // One in this term has come to nothing.
        let is_recent = |(of, at)| of < term && now < at + HANDOVER_INTERVAL_MIN;
        if !self.standing.is_leader
            || stall < STALL_MAX
            || self.handed_over.is_some_and(is_recent)
            || !self.driver.is_outrun()
            || !self.driver.takes_proposals()
        {
            return;
        }
        let Some(to) = self.driver.successor() else { return };
        tracing::warn!(
            took = ?stall,
            "transferee-member-id" = %to,
            "the disk does not finish a write of the log; handing leadership over"
        );
        self.handed_over = Some((term, now));
        self.driver.transfer_leader(to);
    }
}
