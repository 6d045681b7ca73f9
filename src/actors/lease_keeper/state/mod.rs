//! LeaseKeeper's deadlines, and what it does with each message. It needs no runtime.

mod checkpoints;
#[cfg(test)]
mod tests;

pub use checkpoints::CHECKPOINT_INTERVAL;

use self::checkpoints::stored_leases;
use super::expiries::PendingExpiries;
use super::messages::ToLeaseKeeper;
use crate::actors::handle::lease::ExpiryListener;
use crate::actors::raft::handle::{CHECK_QUORUM_TIMEOUTS, RaftHandle};
use rusd_base::error::{Error, Result};
use rusd_base::failpoint;
use rusd_base::ids::LeaseId;
use rusd_base::limits::{LEASE_REVOKES_IN_FLIGHT_MAX, LEASE_REVOKES_PER_SECOND_MAX};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::lease::renewals::Renewals;
use rusd_state::lease::schedule::{Renewal, Schedule};
use rusd_state::lease::{Change, LeaseReader};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How often expired leases are looked for (etcd v3.5.17 `lease/lessor.go` expiry loop).
pub(super) const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often while more have expired than may be revoked at once: a write of someone else waits
/// behind what one such look proposes.
const WAVE_INTERVAL: Duration = Duration::from_millis(4);

/// What the flags say about leases.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// The election timeout. A new leader gives every lease this much more, since it may have
    /// missed renewals.
    pub extension: Duration,
    /// How long after a grant or a checkpoint the next checkpoint is due; none are made without.
    pub checkpoint_interval: Option<Duration>,
}

/// Who waits for the renewal of one lease.
type Waiters = Vec<oneshot::Sender<Result<i64>>>;

/// LeaseKeeper's state.
pub struct LeaseState {
    schedule: Schedule,
    /// Counts the keys that a revoke has to delete.
    leases: LeaseReader,
    /// Renewals of leases whose revoke, or the removal of whose checkpoint, is on the way: answered
    /// when it has come through, or when leadership ends, so that the lease is renewed at the next
    /// leader.
    waiting: BTreeMap<LeaseId, Waiters>,
    term: u64,
    /// Until when an earlier leader may renew leases; `None` once none can.
    predecessor_deadline: Option<Instant>,
    /// When revokes were last proposed.
    revoked_at: Instant,
    revokes_in_flight_max: usize,
    /// When all leases are next checked. In between, only an expiry wave goes on.
    next_look: Instant,
    /// `None` if nobody listens.
    expiries: Option<PendingExpiries>,
    terms: Terms,
    raft: RaftHandle,
}

impl LeaseState {
    /// Starts from the published leases. What StoreActor told and this has not yet seen is in the
    /// view already, and comes again without harm. Where this member leads and was promoted, every
    /// lease gets its time anew, as after an election. Most renewals pass it by, by way of
    /// `renewals`.
    pub fn new(
        leases: &LeaseReader,
        terms: Terms,
        renewals: Arc<Renewals>,
        raft: RaftHandle,
    ) -> LeaseState {
        let now = raft.clock().now();
        let mut keeper = LeaseState {
            schedule: Schedule::new(
                stored_leases(leases, terms),
                terms.checkpoint_interval,
                renewals,
            ),
            leases: leases.clone(),
            waiting: BTreeMap::new(),
            term: 0,
            predecessor_deadline: None,
            revoked_at: now,
            revokes_in_flight_max: LEASE_REVOKES_IN_FLIGHT_MAX,
            next_look: now + EXPIRY_INTERVAL,
            expiries: None,
            terms,
            raft,
        };
        if let Some(term) = keeper.raft.state().promoted_term() {
            keeper.promote(term);
        }
        keeper
    }

