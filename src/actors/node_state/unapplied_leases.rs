//! The grants and revokes that the leader has committed and not applied.
//!
//! Followers commit without a leader whose disk is slow, and respond to their clients. A renewal at
//! the leader has to respect those entries, but must not wait for all others as well.

use parking_lot::Mutex;
use prost::Message;
use rusd_base::ids::LeaseId;
use rusd_pb::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use rusd_pb::raftpb::{Entry, EntryType};
use std::collections::HashMap;

/// The fields of `InternalRaftRequest` that create or end a lease. Decoding skips the others.
#[derive(Message)]
struct LeaseRequest {
    #[prost(message, optional, tag = "8")]
    grant: Option<LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    revoke: Option<LeaseRevokeRequest>,
}

/// What committed entries are about to do to one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnappliedLease {
    /// The index of the last such entry.
    pub index: u64,
    /// The requested TTL in seconds, if the only such entry is a grant.
    pub granted_ttl: Option<i64>,
}

/// See the module. It has at most one item for each entry that was unapplied at the last tick.
#[derive(Default)]
pub struct UnappliedLeases(Mutex<HashMap<LeaseId, UnappliedLease>>);

impl UnappliedLeases {
    /// `None` if no committed entry above `applied` grants or revokes the lease.
    pub fn get(&self, id: LeaseId, applied: u64) -> Option<UnappliedLease> {
        self.0.lock().get(&id).copied().filter(|lease| lease.index > applied)
    }

    /// Adds the grants and revokes among committed `entries`.
    pub(super) fn record(&self, entries: &[Entry], applied: u64) {
        for entry in entries.iter().filter(|it| it.get_entry_type() == EntryType::EntryNormal) {
            let (id, ttl) = match LeaseRequest::decode(&entry.data[..]) {
                Ok(LeaseRequest { grant: Some(grant), .. }) => (LeaseId(grant.id), Some(grant.ttl)),
                Ok(LeaseRequest { revoke: Some(revoke), .. }) => (LeaseId(revoke.id), None),
                _ => continue,
            };
            let granted_ttl = ttl.filter(|_| self.get(id, applied).is_none());
            self.0.lock().insert(id, UnappliedLease { index: entry.index, granted_ttl });
        }
    }

    /// Drops the entries up to `applied`.
    pub(super) fn prune(&self, applied: u64) {
        self.0.lock().retain(|_, lease| lease.index > applied);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_pb::etcdserverpb::{InternalRaftRequest, PutRequest};

    #[test]
    fn unapplied_leases_follow_grants_and_revokes_until_they_are_applied() {
        let none = InternalRaftRequest::default;
        let grant = |id| InternalRaftRequest {
            lease_grant: Some(LeaseGrantRequest { id, ttl: 5 }),
            ..none()
        };
        let revoke =
            |id| InternalRaftRequest { lease_revoke: Some(LeaseRevokeRequest { id }), ..none() };
        let put =
            InternalRaftRequest { put: Some(PutRequest { lease: 4, ..<_>::default() }), ..none() };
        let requests = [grant(1), revoke(2), revoke(3), grant(3), put];
        let entries = requests.iter().zip(1..).map(|(request, index)| Entry {
            index,
            data: request.encode_to_vec().into(),
            ..Entry::default()
        });
        let leases = UnappliedLeases::default();
        leases.record(&Vec::from_iter(entries), 0);
        let all = |applied| {
            [1, 2, 3, 4]
                .map(|id| leases.get(LeaseId(id), applied).map(|it| (it.index, it.granted_ttl)))
        };
        assert_eq!(all(0), [Some((1, Some(5))), Some((2, None)), Some((4, None)), None]);
        assert_eq!(all(3), [None, None, Some((4, None)), None]);
        leases.prune(4);
        assert_eq!(all(0), [None; 4]);
    }
}
