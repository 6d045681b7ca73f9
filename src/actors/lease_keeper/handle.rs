//! The way to LeaseKeeper.

use super::expiries::AppliedRevoke;
use super::messages::ToLeaseKeeper;
use crate::actors::mailbox::Mailbox;
use rusd_base::error::{Error, Result};
use rusd_base::ids::LeaseId;
use rusd_state::lease::Change;
use tokio::sync::oneshot;

/// LeaseKeeper's handle. See [`ToLeaseKeeper`] for what each call means. If the actor is restarted
/// during a call, the result is `NotLeader`, after which callers try again.
#[derive(Clone)]
pub struct LeaseHandle(Mailbox<ToLeaseKeeper>);

impl LeaseHandle {
    pub fn new(mailbox: impl Into<Mailbox<ToLeaseKeeper>>) -> LeaseHandle {
        LeaseHandle(mailbox.into())
    }

    pub async fn renew(&self, id: LeaseId) -> Result<i64> {
        let (reply, ttl) = oneshot::channel();
        self.0.send(ToLeaseKeeper::Renew { id, reply });
        ttl.await.unwrap_or(Err(Error::NotLeader))
    }

    /// Renews a lease without waiting for the result.
    pub(crate) fn extend(&self, id: LeaseId) {
        let (reply, _) = oneshot::channel();
        self.0.send(ToLeaseKeeper::Renew { id, reply });
    }

    pub async fn remaining(&self, id: LeaseId) -> Result<(i64, i64)> {
        let (reply, times) = oneshot::channel();
        self.0.send(ToLeaseKeeper::Remaining { id, reply });
        times.await.unwrap_or(Err(Error::NotLeader))
    }

    pub async fn by_deadline(&self) -> Vec<i64> {
        let (reply, ids) = oneshot::channel();
        self.0.send(ToLeaseKeeper::ByDeadline(reply));
        ids.await.unwrap_or_default()
    }

    pub fn changed(&self, changes: Vec<Change>) {
        self.0.send(ToLeaseKeeper::Changes(changes));
    }

    pub fn revokes_applied(&self, revokes: Vec<AppliedRevoke>) {
        self.0.send(ToLeaseKeeper::Revokes(revokes));
    }

    pub fn promoted(&self, term: u64) {
        self.0.send(ToLeaseKeeper::Promoted(term));
    }

    pub fn demoted(&self, term: u64) {
        self.0.send(ToLeaseKeeper::Demoted(term));
    }

    pub fn restored(&self) {
        self.0.send(ToLeaseKeeper::Restored);
    }
}
