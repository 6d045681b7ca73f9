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
    assert_eq!(renew(&mut world.restarted_keeper()).try_recv(), Ok(Ok(10)), "too short for one");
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
    while let Some(RaftRequest::ProposeAsLeader { term: 5, payloads }) = world.node.requests.take()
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
        while let Some(RaftRequest::ProposeAsLeader { payloads, .. }) = world.node.requests.take() {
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