    /// Replaces [`LEASE_REVOKES_IN_FLIGHT_MAX`], so that a few leases can reach it.
    #[cfg(feature = "simulation")]
    pub fn with_revokes_in_flight_max(self, revokes_in_flight_max: usize) -> LeaseState {
        LeaseState { revokes_in_flight_max, ..self }
    }

    /// Takes over what the state before a panic has proposed, since that may still commit.
    pub fn inherit(&mut self, panicked: &LeaseState) {
        self.schedule.inherit_proposals(&panicked.schedule);
    }

    /// Reports each lease that this member expires to `listener`.
    pub fn set_listener(&mut self, listener: ExpiryListener) {
        self.expiries = Some(PendingExpiries::new(listener));
    }

    fn promote(&mut self, term: u64) {
        let now = self.raft.clock().now();
        if self.schedule.promote(term, now, self.terms.extension) {
            self.release_waiting();
            self.term = term;
            self.predecessor_deadline = Some(now + CHECK_QUORUM_TIMEOUTS * self.terms.extension);
            self.check_predecessor();
        }
    }

    /// Tells the schedule how long an earlier leader can still renew leases.
    ///
    /// Renewals need no quorum. A leader that is cut off grants them until check-quorum deposes it,
    /// up to two election timeouts after its last contact. etcd's extension of one election timeout
    /// relies on the election having taken the other. That is not so after a fast failover or a
    /// leadership transfer, and the winner cannot know when its voters last heard from the old
    /// leader. So it allows for both timeouts, unless every other voter has responded in its term.
    fn check_predecessor(&mut self) {
        let Some(deadline) = self.predecessor_deadline else { return };
        let is_undisputed = self.raft.state().raft.undisputed_term() == self.term;
        // Read second, so that it is no earlier than the last voter's response.
        let now = self.raft.clock().now();
        let until = if is_undisputed { now.min(deadline) } else { deadline };
        self.schedule.allow_predecessor_until(until);
        if until <= now {
            self.predecessor_deadline = None;
        }
    }

    /// What is on the way belongs to a leadership that is over.
    fn release_waiting(&mut self) {
        for reply in std::mem::take(&mut self.waiting).into_values().flatten() {
            let _ = reply.send(Err(Error::NotLeader));
        }
    }

    fn renew(&mut self, id: LeaseId, reply: oneshot::Sender<Result<i64>>) {
        let answer = match self.schedule.renew(id, self.raft.clock().now()) {
            Renewal::NotLeading => Err(Error::NotLeader),
            Renewal::Absent => Err(Error::LeaseNotFound),
            Renewal::Renewed(ttl) => Ok(ttl),
            Renewal::Revoking => return self.waiting.entry(id).or_default().push(reply),
            Renewal::Clearing { ask } => {
                self.waiting.entry(id).or_default().push(reply);
                if ask {
                    self.clear_checkpoint(id);
                }
                return;
            }
        };
        let _ = reply.send(answer);
    }

