//! Makes the node keep to the role in Raft that the member's lifecycle gives it.

use super::RaftNode;
use crate::log::LogReader;
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::{Event, Lifecycle, LogHealth, RaftRole};
use std::cmp::Reverse;

/// Election timeouts after which a leader that is to be absent steps down even if no transfer has
/// succeeded.
const TRANSFER_TIMEOUTS_MAX: usize = 2;

/// How far a member is on its way to [`RaftRole::Absent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    None,
    /// It transfers its leadership, and passes waiting proposals on to the new leader.
    Transferring {
        ticks_left: usize,
    },
    Complete,
}

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// Follows the member's lifecycle. To be called before each tick, with the voters that could
    /// take over the leadership.
    pub fn follow_lifecycle(&mut self, lifecycle: Lifecycle, successors: &[MemberId]) {
        self.lifecycle = lifecycle;
        let role = self.role();
        self.departure = match role {
            RaftRole::Absent => self.depart(successors),
            _ => Departure::None,
        };
        // With a hung write, `check_stall` knows better who can take over.
        if role < RaftRole::Leader
            && !self.driver.hung_write.is_hung
            && let Some(to) = self.transfer_leadership(successors)
        {
            tracing::warn!("transferee-member-id" = %to, "cannot lead: transferring leadership");
        }
    }

    /// The facts of the lifecycle that the node owns.
    pub fn log_health(&self) -> LogHealth {
        LogHealth { is_stalled: self.is_stalled, is_behind: self.log_loss.is_some() }
    }

    /// The node's own findings count at once, before they come back in a lifecycle.
    fn role(&self) -> RaftRole {
        self.lifecycle.after(Event::Log(self.log_health())).rules().raft
    }

    /// Whether the node runs its timers and takes part in elections. A leader that is to be absent
    /// does until its successor is elected.
    pub(super) fn votes(&self) -> bool {
        match self.departure {
            Departure::None => self.role() >= RaftRole::Voter,
            Departure::Transferring { .. } => self.log_loss.is_none(),
            Departure::Complete => false,
        }
    }

    fn depart(&mut self, successors: &[MemberId]) -> Departure {
        let status = self.driver.status();
        let ticks_left = match self.departure {
            Departure::Complete => return Departure::Complete,
            Departure::None if status.is_leader => {
                TRANSFER_TIMEOUTS_MAX * self.driver.election_ticks()
            }
            Departure::Transferring { ticks_left } if status.is_leader || status.leader.0 == 0 => {
                ticks_left - 1
            }
            Departure::None | Departure::Transferring { .. } => 0,
        };
        if ticks_left > 0 && !successors.is_empty() {
            return Departure::Transferring { ticks_left };
        }
        self.propose_forwarded();
        self.driver.step_down();
        Departure::Complete
    }

    /// Begins a transfer, unless one is under way, and returns the transferee. Successors are tried
    /// in turn, the one with the longest log first, since any of them may be unable to lead too.
    pub(super) fn transfer_leadership(&mut self, successors: &[MemberId]) -> Option<MemberId> {
        if !self.driver.status().is_leader || !self.driver.takes_proposals() {
            return None;
        }
        let own = self.driver.member();
        let matched = |id: MemberId| Some((self.driver.progress(id).ok()?.0, id));
        let others = successors.iter().copied().filter(|id| *id != own);
        let mut ranked: Vec<(u64, MemberId)> = others.filter_map(matched).collect();
        // One that has not responded in this term may be down.
        ranked.retain(|(matched, _)| *matched > 0);
        ranked.sort_by_key(|&successor| Reverse(successor));
        let (_, successor) = ranked[self.transfers.checked_rem(ranked.len())?];
        self.transfers += 1;
        self.driver.transfer_leader(successor);
        Some(successor)
    }
}
