//! Standby: a member whose disk is full takes no part in Raft while the others can do without it.
//!
//! It neither ticks nor reads messages, so to Raft it is down: it acknowledges nothing, grants no
//! vote, and is sent no snapshot. A leader first transfers its leadership.

use super::RaftNode;
use crate::log::Archive;
use rusd_base::ids::MemberId;

/// Election timeouts after which a leader steps down even if no transfer has succeeded.
const TRANSFER_TIMEOUTS_MAX: usize = 2;

/// Whether a member takes part in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Participation {
    Active,
    /// It transfers its leadership, and passes waiting proposals on to the new leader.
    Leaving {
        ticks_left: usize,
    },
    Standby,
}

impl<A: Archive, W, R> RaftNode<A, W, R> {
    /// Moves toward standby. To be called before each tick for as long as standby is wanted, with
    /// the voters that could take over the leadership.
    pub fn stand_by(&mut self, successors: &[MemberId]) {
        let standing = self.driver.standing();
        let ticks_left = match self.participation {
            Participation::Standby => return,
            Participation::Active if standing.is_leader => {
                TRANSFER_TIMEOUTS_MAX * self.driver.election_ticks()
            }
            Participation::Leaving { ticks_left }
                if standing.is_leader || standing.leader.0 == 0 =>
            {
                ticks_left - 1
            }
            Participation::Active | Participation::Leaving { .. } => 0,
        };
        if ticks_left == 0 || successors.is_empty() {
            self.hand_on_forwarded();
            self.driver.step_down();
            self.participation = Participation::Standby;
            return;
        }
        self.participation = Participation::Leaving { ticks_left };
        let matched = |id: &&MemberId| self.driver.progress(**id).ok();
        if self.driver.takes_proposals()
            && let Some(&successor) = successors.iter().max_by_key(matched)
        {
            self.driver.transfer_leader(successor);
        }
    }

    /// Takes part in Raft again.
    pub fn resume(&mut self) {
        self.participation = Participation::Active;
    }
}