    fn remaining(&self, id: LeaseId) -> Result<(i64, i64)> {
        if !self.schedule.is_leading() {
            return Err(Error::NotLeader);
        }
        let (ttl, left) =
            self.schedule.remaining(id, self.raft.clock().now()).ok_or(Error::LeaseNotFound)?;
        Ok((ttl, i64::try_from(left.as_secs()).unwrap_or(i64::MAX)))
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Granted { id, ttl } => self.schedule.granted(id, ttl, self.raft.clock().now()),
            Change::Revoked { id } => self.revoked(id),
            Change::Checkpointed { id, remaining } => self.checkpointed(id, remaining),
        }
    }

    fn answer_waiting(&mut self, id: LeaseId, answer: Result<i64>) {
        for reply in self.waiting.remove(&id).into_iter().flatten() {
            let _ = reply.send(answer);
        }
    }

    fn revoked(&mut self, id: LeaseId) {
        // It was this member that asked for it, because the time was over.
        if self.schedule.revoked(id) {
            metrics().lease_expired.inc();
        }
        self.answer_waiting(id, Err(Error::LeaseNotFound));
    }

    /// Whether this member may expire and checkpoint leases. Without a store it refuses renewals,
    /// so its deadlines mean nothing.
    fn leads(&self) -> bool {
        let state = self.raft.state();
        let standing = state.raft.status();
        self.schedule.is_leading()
            && standing.is_leader
            && standing.term == self.term
            && state.require_store().is_ok()
    }

    fn look(&mut self) {
        failpoint::hit(failpoint::LEASE_LOOK);
        self.waiting.retain(|_, renewals| {
            renewals.retain(|reply| !reply.is_closed());
            !renewals.is_empty()
        });
        if self.leads() {
            self.check_predecessor();
            self.revoke_expired();
            self.checkpoint_due();
            self.clear_lost();
        }
    }

    /// As many as the time since the last ones allows, within what may be on the way: an expiry
    /// wave goes fast, and leaves room for others, on members that apply more slowly too.
    fn revoke_expired(&mut self) {
        let now = self.raft.clock().now();
        let micros = now.saturating_duration_since(self.revoked_at).as_micros();
        self.revoked_at = now;
        let allowed = usize::try_from(micros).unwrap_or(usize::MAX);
        let allowed = allowed.saturating_mul(LEASE_REVOKES_PER_SECOND_MAX) / 1_000_000;
        let (leases, limit) = (&self.leases, self.revokes_in_flight_max);
        let room = limit.saturating_sub(self.schedule.revoking_weight());
        let weigh = |id| leases.count_keys(id, limit);
        let expired = self.schedule.take_expired(now, room.min(allowed), weigh);
        if expired.is_empty() {
            return;
        }
        failpoint::hit(failpoint::LEASE_REVOKE);
        if let Some(expiries) = &mut self.expiries {
            expiries.proposed(self.term, &expired, leases);
        }
        let revoke = |id: LeaseId| rpc::InternalRaftRequest {
            lease_revoke: Some(rpc::LeaseRevokeRequest { id: id.0 }),
            ..rpc::InternalRaftRequest::default()
        };
        self.raft.submit_as_leader(self.term, expired.into_iter().map(revoke).collect());
    }

    /// Revokes and checkpoints the leases that are due. Returns the time until the next call.
    pub fn on_timer(&mut self) -> Duration {
        let now = self.raft.clock().now();
        if now >= self.next_look {
            self.next_look = now + EXPIRY_INTERVAL;
            self.look();
        } else if self.leads() {
            self.revoke_expired();
        }
        let is_wave = self.leads() && self.schedule.has_expired(now);
        (self.next_look - now).min(if is_wave { WAVE_INTERVAL } else { EXPIRY_INTERVAL })
    }

    pub fn receive(&mut self, message: ToLeaseKeeper) {
        match message {
            ToLeaseKeeper::Changes(changes) => changes.into_iter().for_each(|c| self.change(c)),
            ToLeaseKeeper::Revokes(revokes) => {
                if let Some(expiries) = &mut self.expiries {
                    revokes.into_iter().for_each(|revoke| expiries.applied(revoke));
                }
            }
            ToLeaseKeeper::Promoted(term) => self.promote(term),
            ToLeaseKeeper::Demoted(term) => {
                self.schedule.demote(term);
                self.release_waiting();
            }
            ToLeaseKeeper::Restored => {
                // A member that leads, after a snapshot or a repair, is promoted afterwards.
                self.release_waiting();
                self.schedule.restart(stored_leases(&self.leases, self.terms));
            }
            ToLeaseKeeper::Renew { id, reply } => self.renew(id, reply),
            ToLeaseKeeper::Remaining { id, reply } => {
                let _ = reply.send(self.remaining(id));
            }
            ToLeaseKeeper::ByDeadline(reply) => {
                let _ = reply.send(self.schedule.by_end().into_iter().map(|id| id.0).collect());
            }
        }
    }
}
