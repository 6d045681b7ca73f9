//! The recorder's simulation: its real code, against a simulated cluster, clocks and target, on
//! tokio's paused clock. A seed decides everything. docs/testing.md says how to run it.

mod checks;
mod cluster;
mod faults;
mod plan;
mod process;
pub(crate) mod target;
mod world;

use crate::show::{self, Question};
use crate::time_spec::View;
use plan::{Bug, Fault, Plan};
use std::rc::Rc;
use world::World;

/// Seeds of an ordinary test run.
const SEEDS: u64 = 8;
/// Each planted bug is found within so many seeds.
const SEEDS_PER_BUG_MAX: u64 = 60;

/// Plays a plan and checks the history. Returns what `inspect` makes of the world, which also gets
/// the number of restored revisions. The error's first line is the violation.
fn play<T>(plan: Plan, inspect: impl FnOnce(&World, usize) -> T) -> Result<T, String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    tokio::task::LocalSet::new().block_on(&runtime.unwrap(), async {
        let world = Rc::new(World::new(plan));
        let played = tokio::select! {
            biased;
            played = faults::play(&world) => played,
            Err(violation) = checks::watch_retention(&world) => Err(violation),
        };
        match played.and_then(|()| checks::check_history(&world)) {
            Ok(restored) => Ok(inspect(&world, restored)),
            Err(violation) => Err(format!("{violation}\n{}", report(&world))),
        }
    })
}

fn report(world: &World) -> String {
    let (view, mut overview) = (View { branch: None, zone: jiff::tz::TimeZone::UTC }, Vec::new());
    let (question, keys) = (Question::Overview { verify: false }, Default::default());
    let options = show::Options { question, keys, view, is_json: false, keys_only: false };
    let _ =
        world.open(world.storage.clone()).and_then(|it| show::run(&it, &options, &mut overview));
    let (events, overview) = (world.events.borrow().join("\n"), String::from_utf8_lossy(&overview));
    format!("{:?}\n{events}\n{overview}", world.plan)
}

/// `SEED` is the first seed and `SEEDS` their number. `BUG` plants one of [`Bug::ALL`].
#[test]
fn recorder_keeps_its_promises_in_every_seed() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let bug = std::env::var("BUG").ok().map(|name| {
        let named = Bug::ALL.into_iter().find(|bug| format!("{bug:?}") == name);
        named.unwrap_or_else(|| panic!("{name} is none of {:?}", Bug::ALL))
    });
    let first = number("SEED").unwrap_or(1);
    let count = number("SEEDS").unwrap_or(if number("SEED").is_some() { 1 } else { SEEDS });
    let (mut restored, mut failed) = (0, Vec::new());
    for seed in first..first + count {
        match play(Plan::new(seed, bug), |_, revisions| revisions) {
            Ok(revisions) => restored += revisions,
            Err(report) => {
                let shown = if count == 1 { &report } else { report.lines().next().unwrap() };
                eprintln!("SEED={seed}: {shown}");
                failed.push(seed);
            }
        }
    }
    eprintln!("{count} seeds, {} failed, {restored} revisions restored", failed.len());
    assert!(failed.is_empty(), "seeds that have failed: {failed:?}");
}

/// These have found faults of the recorder or of the search by time.
#[test]
fn recorder_keeps_its_promises_in_seeds_that_have_failed() {
    for seed in [9, 48, 257, 386, 532, 611, 1023] {
        play(Plan::new(seed, None), |_, _| ()).unwrap();
    }
}

#[test]
fn simulation_finds_each_planted_bug() {
    for (bug, violation) in [
        (Bug::AgeByWallClock, "deleted within --keep"),
        (Bug::TimesNeverGoBack, "wrong time"),
        (Bug::FailedSurveyDropsBacklog, "gap without need"),
        (Bug::NoOlderSnapshot, "no fallback"),
        (Bug::SegmentsOverwritten, "revision"),
    ] {
        let is_suitable = |plan: &Plan| {
            !plan.is_encrypted && (plan.recorders == 2) == (bug == Bug::SegmentsOverwritten)
        };
        let plans = (1..=SEEDS_PER_BUG_MAX).map(|seed| Plan::new(seed, Some(bug)));
        let mut reports = plans.filter(is_suitable).filter_map(|plan| play(plan, |_, _| ()).err());
        assert!(reports.any(|it| it.lines().next().unwrap().contains(violation)), "{bug:?}");
    }
}

#[test]
fn simulation_repeats_a_seed_exactly() {
    let plan = Plan { recorders: 2, is_encrypted: false, ..Plan::new(2, None) };
    let files = || play(plan.clone(), |world, _| world.storage.lock().files.clone()).unwrap();
    assert!(files() == files());
}

#[test]
fn recorder_that_is_killed_every_few_seconds_still_prunes() {
    let mut plan = Plan { faults: vec![Fault::Kill], fault_pause_ms: 6000, ..Plan::new(1, None) };
    (plan.recorders, plan.is_encrypted, plan.write_pause_ms) = (1, false, 200_000);
    plan.settings.interval = std::time::Duration::from_millis(500);
    // More than the calm at the end, so that the time before must count.
    (plan.settings.retention.keep_ms, plan.settings.snapshot_every_ms) = (150_000, 20_000);
    let oldest_ms = play(plan, |world, _| {
        let runs = world.open(world.storage.clone()).unwrap().runs().unwrap();
        runs[0].snapshots[0].time_ms - plan::EPOCH_MS
    });
    assert!(oldest_ms.as_ref().unwrap() > &60_000, "{oldest_ms:?}");
}
