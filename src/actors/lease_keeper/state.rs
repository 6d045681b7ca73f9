//! LeaseKeeper's deadlines, and what it does with each message. It needs no runtime.

use super::expiries::PendingExpiries;
use super::messages::ToLeaseKeeper;
use crate::actors::handle::lease::ExpiryListener;
use crate::actors::raft::handle::{CHECK_QUORUM_TIMEOUTS, RaftHandle};
use rusd_base::error::{Error, Result};
use rusd_base::failpoint;
use rusd_base::ids::LeaseId;
use rusd_base::limits::{
    LEASE_CHECKPOINTS_PER_ENTRY_MAX, LEASE_CHECKPOINTS_PER_LOOK_MAX, LEASE_REVOKES_IN_FLIGHT_MAX,
    LEASE_REVOKES_PER_SECOND_MAX,
};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::lease::renewals::Renewals;
use rusd_state::lease::schedule::{Checkpointed, Granted, Renewal, Schedule};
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

/// Interval of checkpoints (etcd v3.5.17 `lease/lessor.go` defaultLeaseCheckpointInterval).
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);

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

/// The leases that a schedule starts from.
///
/// A restart or a snapshot loses checkpoints that are not persisted, while other members may still
/// have them and would go by them as leaders. So a lease that may have one gets one of its whole
/// TTL. That shortens nothing, and its next renewal clears it everywhere. No member checkpoints a
/// lease whose TTL is within the interval (etcd v3.5.17 `lease/lessor.go`
/// scheduleCheckpointIfNeeded).
fn stored_leases(leases: &LeaseReader, terms: Terms) -> Vec<Granted> {
    let mut granted = leases.granted();
    let Some(interval) = terms.checkpoint_interval else { return granted };
    let is_long = |lease: &Granted| Duration::from_secs(lease.ttl.unsigned_abs()) > interval;
    for lease in granted.iter_mut().filter(|lease| lease.remaining == 0 && is_long(lease)) {
        lease.remaining = lease.ttl;
    }
    granted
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

    fn checkpointed(&mut self, id: LeaseId, remaining: i64) {
        match self.schedule.checkpointed(id, remaining, self.raft.clock().now()) {
            Checkpointed::Noted => {}
            Checkpointed::Renewed(ttl) => self.answer_waiting(id, Ok(ttl)),
            Checkpointed::Outdated => self.clear_checkpoint(id),
        }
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

    fn checkpoint_due(&mut self) {
        let now = self.raft.clock().now();
        let due = self.schedule.take_checkpoints(now, LEASE_CHECKPOINTS_PER_LOOK_MAX);
        self.propose_checkpoints(&due);
    }

    /// What is renewed has no checkpoint any more, or a later leader would end it too early.
    fn clear_checkpoint(&self, id: LeaseId) {
        self.propose_checkpoints(&[(id, 0)]);
    }

    /// Asks again where the answer is overdue.
    fn clear_lost(&mut self) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::raft::messages::RaftRequest;
    use crate::actors::testing::{ManualClock, TestNode};
    use prost::Message as _;
    use rusd_base::clock::Clock as _;
    use rusd_mvcc::backend::MemBackend;
    use rusd_raft::driver::NodeStatus;
    use rusd_state::lease::LeaseTable;

    struct World {
        clock: Arc<ManualClock>,
        node: TestNode,
        leases: LeaseTable,
    }

    const LEASE: LeaseId = LeaseId(7);
    const NO_CHECKPOINT: Change = Change::Checkpointed { id: LEASE, remaining: 0 };

    impl World {
        fn new() -> World {
            let clock = ManualClock::start();
            let mut leases =
                LeaseTable::open(&MemBackend::default(), 2, false, BTreeMap::new()).unwrap();
            leases.grant(LEASE, 10).unwrap();
            World { node: TestNode::new(clock.clone()), clock, leases }
        }

        /// A keeper that knows that the lease has no checkpoint.
        fn keeper(&self) -> LeaseState {
            let mut keeper = self.restarted_keeper();
            keeper.change(NO_CHECKPOINT);
            keeper
        }

        fn restarted_keeper(&self) -> LeaseState {
            self.keeper_with_interval(CHECKPOINT_INTERVAL)
        }

        fn keeper_with_interval(&self, interval: Duration) -> LeaseState {
            let reader = self.leases.reader();
            let extension = Duration::from_secs(1);
            let terms = Terms { extension, checkpoint_interval: Some(interval) };
            LeaseState::new(&reader, terms, Arc::default(), self.node.raft.clone())
        }

        fn lead(&self, term: u64) {
            self.node.publishers.raft.publish_undisputed_term(term);
            self.node.publishers.raft.publish_status(NodeStatus {
                term,
                is_leader: true,
                ..NodeStatus::default()
            });
            self.node.publishers.store.publish_promoted(term);
        }

        fn pass(&self, seconds: u64) {
            self.clock.pass(Duration::from_secs(seconds));
        }
    }

    fn renew(keeper: &mut LeaseState) -> oneshot::Receiver<Result<i64>> {
        let (reply, answer) = oneshot::channel();
        keeper.renew(LEASE, reply);
        answer
    }

    fn is_revoking(keeper: &mut LeaseState) -> bool {
        keeper.look();
        keeper.schedule.revoking_weight() > 0
    }

    #[test]
    fn one_made_anew_leads_and_extends_only_if_it_was_promoted() {
        let world = World::new();
        assert!(!world.keeper().schedule.is_leading());
        world.lead(5);
        let mut keeper = world.keeper();
        assert!(keeper.schedule.is_leading() && keeper.term == 5);
        world.pass(10);
        assert!(!is_revoking(&mut keeper), "the extension is not over");
        world.pass(1);
        assert!(is_revoking(&mut keeper));
        // Elected again, but what came before is not applied.
        world.node.publishers.raft.publish_status(NodeStatus {
            term: 6,
            is_leader: true,
            ..NodeStatus::default()
        });
        assert!(!world.keeper().schedule.is_leading());
    }

    /// Seconds after the promotion in term 5 at which the lease expires, if all voters were last
    /// known to follow this member in `undisputed_term`.
    fn expiry(undisputed_term: u64, is_renewed: bool) -> u64 {
        let world = World::new();
        world.lead(5);
        world.node.publishers.raft.publish_undisputed_term(undisputed_term);
        let mut keeper = world.keeper();
        if is_renewed {
            assert_eq!(renew(&mut keeper).try_recv().unwrap(), Ok(10));
        }
        let mut seconds = 0;
        while !is_revoking(&mut keeper) {
            world.pass(1);
            seconds += 1;
        }
        seconds
    }

    #[test]
    fn leases_wait_two_election_timeouts_for_a_silent_voter() {
        assert_eq!([false, true].map(|is_renewed| expiry(4, is_renewed)), [12, 12]);
        assert_eq!([false, true].map(|is_renewed| expiry(5, is_renewed)), [11, 10]);
    }

    #[test]
    fn first_renewal_after_a_restart_clears_a_checkpoint_that_only_others_may_have() {
        let mut world = World::new();
        world.lead(5);
        assert_eq!(
            renew(&mut world.restarted_keeper()).try_recv(),
            Ok(Ok(10)),
            "too short for one"
        );
        assert!(world.node.requests.take().is_none());

        let mut keeper = world.keeper_with_interval(Duration::from_secs(9));
        let mut renewal = renew(&mut keeper);
        assert!(renewal.try_recv().is_err());
        assert!(matches!(world.node.requests.take(), Some(RaftRequest::ProposeAsLeader { .. })));
        keeper.change(NO_CHECKPOINT);
        assert_eq!(renewal.try_recv().unwrap(), Ok(10));
        assert_eq!(renew(&mut keeper).try_recv().unwrap(), Ok(10));
    }

    #[test]
    fn lost_revokes_are_repeated_although_they_fill_the_limit() {
        let mut world = World::new();
        for id in 0..2 * LEASE_REVOKES_IN_FLIGHT_MAX as i64 {
            world.leases.grant(LeaseId(100 + id), 10).unwrap();
        }
        world.lead(5);
        let mut keeper = world.keeper();
        let mut proposed_after = |seconds| {
            world.pass(seconds);
            keeper.look();
            match world.node.requests.take() {
                Some(RaftRequest::ProposeAsLeader { payloads, .. }) => payloads.len(),
                _ => 0,
            }
        };
        let limit = LEASE_REVOKES_IN_FLIGHT_MAX;
        assert_eq!([11, 2, 1, 3].map(&mut proposed_after), [limit, 0, limit, limit]);
    }

    #[test]
    fn a_renewal_waits_for_the_revoke_or_for_the_next_leader() {
        let mut world = World::new();
        world.lead(5);
        let mut keeper = world.keeper();
        assert_eq!(renew(&mut keeper).try_recv().unwrap(), Ok(10));
        world.pass(11);
        assert!(is_revoking(&mut keeper));
        let ask = world.node.requests.take();
        let Some(RaftRequest::ProposeAsLeader { term: 5, payloads }) = ask else { panic!() };
        assert_eq!(payloads.len(), 1);
        let mut late = renew(&mut keeper);
        assert!(late.try_recv().is_err(), "waits");
        keeper.revoked(LEASE);
        assert_eq!(late.try_recv().unwrap(), Err(Error::LeaseNotFound));

        let mut keeper = world.keeper();
        world.pass(11);
        assert!(is_revoking(&mut keeper));
        let mut late = renew(&mut keeper);
        // The empty entry of a change of members that raft has dropped.
        keeper.promote(5);
        assert!(late.try_recv().is_err(), "the revoke is still on its way");
        keeper.promote(7);
        assert_eq!(late.try_recv().unwrap(), Err(Error::NotLeader));
        assert_eq!(renew(&mut keeper).try_recv().unwrap(), Ok(10), "alive in the new term");
    }

    #[test]
    fn a_revoke_on_its_way_outlasts_a_replaced_store_but_not_its_term() {
        let world = World::new();
        world.lead(5);
        let restored_while_revoking = || {
            let mut keeper = world.keeper();
            world.pass(11);
            assert!(is_revoking(&mut keeper));
            keeper.receive(ToLeaseKeeper::Restored);
            keeper
        };

        let mut keeper = restored_while_revoking();
        keeper.receive(ToLeaseKeeper::Promoted(5));
        keeper.change(NO_CHECKPOINT);
        let mut late = renew(&mut keeper);
        assert!(late.try_recv().is_err(), "the revoke may still commit");
        keeper.revoked(LEASE);
        assert_eq!(late.try_recv().unwrap(), Err(Error::LeaseNotFound));

        let panicked = restored_while_revoking();
        let mut keeper = world.keeper();
        keeper.inherit(&panicked);
        assert!(renew(&mut keeper).try_recv().is_err(), "also after a panic");

        let mut keeper = restored_while_revoking();
        keeper.receive(ToLeaseKeeper::Promoted(7));
        keeper.change(NO_CHECKPOINT);
        assert_eq!(renew(&mut keeper).try_recv().unwrap(), Ok(10));
    }

    #[test]
    fn no_lease_expires_while_the_leader_has_no_store() {
        let world = World::new();
        world.lead(5);
        let mut keeper = world.keeper();
        world
            .node
            .publishers
            .store
            .publish_loss(Some(rusd_mvcc::backend::BackendError("bad".into()).into()));
        world.pass(11);
        keeper.on_timer();
        keeper.receive(ToLeaseKeeper::Restored);
        keeper.receive(ToLeaseKeeper::Promoted(5));
        world.node.publishers.store.publish_loss(None);
        keeper.change(NO_CHECKPOINT);
        assert_eq!(renew(&mut keeper).try_recv(), Ok(Ok(10)));
    }

    #[test]
    fn an_inherited_revoke_is_not_repeated_within_the_ttl() {
        let mut world = World::new();
        world.lead(5);
        let mut keeper = world.keeper();
        world.pass(11);
        assert!(is_revoking(&mut keeper));
        while world.node.requests.take().is_some() {}
        // In the new store, the ID may belong to a lease that was granted a moment ago.
        keeper.receive(ToLeaseKeeper::Restored);
        keeper.receive(ToLeaseKeeper::Promoted(5));
        assert_eq!(keeper.schedule.revoking_weight(), 0, "other leases need not wait for it");
        let repeated_after = (1..=20).find(|_| {
            world.pass(1);
            keeper.look();
            std::iter::from_fn(|| world.node.requests.take())
                .any(|request| matches!(request, RaftRequest::ProposeAsLeader { .. }))
        });
        assert_eq!(repeated_after, Some(14), "the TTL, the extension and the retry interval");
    }

    fn checkpoints(world: &mut World) -> Vec<(i64, i64)> {
        let mut found = Vec::new();
        while let Some(RaftRequest::ProposeAsLeader { term: 5, payloads }) =
            world.node.requests.take()
        {
            for payload in payloads {
                let request = rpc::InternalRaftRequest::decode(payload).unwrap();
                let checkpoints = request.lease_checkpoint.into_iter().flat_map(|r| r.checkpoints);
                found.extend(checkpoints.map(|c| (c.id, c.remaining_ttl)));
            }
        }
        found
    }

    #[test]
    fn checkpoints_are_proposed_and_a_renewal_removes_them_first() {
        let mut world = World::new();
        let long = LeaseId(9);
        world.leases.grant(long, 1000).unwrap();
        world.lead(5);
        let mut keeper = world.keeper();
        world.pass(9);
        assert_eq!(renew(&mut keeper).try_recv().unwrap(), Ok(10));
        world.pass(291);
        keeper.look();
        assert_eq!(checkpoints(&mut world), [(9, 701)], "the extension included");
        keeper.checkpointed(long, 701);
        let ask = |keeper: &mut LeaseState| {
            let (reply, answer) = oneshot::channel();
            keeper.renew(long, reply);
            answer
        };
        let (mut one, mut other) = (ask(&mut keeper), ask(&mut keeper));
        assert_eq!(checkpoints(&mut world), [(9, 0)], "asked for once");
        world.pass(3);
        keeper.look();
        assert_eq!(checkpoints(&mut world), [(9, 0)], "and again when it was lost");
        assert!(one.try_recv().is_err() && other.try_recv().is_err(), "not yet safe");
        keeper.checkpointed(long, 0);
        assert_eq!((one.try_recv(), other.try_recv()), (Ok(Ok(1000)), Ok(Ok(1000))));
        // Renewed twice in a row, there is nothing to remove.
        assert_eq!(ask(&mut keeper).try_recv().unwrap(), Ok(1000));
        assert!(checkpoints(&mut world).is_empty());
    }

    #[test]
    fn lease_does_not_expire_while_its_renewal_waits_for_the_log() {
        let world = World::new();
        world.lead(5);
        let mut keeper = world.keeper();
        world.pass(8);
        keeper.checkpointed(LEASE, 3);
        assert!(renew(&mut keeper).try_recv().is_err(), "the checkpoint is to be removed first");
        world.pass(9);
        assert!(!is_revoking(&mut keeper));
        world.pass(1);
        assert!(is_revoking(&mut keeper));
    }

    #[test]
    fn an_expiry_wave_is_fast_and_leaves_room() {
        let mut world = World::new();
        let count = 100_000;
        for id in 0..count {
            world.leases.grant(LeaseId(100 + id), 10).unwrap();
        }
        world.lead(5);
        let mut keeper = world.keeper();
        world.pass(11);
        keeper.look();
        let (mut revoked, mut passes) = (0, 0);
        while keeper.schedule.has_expired(world.clock.now()) {
            world.clock.pass(WAVE_INTERVAL);
            passes += 1;
            while let Some(RaftRequest::ProposeAsLeader { payloads, .. }) =
                world.node.requests.take()
            {
                assert!(payloads.len() <= LEASE_REVOKES_IN_FLIGHT_MAX);
                for payload in payloads {
                    let request = rpc::InternalRaftRequest::decode(payload).unwrap();
                    keeper.revoked(LeaseId(request.lease_revoke.unwrap().id));
                    revoked += 1;
                }
            }
            keeper.revoke_expired();
            assert!(keeper.schedule.revoking_weight() <= LEASE_REVOKES_IN_FLIGHT_MAX);
        }
        assert!(revoked >= count - LEASE_REVOKES_IN_FLIGHT_MAX as i64);
        assert!(passes * WAVE_INTERVAL < Duration::from_millis(4500), "{passes} passes");
        // Without an answer nothing more goes out.
        for id in 0..2 * LEASE_REVOKES_IN_FLIGHT_MAX as i64 {
            keeper.schedule.granted(LeaseId(1 + id), 2, world.clock.now());
        }
        world.pass(3);
        keeper.revoke_expired();
        world.pass(1);
        keeper.revoke_expired();
        assert_eq!(keeper.schedule.revoking_weight(), LEASE_REVOKES_IN_FLIGHT_MAX);
    }
}
