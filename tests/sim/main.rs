//! The simulation: whole clusters on one thread, with faults that follow from one seed. See
//! docs/decisions/simulation.md for what is real in it.

/// Returns a violation, in the words of `format!`, unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($words:tt)+) => {
        ($holds).then_some(()).ok_or_else(|| format!($($words)+))?
    };
}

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
use world::Counts;

/// Seeds of an ordinary run of the tests.
const SEEDS: u64 = 40;
/// Further seeds that a test may play until something rare has happened.
const EXTRA_SEEDS_MAX: usize = 400;
/// Seeds after which a long run says how far it is.
const SEEDS_PER_LINE: u64 = 100;
/// Violations after which a run has seen enough.
const VIOLATIONS_MAX: u64 = 10;

/// A number from the environment.
fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// The first of these things, separated by commas, that has not happened.
fn first_missing<'a>(counts: &Counts, things: &'a str) -> Option<&'a str> {
    things.split(", ").find(|thing| counts.get(thing).is_none_or(|count| *count == 0))
}

/// Asserts that each of these things, separated by commas, has happened.
fn assert_happened(counts: &Counts, things: &str) {
    assert_eq!(first_missing(counts, things), None, "{counts:?}");
}

fn add_counts(total: &mut Counts, counts: &Counts) {
    counts.iter().for_each(|(of, n)| *total.entry(of).or_default() += n);
}

/// Plays a seed; a panic is a violation, too.
fn play_one(seed: u64, bug: Option<Bug>) -> Result<Counts, String> {
    let played = std::panic::catch_unwind(|| world::run(seed, bug));
    let report = played.map_err(|_| "a panic".to_owned())?;
    report.violation.map_or(Ok(report.counts), Err)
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
                Ok(counts) => add_counts(total, &counts),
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

/// Plays `count` seeds, and further ones until each of these things, separated by commas, has
/// happened. Any change to the server changes the seeds in which a rare thing does.
fn play_covering(first: u64, count: u64, things: &str) {
    let mut total = play(first, count, None).unwrap();
    for seed in (first + count..).take(EXTRA_SEEDS_MAX) {
        if first_missing(&total, things).is_none() {
            break;
        }
        add_counts(&mut total, &play(seed, 1, None).unwrap());
    }
    assert_happened(&total, things);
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
        eprint(&format!("{:#?}\n{:#?}", Plan::of(first), world::play(first, bug, true)));
    }
    let total = play(first, count, bug).unwrap();
    eprint(&format!("0 violations: {total:?}"));
    if count >= SEEDS && bug.is_none() {
        assert_happened(&total, "writes, reads, events, expired, permitted, refused");
        assert_happened(&total, if Plan::of(first).wipes { "wiped, joined" } else { "removed" });
        assert_happened(&total, "crashes, installed, dropped proposals, alarms, eager progress");
        let checked = total.get("progress").copied().unwrap_or(0) as u64;
        assert!(checked > count / 2, "few seeds had a healthy quorum: {total:?}");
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

#[test]
fn damaged_stores_are_exchanged_and_cut_logs_refused() {
    play_covering(DAMAGE_FROM, SEEDS / 2, "exchanged, salvaged, cut logs, repairing");
}

#[test]
fn a_planted_difference_is_told_within_a_second_and_heals() {
    assert_eq!(play(DAMAGE_FROM, 2, Some(Bug::AppliedOtherwise)).unwrap()["exchanged"], 2);
}

#[test]
fn lifecycles_keep_the_invariants_with_full_disks_and_rolled_back_logs() {
    let states = "disk-stalled, log-behind, out-of-space, serving, starting";
    play_covering(LIFECYCLE_FROM, SEEDS, states);
}

#[test]
fn slow_leaders_keep_renewed_leases_and_expire_the_others() {
    play_covering(SLOW_LEADERS_FROM, SEEDS / 2, "disk-stalled, expired");
}

#[test]
fn self_join_keeps_the_invariants_when_volumes_are_lost() {
    let things = "founded, joined, wiped, wiped while joining, quorum lost, stale name, \
                  outdated seeds, copied host";
    play_covering(WIPES_FROM, SEEDS, things);
}
