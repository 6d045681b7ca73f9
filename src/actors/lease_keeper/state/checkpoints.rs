//! Lease checkpoints: log entries with the remaining TTLs, from which the next leader starts (etcd
//! v3.5.17 `lease/lessor.go` checkpointScheduledLeases).

use super::{LeaseState, Terms};
use rusd_base::ids::LeaseId;
use rusd_base::limits::{LEASE_CHECKPOINTS_PER_ENTRY_MAX, LEASE_CHECKPOINTS_PER_LOOK_MAX};
use rusd_pb::etcdserverpb as rpc;
use rusd_state::lease::LeaseReader;
use rusd_state::lease::schedule::{Checkpointed, Granted};
use std::time::Duration;

/// Interval of checkpoints (etcd v3.5.17 `lease/lessor.go` defaultLeaseCheckpointInterval).
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The leases that a schedule starts from.
///
/// A restart or a snapshot loses checkpoints that are not persisted, while other members may still
/// have them and would go by them as leaders. So a lease that may have one gets one of its whole
/// TTL. That shortens nothing, and its next renewal clears it everywhere. No member checkpoints a
/// lease whose TTL is within the interval (etcd v3.5.17 `lease/lessor.go`
/// scheduleCheckpointIfNeeded).
pub(super) fn stored_leases(leases: &LeaseReader, terms: Terms) -> Vec<Granted> {
    let mut granted = leases.granted();
    let Some(interval) = terms.checkpoint_interval else { return granted };
    let is_long = |lease: &Granted| Duration::from_secs(lease.ttl.unsigned_abs()) > interval;
    for lease in granted.iter_mut().filter(|lease| lease.remaining == 0 && is_long(lease)) {
        lease.remaining = lease.ttl;
    }
    granted
}

impl LeaseState {
    /// Handles a checkpoint that StoreActor has applied. `remaining` is in seconds; 0 clears it.
    pub(super) fn checkpointed(&mut self, id: LeaseId, remaining: i64) {
        match self.schedule.checkpointed(id, remaining, self.raft.clock().now()) {
            Checkpointed::Noted => {}
            Checkpointed::Renewed(ttl) => self.answer_waiting(id, Ok(ttl)),
            Checkpointed::Outdated => self.clear_checkpoint(id),
        }
    }

    /// Proposes the checkpoints that are due, [`LEASE_CHECKPOINTS_PER_LOOK_MAX`] at most.
    pub(super) fn checkpoint_due(&mut self) {
        let now = self.raft.clock().now();
        let due = self.schedule.take_checkpoints(now, LEASE_CHECKPOINTS_PER_LOOK_MAX);
        self.propose_checkpoints(&due);
    }

    /// Proposes to clear a renewed lease's checkpoint, or a later leader would expire it early.
    pub(super) fn clear_checkpoint(&self, id: LeaseId) {
        self.propose_checkpoints(&[(id, 0)]);
    }

    /// Repeats the proposals to clear a checkpoint that have not been applied in time.
    pub(super) fn clear_lost(&mut self) {
        let now = self.raft.clock().now();
        let lost: Vec<(LeaseId, i64)> = self
            .waiting
            .keys()
            .filter(|id| self.schedule.clears_again(**id, now))
            .map(|id| (*id, 0))
            .collect();
        self.propose_checkpoints(&lost);
    }

    fn propose_checkpoints(&self, checkpoints: &[(LeaseId, i64)]) {
        if checkpoints.is_empty() {
            return;
        }
        let entry = |some: &[(LeaseId, i64)]| {
            let checkpoint = |&(id, remaining_ttl): &(LeaseId, i64)| rpc::LeaseCheckpoint {
                id: id.0,
                remaining_ttl,
            };
            let checkpoints = some.iter().map(checkpoint).collect();
            rpc::InternalRaftRequest {
                lease_checkpoint: Some(rpc::LeaseCheckpointRequest { checkpoints }),
                ..rpc::InternalRaftRequest::default()
            }
        };
        let entries = checkpoints.chunks(LEASE_CHECKPOINTS_PER_ENTRY_MAX).map(entry).collect();
        self.raft.submit_as_leader(self.term, entries);
    }
}
