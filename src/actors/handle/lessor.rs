//! Renewals and remaining times of leases. Only the leader knows deadlines, so a follower forwards.
//!
//! DEVIATION: etcd 3.5 first waits up to a second until all committed entries are applied (v3.5.17
//! `v3_server.go` LeaseRenew). rusd's followers commit ahead of a leader with a slow disk, so a
//! call waits only for entries that concern its lease.

use super::LeaderClient;
use crate::actors::lease_keeper::handle::LeaseHandle;
use crate::actors::raft::handle::RaftHandle;
use futures_util::FutureExt as _;
use rusd_base::error::{Error, Result};
use rusd_base::ids::LeaseId;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_rafthttp::Priority;
use rusd_state::lease::renewals::Renewals;
use rusd_state::lease::{LeaseReader, TTL_MAX};
use std::pin::pin;
use std::sync::Arc;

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
    /// Returns the new TTL in seconds, or `LeaseNotFound`. A follower forwards with `priority`.
    pub async fn renew(
        &self,
        id: LeaseId,
        leader: &LeaderClient,
        priority: Priority,
    ) -> Result<i64> {
        let attempt = || async {
            match self.renew_here(id).await {
                Err(Error::NotLeader) => {
                    let pool = leader.pool.with_priority(priority);
                    leader.forward(|urls| async move { pool.renew(&urls, id.0).await }).await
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
                    let pool = &leader.pool;
                    leader
                        .forward(|urls| async move { pool.time_to_live(&urls, request).await })
                        .await
                }
                result => Some(result),
            }
        };
        leader.retry(attempt).await
    }

    /// As [`Lessor::renew`], but `NotLeader` on a follower.
    pub async fn renew_here(&self, id: LeaseId) -> Result<i64> {
        if !self.raft.state().raft.status().is_leader {
            return Err(Error::NotLeader);
        }
        let mut lookup = pin!(self.await_lease(id));
        let new_ttl = match lookup.as_mut().now_or_never() {
            Some(Ok(new_ttl)) => new_ttl,
            delayed => {
                // The renewal has arrived, so nothing that delays its response may cost the lease.
                // A later deadline is safe even on a deposed leader.
                if self.extend_live(id).is_none() {
                    self.keeper.extend(id);
                }
                if let Some(failed) = delayed { failed? } else { lookup.await? }
            }
        };
        let ttl = match new_ttl.or_else(|| self.extend_live(id)) {
            Some(ttl) => ttl,
            None => self.keeper.renew(id).await?,
        };
        metrics().lease_renewed.inc();
        Ok(ttl)
    }

    /// Renews a lease without a message, and returns its TTL. `None` if LeaseKeeper has to do it.
    fn extend_live(&self, id: LeaseId) -> Option<i64> {
        // The table is the first to know that a lease is revoked.
        self.leases.get(id).filter(|ttl| self.renewals.renew(id, *ttl, self.raft.clock().now()))
    }

    async fn time_to_live_here(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Result<rpc::LeaseTimeToLiveResponse> {
        let (id, state) = (LeaseId(request.id), self.raft.state());
        // Any entry may attach a key, and only apply knows the TTL that a grant gets.
        if self.await_lease(id).await?.is_some() || request.keys {
            state.wait_applied(state.raft.status().committed).await?;
        }
        let (granted_ttl, ttl) = self.keeper.remaining(id).await?;
        let keys = if request.keys { self.leases.keys(id) } else { Vec::new() };
        Ok(rpc::LeaseTimeToLiveResponse { header: None, id: id.0, ttl, granted_ttl, keys })
    }

    /// Waits until LeaseKeeper can answer for the lease; `NotLeader` if it may not.
    ///
    /// Does not wait for a new lease whose grant is committed, and returns its requested TTL. Its
    /// time begins when the grant is applied, so it lasts at least that long.
    async fn await_lease(&self, id: LeaseId) -> Result<Option<i64>> {
        let (raft, state) = (&self.raft, self.raft.state());
        // A leader that cannot serve is about to transfer its leadership.
        let require_leadership = || match state.raft.status().is_leader {
            true => state.require_active().map_err(|_| Error::NotLeader),
            false => Err(Error::NotLeader),
        };
        require_leadership()?;
        if state.leads_alone() {
            return Ok(None);
        }
        // A client that is told "not found" drops its session, so first confirm that no later
        // leader has granted the lease.
        if raft.has_missed_ticks() || self.leases.get(id).is_none() {
            raft.read_index().await.map_err(|_| Error::NotLeader)?;
            require_leadership()?;
        }
        let Some(entry) = state.raft.unapplied_leases.get(id, state.store.applied_index()) else {
            return Ok(None);
        };
        let is_valid = entry.granted_ttl.is_some_and(|ttl| (1..=TTL_MAX).contains(&ttl));
        if is_valid && self.leases.get(id).is_none() && state.store.alarms().is_empty() {
            return Ok(entry.granted_ttl);
        }
        state.wait_applied(entry.index).await.map_err(|_| Error::NotLeader)?;
        require_leadership().map(|()| None)
    }
}
