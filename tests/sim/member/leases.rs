//! LeaseKeeper's timer, and the way of its proposals to Raft.

use super::{Process, Task};
use crate::bug::Bug;
use prost::Message as _;
use rusd::simulation::RaftRequest;
use rusd_base::clock::Clock as _;
use rusd_base::ids::LeaseId;
use rusd_pb::etcdserverpb::InternalRaftRequest;

impl Process {
    pub(super) fn on_lease_timer(&mut self) {
        if self.facts.bug == Some(Bug::RevokesByAnyone) {
            self.forward_lease_proposals();
        }
        let delay = self.leases.on_timer().as_micros() as u64 + 1;
        self.runtime.post_after(delay, Task::LeaseTimer(self.restarts));
    }

    /// The next proposals of LeaseKeeper, and their term.
    fn take_lease_proposals(&mut self) -> Option<(u64, Vec<InternalRaftRequest>)> {
        let RaftRequest::ProposeAsLeader { term, payloads } = self.lease_requests.take()? else {
            unreachable!("LeaseKeeper makes no other request");
        };
        let decode = |payload| InternalRaftRequest::decode(payload).unwrap();
        Some((term, payloads.into_iter().map(decode).collect()))
    }

    /// Gives Raft what LeaseKeeper has proposed, unless a fault drops it.
    pub(super) fn pass_on_lease_proposals(&mut self) {
        while let Some((term, requests)) = self.take_lease_proposals() {
            let has_no_room = self.facts.bug == Some(Bug::LostRevokesStayInFlight)
                && self.revokes_fill_the_limit(term, &requests);
            if !has_no_room && !self.ports.conditions.drops_proposals {
                self.handle.submit_as_leader(term, requests);
            }
        }
    }

    /// Whether the revokes in flight had reached their limit before these, which it then counts.
    fn revokes_fill_the_limit(&mut self, term: u64, requests: &[InternalRaftRequest]) -> bool {
        let (leases, limit) = (&self.lessor.leases, self.facts.revokes_in_flight_max());
        self.revoking.retain(|(of, id)| *of == term && leases.get(LeaseId(*id)).is_some());
        let weights = self.revoking.iter().map(|(_, id)| leases.count_keys(LeaseId(*id), limit));
        let is_full = weights.map(|keys| keys.max(1)).sum::<usize>() >= limit;
        self.revoking.extend(requests.iter().filter_map(|it| Some((term, it.lease_revoke?.id))));
        is_full
    }

    /// Proposes what earlier timers have queued as any client would, so another leader may take it.
    fn forward_lease_proposals(&mut self) {
        let ticked_at = self.state().raft.ticked_at();
        let is_raft_paused = ticked_at
            .is_none_or(|at| self.runtime.now() > at + 2 * self.handle.timing().tick_interval);
        while !is_raft_paused && let Some((_, requests)) = self.take_lease_proposals() {
            requests.into_iter().for_each(|request| _ = self.handle.submit(request, None));
        }
    }
}
