//! Renewals and remaining times of leases. Only the leader knows deadlines, so a follower forwards.

use super::LeaderClient;
use crate::actors::lease_keeper::LeaseHandle;
use crate::actors::raft::RaftHandle;
use rusd_base::error::{Error, Result};
use rusd_base::ids::LeaseId;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::lease::LeaseReader;
use rusd_state::lease::renewals::Renewals;
use std::sync::Arc;
use std::time::Duration;

/// How long a call waits for committed entries to be applied (etcd v3.5.17 applyTimeout).
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader that has missed this many ticks confirms its leadership before it answers (etcd
/// v3.5.17 `server.go` ensureLeadership).
const QUIET_TICKS_MAX: u32 = 3;

/// The lease calls that do not go through the log.
#[derive(Clone)]
pub struct Lessor {
    pub keeper: LeaseHandle,
    pub leases: LeaseReader,
    /// The deadlines of live leases, which a renewal extends without a message.
    pub renewals: Arc<Renewals>,
    pub raft: RaftHandle,
}

impl Lessor {
    /// Returns the new TTL in seconds, or `LeaseNotFound`.
    pub async fn renew(&self, id: LeaseId, leader: &LeaderClient) -> Result<i64> {
        let attempt = || async {
            match self.renew_here(id).await {
                Err(Error::NotLeader) => {
                    unless_lost(leader.pool.renew(&leader.urls()?, id.0).await)
                }
                result => Some(result),
            }
        };
        leader.retry(attempt).await
    }

    pub async fn time_to_live(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
        leader: &LeaderClient,
    ) -> Result<rpc::LeaseTimeToLiveResponse> {
        let attempt = || async {
            match self.time_to_live_here(request).await {
                Err(Error::NotLeader) => {
                    unless_lost(leader.pool.time_to_live(&leader.urls()?, request).await)
                }
                result => Some(result),
            }
        };
        leader.retry(attempt).await
    }

    /// As [`Lessor::renew`], but `NotLeader` on a follower.
    pub async fn renew_here(&self, id: LeaseId) -> Result<i64> {
        self.require_leadership(id).await?;
        // The table is the first to know that a lease is revoked.
        if let Some(ttl) = self.leases.get(id)
            && self.renewals.renew(id, ttl, self.raft.clock().now())
        {
            metrics().lease_renewed.inc();
            return Ok(ttl);
        }
        self.keeper.renew(id).await
    }

    async fn time_to_live_here(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Result<rpc::LeaseTimeToLiveResponse> {
        let id = LeaseId(request.id);
        self.require_leadership(id).await?;
        let (granted_ttl, ttl) = self.keeper.remaining(id).await?;
        let keys = if request.keys { self.leases.keys(id) } else { Vec::new() };
        Ok(rpc::LeaseTimeToLiveResponse { header: None, id: id.0, ttl, granted_ttl, keys })
    }

    /// `NotLeader` unless this member may answer for the lease.
    async fn require_leadership(&self, id: LeaseId) -> Result<()> {
        let (raft, state) = (&self.raft, self.raft.state());
        // A leader that cannot serve is about to transfer its leadership.
        if !state.raft.standing().is_leader || state.require_active().is_err() {
            return Err(Error::NotLeader);
        }
        if !state.leads_alone() {
            let quiet = state.raft.ticked_at().map(|at| raft.clock().now().duration_since(at));
            if quiet.is_none_or(|quiet| quiet > QUIET_TICKS_MAX * raft.timing().tick_interval) {
                raft.read_index().await.map_err(|_| Error::NotLeader)?;
            }
            let standing = state.raft.standing();
            if !standing.is_leader {
                return Err(Error::NotLeader);
            }
            let applied =
                tokio::time::timeout(APPLY_TIMEOUT, state.wait_applied(standing.committed));
            applied.await.map_err(|_| Error::TimeoutWaitAppliedIndex)??;
        }
        // A client that is told "not found" drops its session, so first confirm that no later
        // leader has granted the lease.
        if self.leases.get(id).is_none() {
            raft.linearizable_read().await.map_err(|_| Error::NotLeader)?;
        }
        Ok(())
    }
}

/// `None` if the call has not reached a leader, and is to be repeated.
fn unless_lost<T>(result: Result<T>) -> Option<Result<T>> {
    let is_lost = matches!(result, Err(Error::NotLeader | Error::NoLeader | Error::Timeout));
    (!is_lost).then_some(result)
}
