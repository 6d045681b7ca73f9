//! Seeded property tests of the policy. Real clients are in `tests/it/process/admission.rs`.

use super::{policy::*, throttle::*, *};
use rusd_testkit::TestRng;
use rusd_testkit::fuzz::rounds;
use std::collections::BTreeMap;
use std::time::Instant;

const MIB: u64 = 1 << 20;

fn random_claim(policy: &Policy, dice: &mut TestRng) -> Option<Claim> {
    let scale = dice.below(28);
    let bytes = dice.below(1 << scale);
    match dice.below(7) {
        0 => Some(Claim::worker(bytes)),
        1 => Some(Claim::proposal(bytes)),
        2 => Some(Claim::memory(Pool::Snapshot, MIB)),
        3 => policy.write_claim(bytes, dice.below(20 * MIB)).ok(),
        4 => Some(Claim::memory(Pool::Upload, bytes.min(2 * MIB))),
        _ => policy.read_claim(bytes).ok(),
    }
}

/// Clients arrive, stall, go on and vanish in any phase.
#[test]
fn policy_keeps_its_budget_and_leaks_nothing() {
    rounds("policy_keeps_its_budget_and_leaks_nothing", 200, |dice| {
        let (mut policy, mut now) = (Policy::new(96 * MIB, 2), Instant::now());
        let mut ticked_at = now;
        let mut queued: BTreeMap<TicketId, (Claim, Instant)> = BTreeMap::new();
        // With the bytes overdrawn, and since when the response has stalled.
        let mut granted: BTreeMap<TicketId, (Claim, u64, Option<Instant>)> = BTreeMap::new();
        for _ in 0..300 {
            let all: Vec<TicketId> = queued.keys().chain(granted.keys()).copied().collect();
            let id = all.get(dice.below(all.len() as u64 + 1) as usize).copied().unwrap_or(0);
            let memory =
                granted.get_mut(&id).filter(|(claim, ..)| Pool::MEMORY.contains(&claim.pool));
            match (dice.below(10), memory) {
                (0 | 1, _) => {
                    policy.release(id, now);
                    let _ = (queued.remove(&id), granted.remove(&id));
                }
                (2, Some((claim, overdrawn, _))) => {
                    *overdrawn += dice.below(MIB);
                    policy.grow(id, claim.size + *overdrawn);
                }
                (3 | 4, Some((.., stalled))) => {
                    *stalled = Some(now).filter(|_| dice.below(3) > 0);
                    policy.begin_transfer(id, None, now);
                    policy.set_stalled_since(id, *stalled);
                }
                (5, _) => {
                    now += Duration::from_millis(dice.below(1500));
                    policy.tick(now);
                    ticked_at = now;
                }
                _ => {
                    let Some(claim) = random_claim(&policy, dice) else { continue };
                    let flow = (dice.below(3), dice.below(3));
                    queued.insert(policy.request(flow, claim, now, now), (claim, now));
                }
            }
            for (id, event) in policy.take_events().collect::<Vec<_>>() {
                match event {
                    Event::Granted(..) => {
                        granted.insert(id, (queued.remove(&id).unwrap().0, 0, None));
                    }
                    Event::Rejected(pool, wait) => {
                        assert!(Pool::MEMORY.contains(&pool) && wait >= MEMORY_WAIT_MAX);
                        queued.remove(&id).unwrap();
                    }
                    Event::Reset(_) => {
                        let (claim, _, stalled) = granted[&id];
                        let seconds_min = match claim.pool {
                            Pool::Snapshot => 31,
                            Pool::Upload => 2,
                            _ => 3,
                        };
                        assert!((now - stalled.expect("it was moving")).as_secs() >= seconds_min);
                        assert!(policy.usage(claim.pool).queued_requests > 0, "it hurt nobody");
                    }
                }
            }
            for (claim, since) in queued.values().filter(|(claim, _)| claim.pool != Pool::Worker) {
                assert!(ticked_at < *since + MEMORY_WAIT_MAX, "{claim:?} waits without end");
            }
            for pool in Pool::ALL {
                let held = granted.values().filter(|(claim, ..)| claim.pool == pool);
                let (admitted, overdrawn) =
                    held.fold((0, 0), |sum, (claim, more, _)| (sum.0 + claim.size, sum.1 + more));
                assert_eq!(policy.usage(pool).used, admitted + overdrawn);
                assert!(admitted <= policy.usage(pool).capacity, "{pool:?} is over its budget");
            }
        }
        queued.keys().chain(granted.keys()).for_each(|id| policy.release(*id, now));
        policy.take_events().for_each(drop);
        policy.last_id = 0;
        assert_eq!(policy, Policy::new(96 * MIB, 2));
    });
}

