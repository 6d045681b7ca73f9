//! The simulation: whole clusters on one thread, with faults that follow from one seed. See
//! docs/decisions/simulation.md for what is real in it.

mod bug;
mod clients;
mod clock;
mod disk;
mod invariants;
mod member;
mod net;
mod plan;
mod users;
mod world;

use bug::{BUGS, Bug};
use plan::{DAMAGE_FROM, LIFECYCLE_FROM, Plan, SLOW_LEADERS_FROM, WIPES_FROM};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use world::{Counts, Report};

/// Seeds of an ordinary run of the tests.
const SEEDS: u64 = 40;
/// Seeds after which a long run says how far it is.
const SEEDS_PER_LINE: u64 = 100;
/// Violations after which a run has seen enough.
const VIOLATIONS_MAX: u64 = 10;
/// Seeds within which a mistake must be found.
const SEEDS_FOR_A_BUG: usize = 1_000;

/// A number from the environment.
fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Asserts that each of these things, separated by commas, has happened.
fn assert_happened(counts: &Counts, things: &str) {
    for thing in things.split(", ") {
        assert!(counts.get(thing).is_some_and(|count| *count > 0), "no {thing}: {counts:?}");
    }
}

/// Plays a seed; a panic is a violation, too.
fn play_one(seed: u64, bug: Option<Bug>) -> Result<Report, String> {
    let played = std::panic::catch_unwind(|| world::run(seed, bug));
    let report = played.map_err(|_| "a panic".to_owned())?;
    match &report.violation {
        Some(violation) => Err(violation.clone()),
        None => Ok(report),
    }
}

/// Plays seeds on all cores. The first violations are told, and then their number.
fn play(first: u64, count: u64, bug: Option<Bug>) -> Result<Counts, String> {
    let (next, begun) = (AtomicU64::new(first), Instant::now());
    let sums = Mutex::new((Counts::new(), 0, 0));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return;
            }
            let played = play_one(seed, bug);
            let (total, seeds, violations) = &mut *sums.lock().unwrap();
            match played {
                Ok(report) => {
                    report.counts.iter().for_each(|(what, n)| *total.entry(what).or_default() += n)
                }
                Err(violation) => {
                    eprint(&format!("SEED={seed}: {violation}; {:?}", Plan::of(seed)));
                    *violations += 1;
                    if *violations == VIOLATIONS_MAX {
                        next.store(first + count, Ordering::Relaxed);
                    }
                }
            }
            *seeds += 1;
            if *seeds % SEEDS_PER_LINE == 0 {
                let seconds = begun.elapsed().as_secs();
                eprint(&format!("{seeds} of {count} seeds after {seconds} s"));
            }
        }
    };
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..workers).for_each(|_| drop(scope.spawn(work))));
    let (total, _, violations) = sums.into_inner().unwrap();
    if violations > 0 { Err(format!("{violations} seeds with violations")) } else { Ok(total) }
}

/// `SEED` is the first seed, `SEEDS` their number; one seed alone tells what happens in it. `BUG`
/// puts a mistake back, to see which seeds find it.
#[test]
fn no_seed_violates_anything() {
    let first = number("SEED").unwrap_or(1);
    let count = number("SEEDS").unwrap_or(if number("SEED").is_some() { 1 } else { SEEDS });
    let bug = std::env::var("BUG").ok().map(|name| {
        let named = BUGS.iter().find(|bug| format!("{bug:?}") == name);
        *named.unwrap_or_else(|| panic!("{name} is none of {BUGS:?}"))
    });
    if count == 1 {
        eprint(&format!("{:#?}\n{:#?}", Plan::of(first), world::narrate(first, bug)));
    }
    let total = play(first, count, bug).unwrap();
    eprint(&format!("0 violations: {total:?}"));
    if count >= SEEDS && bug.is_none() {
        assert_happened(&total, "writes, reads, events, expired, permitted, refused");
        assert_happened(&total, if Plan::of(first).wipes { "wiped, joined" } else { "removed" });
        assert_happened(&total, "crashes, installed");
    }
}

