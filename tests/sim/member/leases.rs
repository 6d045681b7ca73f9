//! LeaseKeeper's part.

use super::{Deed, Env, Life};
use crate::bug::Bug;
use bytes::Bytes;
use rusd_base::ids::LeaseId;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::lease::schedule::Renewal;
use std::collections::BTreeMap;

/// Expired leases that are asked to be revoked at a time.
const REVOKES_MAX: usize = 8;

impl Life {
    /// Asks for the end of leases whose time is over. That raft waits for its disk does not matter.
    pub fn revoke_expired(&mut self, env: &mut Env<'_>) {
        if !self.schedule.is_leading() || !self.has_store() {
            return;
        }
        let room = REVOKES_MAX.saturating_sub(self.schedule.revoking_weight());
        let expired = self.schedule.take_expired(env.now, room, |_| 1);
        let payloads: Vec<Bytes> = expired.into_iter().map(|id| self.revoke(id)).collect();
        if env.bug == Some(Bug::RevokesByAnyone) {
            // By the time they are proposed somebody else may lead, and takes them.
            payloads.into_iter().for_each(|payload| env.tell(Deed::Propose(payload)));
        } else if !payloads.is_empty() {
            env.tell(Deed::ProposeAsLeader(self.promoted, payloads));
        }
    }

    fn revoke(&mut self, id: LeaseId) -> Bytes {
        let mut request = rpc::InternalRaftRequest {
            header: Some(rpc::RequestHeader { id: self.draw(), ..rpc::RequestHeader::default() }),
            lease_revoke: Some(rpc::LeaseRevokeRequest { id: id.0 }),
            ..rpc::InternalRaftRequest::default()
        };
        self.sign_as_root(&mut request);
        prost::Message::encode_to_vec(&request).into()
    }

    /// A lease's time starts anew, if this member leads; its TTL.
    pub fn renew(&mut self, id: LeaseId, env: &Env<'_>) -> bool {
        matches!(self.schedule.renew(id, env.now), Renewal::Renewed(_))
    }

    /// Leases that are there, and their TTLs.
    pub fn leases(&self) -> BTreeMap<i64, i64> {
        let granted = self.replica.state.machine.lease_reader().granted();
        granted.into_iter().map(|granted| (granted.id.0, granted.ttl)).collect()
    }
}
