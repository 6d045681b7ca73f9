//! LeaseKeeper's record of the expiries that it has proposed. In the log an expiry looks like any
//! other revocation, and once it is applied the lease's keys are gone.

use crate::actors::handle::lease::{ExpiredLease, ExpiryListener, LeaseKeys};
use rusd_base::error::Result;
use rusd_base::ids::LeaseId;
use rusd_pb::raftpb::Entry;
use rusd_state::apply::Reply;
use rusd_state::lease::LeaseReader;
use rusd_state::replica::EntryContent;
use std::collections::HashMap;

/// An applied entry that revoked a lease.
#[derive(Clone, Copy, Debug)]
pub struct AppliedRevoke {
    id: LeaseId,
    term: u64,
    revision: i64,
}

impl AppliedRevoke {
    pub(crate) fn new(
        entry: &Entry,
        content: &EntryContent,
        result: &Result<Reply>,
    ) -> Option<Self> {
        let (Ok(Reply::LeaseRevoke(response)), EntryContent::V3(request)) = (result, content)
        else {
            return None;
        };
        let id = LeaseId(request.lease_revoke?.id);
        Some(AppliedRevoke { id, term: entry.term, revision: response.header?.revision })
    }
}

/// Expiries that are proposed and not applied. There are at most `LEASE_REVOKES_IN_FLIGHT_MAX`.
pub(super) struct PendingExpiries {
    listener: ExpiryListener,
    term: u64,
    keys: HashMap<LeaseId, LeaseKeys>,
}

impl PendingExpiries {
    pub(super) fn new(listener: ExpiryListener) -> PendingExpiries {
        PendingExpiries { listener, term: 0, keys: HashMap::new() }
    }

    pub(super) fn proposed(&mut self, term: u64, ids: &[LeaseId], leases: &LeaseReader) {
        // A leader proposes only after it has applied all entries of earlier terms.
        if std::mem::replace(&mut self.term, term) != term {
            self.keys.clear();
        }
        for id in ids {
            // An expiry may be proposed again just as its first proposal is applied.
            if leases.get(*id).is_some() {
                self.keys.entry(*id).or_insert_with(|| LeaseKeys::of(leases, *id));
            }
        }
    }

    pub(super) fn applied(&mut self, AppliedRevoke { id, term, revision }: AppliedRevoke) {
        // In another term, the proposal was lost and someone else has revoked the lease.
        if let Some(keys) = self.keys.remove(&id).filter(|_| term == self.term) {
            (self.listener)(ExpiredLease { id, keys, revision });
        }
    }
}