/// Past the capture of the test harness.
fn eprint(text: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// A slow leader's last peer is removed, and acknowledges a write that follows its removal.
#[test]
fn a_leader_that_is_left_alone_serves_no_stale_read() {
    assert_eq!(world::run(4_000_609, None).violation, None);
}

/// A copy is verified while its store has no keys, and a compaction is half done.
#[test]
fn a_copy_without_keys_raises_no_false_alarm() {
    assert_eq!(world::run(3_000_865, None).violation, None);
}

#[test]
fn a_seed_gives_the_same_trace_twice() {
    for seed in 1..=12 {
        assert_eq!(world::run(seed, None), world::run(seed, None), "seed {seed}");
    }
}

/// The mistake is put back, and some seed finds it; the violation is of the kind that it must be.
/// The search begins close to where it was found before, so that the tests are quick; after a
/// change of the world `make sim SEEDS=5000 BUG=…` shows where that is.
fn finds(bug: Bug, first: u64, wanted: impl Fn(Plan) -> bool, kinds: &[&str]) {
    let seeds = (first..).filter(|seed| wanted(Plan::of(*seed)));
    for seed in seeds.take(SEEDS_FOR_A_BUG) {
        if let Some(violation) = world::run(seed, Some(bug)).violation {
            let right = kinds.iter().any(|kind| violation.contains(kind));
            assert!(right, "{bug:?}, seed {seed}: {violation}");
            eprint(&format!("{bug:?} is found by seed {seed}: {violation}"));
            return;
        }
    }
    panic!("{bug:?} is not found within {SEEDS_FOR_A_BUG} seeds from {first} on");
}

/// The same by a seed whose members stay, and by one where they come and go.
fn finds_twice(bug: Bug, first: [u64; 2], kinds: &[&str]) {
    finds(bug, first[0], |plan| !plan.churn, kinds);
    finds(bug, first[1], |plan| plan.churn, kinds);
}

#[test]
fn a_vote_that_is_not_saved_is_found() {
    finds_twice(
        Bug::VoteNotSaved,
        [5, 34],
        &["election safety", "log matching", "leader completeness", "members"],
    );
}

#[test]
fn a_save_that_is_not_awaited_is_found() {
    finds_twice(
        Bug::SaveNotAwaited,
        [1, 1],
        &[
            "durability",
            "election safety",
            "log matching",
            "the log ends at",
            "leader completeness",
        ],
    );
}

#[test]
fn a_read_context_that_is_used_again_is_found() {
    finds_twice(Bug::ReadContextReused, [1, 1], &["stale read", "members"]);
}

#[test]
fn a_deposed_leaders_revoke_is_found() {
    finds_twice(Bug::RevokesByAnyone, [70, 34], &["before its time"]);
}

#[test]
fn an_entry_applied_twice_is_found() {
    finds_twice(
        Bug::AppliedTwice,
        [1, 1],
        &["machine", "order", "leases", "watcher", "wrong read", "the log ends at"],
    );
}

#[test]
fn a_read_that_is_not_awaited_is_found() {
    finds_twice(Bug::ReadNotAwaited, [1, 1], &["stale read"]);
}

#[test]
fn a_snapshot_that_forgets_leases_is_found() {
    finds_twice(Bug::LeasesForgotten, [1, 1], &["leases", "machine"]);
}

#[test]
fn entries_that_overtake_a_snapshot_are_found() {
    finds_twice(Bug::EntriesNotHeld, [1, 1], &["order"]);
}

#[test]
fn members_that_begin_where_the_store_does_are_found() {
    finds_twice(Bug::OnePosition, [1, 1], &["machine", "members"]);
}

#[test]
fn members_that_the_transport_does_not_hear_of_are_found() {
    finds(Bug::PeersForgotten, 89, |plan| plan.churn && plan.snapshots, &["liveness"]);
}

#[test]
fn skipped_history_is_found() {
    finds_twice(Bug::HistorySkipped, [1, 1], &["watcher"]);
}

#[test]
fn members_that_are_not_written_down_are_found() {
    let kinds = ["members", "leader completeness", "log matching", "election safety"];
    finds(Bug::MembersNotSecured, 1, |plan| plan.churn, &kinds);
}

#[test]
fn an_old_permission_is_found() {
    finds(Bug::PermissionsKept, 567, |plan| plan.users, &["permission"]);
}

#[test]
fn a_commit_before_its_entries_is_found() {
    finds(Bug::CommitBeforeEntries, 32, |_| true, &["the log ends at"]);
}

#[test]
fn damaged_stores_are_exchanged_and_cut_logs_refused() {
    let total = play(DAMAGE_FROM, SEEDS / 2, None).unwrap();
    assert_happened(&total, "exchanged, salvaged, cut logs, repairing");
}

#[test]
fn a_planted_difference_is_told_within_a_second_and_heals() {
    assert_eq!(play(DAMAGE_FROM, 2, Some(Bug::AppliedOtherwise)).unwrap()["exchanged"], 2);
}

#[test]
fn mistakes_of_a_repair_are_found() {
    finds(Bug::FailedFetchIgnored, DAMAGE_FROM, |_| true, &["liveness"]);
    for bug in [Bug::DivergenceNotMarked, Bug::DivergedStoreSalvaged] {
        finds(bug, DAMAGE_FROM, |_| true, &["machine", "wrong read", "agreement"]);
    }
}

#[test]
fn a_cut_log_that_is_trusted_is_found() {
    let kinds = ["leader completeness", "log matching", "election safety", "lost write"];
    finds(Bug::CutLogTrusted, DAMAGE_FROM, |plan| !plan.snapshots && !plan.churn, &kinds);
}

#[test]
fn a_read_without_a_store_is_found() {
    finds(Bug::ReadsWithoutStore, DAMAGE_FROM, |plan| !plan.users, &["stale read", "wrong read"]);
}

#[test]
fn lifecycles_keep_the_invariants_with_full_disks_and_rolled_back_logs() {
    let total = play(LIFECYCLE_FROM, SEEDS, None).unwrap();
    assert_happened(&total, "disk-stalled, log-behind, out-of-space, serving, starting");
}

#[test]
fn slow_leaders_keep_renewed_leases_and_expire_the_others() {
    let total = play(SLOW_LEADERS_FROM, SEEDS / 2, None).unwrap();
    assert_happened(&total, "disk-stalled, expired");
}

#[test]
fn a_renewal_that_waits_for_the_leaders_disk_is_found() {
    finds(Bug::RenewalWaitsForApply, SLOW_LEADERS_FROM, |_| true, &["despite a renewal"]);
}

#[test]
fn a_forgotten_loss_of_entries_is_found() {
    let kinds = ["leader completeness", "log matching", "lost write", "another history"];
    let rolls_back = |plan: Plan| plan.founders == 3 && !plan.snapshots && !plan.churn;
    finds(Bug::LostEntryForgotten, LIFECYCLE_FROM + 314, rolls_back, &kinds);
}

#[test]
fn events_that_are_dropped_without_a_report_are_found() {
    finds_twice(Bug::SkipNotReported, [1, 245], &["watcher"]);
}

#[test]
fn leases_that_lease_keeper_does_not_learn_of_are_found() {
    finds(Bug::LeasesNotRestored, 414, |plan| plan.snapshots, &["never expires"]);
}

#[test]
fn a_notice_of_a_full_disk_that_is_not_repeated_is_found() {
    finds(Bug::FullNoticeSentOnce, LIFECYCLE_FROM, |plan| !plan.churn, &["full disks"]);
}

#[test]
fn revokes_that_a_restarted_lease_keeper_forgets_are_found() {
    finds(Bug::RevokesForgotten, 461, |_| true, &["before its time"]);
}

#[test]
fn self_join_keeps_the_invariants_when_volumes_are_lost() {
    let total = play(WIPES_FROM, SEEDS, None).unwrap();
    assert_happened(&total, "founded, joined, wiped, wiped while joining, quorum lost");
    assert_happened(&total, "stale name, outdated seeds, copied host");
}

#[test]
fn a_wipe_without_self_join_loses_committed_entries() {
    finds(Bug::WithoutSelfJoin, WIPES_FROM + 3, |_| true, &["leader completeness"]);
}

#[test]
fn a_founder_that_serves_alone_is_found() {
    let loses_founder = |plan: Plan| plan.starts_empty && !plan.spares_quorum;
    finds(Bug::FounderServesAlone, WIPES_FROM + 257, loses_founder, &["lost write"]);
}
