//! How long an earlier leader can still renew leases after this member was elected.
//!
//! Renewals need no quorum. A leader that is cut off grants them until check-quorum deposes it, up
//! to two election timeouts after its last contact. etcd's extension of one election timeout relies
//! on the election having taken the other. That is not so after a fast failover or a leadership
//! transfer, and the winner cannot know when its voters last heard from the old leader. So it
//! allows for both timeouts, unless every other voter has acknowledged an entry in the new term.

use crate::actors::raft::handle::{CHECK_QUORUM_TIMEOUTS, RaftHandle};
use rusd_base::error::Result;
use rusd_base::ids::MemberId;
use std::time::{Duration, Instant};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// A voter's match index and the leader's.
type ProgressReply = oneshot::Receiver<Result<(u64, u64)>>;

/// The voters that may still believe that they lead.
pub(super) struct Predecessor {
    /// Each has at most one request to RaftActor open.
    unconfirmed: Vec<(MemberId, Option<ProgressReply>)>,
    deadline: Instant,
}

impl Predecessor {
    /// For a member that was promoted at `now`.
    pub(super) fn new(raft: &RaftHandle, now: Instant, election_timeout: Duration) -> Predecessor {
        let voters = raft.state().store.members().conf_state().voters.into_iter().map(MemberId);
        Predecessor {
            unconfirmed: voters
                .filter(|id| *id != raft.state().member_id)
                .map(|id| (id, None))
                .collect(),
            deadline: now + CHECK_QUORUM_TIMEOUTS * election_timeout,
        }
    }

    /// The last time at which another member can have renewed a lease, as far as is known. Call it
    /// periodically until that time has passed.
    pub(super) fn renews_until(&mut self, raft: &RaftHandle, now: Instant) -> Instant {
        self.unconfirmed.retain_mut(|(_, reply)| match reply.as_mut().map(|it| it.try_recv()) {
            // Raft resets the match index in each term.
            Some(Ok(Ok((matched, _)))) if matched > 0 => false,
            Some(Err(TryRecvError::Empty)) => true,
            _ => {
                *reply = None;
                true
            }
        });
        if self.unconfirmed.is_empty() {
            return now.min(self.deadline);
        }
        for (member, open) in self.unconfirmed.iter_mut().filter(|(_, open)| open.is_none()) {
            // A request that does not fit into the queue is repeated by the next call.
            *open = raft.progress(*member).ok();
        }
        self.deadline
    }
}
