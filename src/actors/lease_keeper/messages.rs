//! What LeaseKeeper receives.

use super::expiries::AppliedRevoke;
use actix::Message;
use rusd_base::error::Result;
use rusd_base::ids::LeaseId;
use rusd_state::lease::Change;
use tokio::sync::oneshot;

/// A message for LeaseKeeper.
#[derive(Message)]
#[rtype(result = "()")]
pub enum ToLeaseKeeper {
    /// What a batch of entries did to leases, in order.
    Changes(Vec<Change>),
    /// The revocations in a batch of entries.
    Revokes(Vec<AppliedRevoke>),
    /// This member leads in this term and has applied everything before its leadership.
    Promoted(u64),
    /// This member no longer leads in this term.
    Demoted(u64),
    /// The leases are those of a leader's snapshot.
    Restored,
    /// Starts a lease's time anew; its TTL in seconds.
    Renew { id: LeaseId, reply: oneshot::Sender<Result<i64>> },
    /// TTL and remaining time of a lease, in seconds.
    Remaining { id: LeaseId, reply: oneshot::Sender<Result<(i64, i64)>> },
    /// All leases, the first to end first.
    ByDeadline(oneshot::Sender<Vec<i64>>),
}