/// Bytes served to each caller, if each repeats its read `(flow, bytes, at a time)` without end.
/// The prefix `u64::MAX` stands for a new one each time.
fn served(callers: &[(FlowKey, u64, u64)]) -> Vec<u64> {
    let (mut policy, now) = (Policy::new(0, 1), Instant::now());
    let (mut owners, mut served) = (BTreeMap::new(), vec![0; callers.len()]);
    let mut running = std::collections::VecDeque::new();
    let mut idle: Vec<usize> =
        (0..callers.len()).flat_map(|at| vec![at; callers[at].2 as usize]).collect();
    for step in 0..10_000 {
        for at in idle.drain(..) {
            let ((client, prefix), bytes, _) = callers[at];
            let flow = (client, if prefix == u64::MAX { 1_000 * step + at as u64 } else { prefix });
            owners.insert(policy.request(flow, Claim::worker(bytes), now, now), at);
        }
        running.extend(policy.take_events().map(|(id, _)| id));
        let id = running.pop_front().expect("a worker is never idle while reads wait");
        served[owners[&id]] += callers[owners[&id]].1;
        idle.push(owners[&id]);
        policy.release(id, now);
    }
    served
}

fn assert_equal_service(served: &[u64]) {
    let (least, most) = (served.iter().min().unwrap(), served.iter().max().unwrap());
    assert!(2 * most <= 3 * least, "{served:?}");
}

#[test]
fn flows_get_equal_bytes_whatever_their_reads_and_concurrency() {
    rounds("flows_get_equal_bytes_whatever_their_reads_and_concurrency", 20, |dice| {
        // Enough flows that they compete for the workers, and are not bound by their windows.
        let (by_client, count) = (dice.below(2), 30 + dice.below(20));
        let mut caller =
            |n| ((n * by_client, n), CHUNK_BYTES + dice.below(2 * CHUNK_BYTES), 2 + dice.below(30));
        assert_equal_service(&served(&(0..count).map(&mut caller).collect::<Vec<_>>()));
    });
}

#[test]
fn neither_more_prefixes_nor_new_ones_starve_others() {
    let one_each = (1..12).map(|client| ((client, 0), MIB, 1));
    let callers: Vec<_> = one_each.chain((0..40).map(|prefix| ((0, prefix), MIB, 1))).collect();
    let bytes = served(&callers);
    assert_equal_service(&bytes[11..]);
    assert!(bytes[11..].iter().sum::<u64>() <= 2 * bytes[0], "{bytes:?}");

    let newcomers = (0..30).map(|_| ((0, u64::MAX), CHUNK_BYTES, 1));
    assert_equal_service(&served(&newcomers.chain([((0, 0), MIB, 1)]).collect::<Vec<_>>()));
}

#[test]
fn proposal_window_holds_back_only_its_own_flow_and_not_for_long() {
    let (mut policy, now) = (Policy::new(0, 1), Instant::now());
    let mut granted = |flows: &mut dyn Iterator<Item = FlowKey>| {
        flows.for_each(|flow| _ = policy.request(flow, Claim::proposal(MIB), now, now));
        policy.take_events().count()
    };
    assert_eq!(granted(&mut (0..20).map(|_| (0, 0))), 2);
    assert_eq!(granted(&mut (1..21).map(|prefix| (0, prefix))), 6);
    assert_eq!(granted(&mut [(1, 0)].into_iter()), 1);
    policy.tick(now + WRITE_WAIT_MAX);
    assert_eq!(policy.take_events().filter(|(_, e)| matches!(e, Event::Granted(..))).count(), 32);
}

#[test]
fn throttle_slows_a_flow_as_the_checkpoint_lags() {
    let start = Instant::now();
    let seconds_per_gib = |excess| {
        let mut throttle = WriteThrottle::default();
        let write = |now, _| now + throttle.delay((0, 0), MIB, excess, now);
        ((0..=1024).fold(start, write) - start).as_secs_f64().round()
    };
    assert_eq!([0, 128 * MIB, u64::MAX].map(seconds_per_gib), [16.0, 64.0, 1024.0]);

    let mut throttle = WriteThrottle::default();
    let last = (0..100).map(|_| throttle.delay((0, 0), MIB, u64::MAX, start)).last();
    assert_eq!(last, Some(WRITE_WAIT_MAX));
    assert_eq!(throttle.delay((0, 1), 1000, u64::MAX, start), Duration::ZERO);
}

#[test]
fn the_log_is_shared_for_a_while_after_a_second_flow_writes() {
    let start = Instant::now();
    let writers = WriterTracker::new(start);
    let write = |(flow, seconds)| writers.is_shared(flow, start + Duration::from_secs(seconds));
    let writes = [((2, 4), 0), ((2, 4), 1), ((2, 6), 2), ((2, 6), 11), ((2, 6), 12)];
    assert_eq!(writes.map(write), [false, false, true, true, false]);
}
