//! What must hold of the history that a seed has recorded.

use super::cluster::{Revision, State};
use super::plan::{Bug, CALM_MS, EPOCH_MS, FAULTS_MS, Fault, GRACE_MS};
use super::target::Storage;
use super::world::World;
use crate::archive::Archive;
use crate::format::KEY_BUCKET;
use crate::keys::Keys;
use crate::reading::Reading;
use crate::rebuild::values;
use crate::run::{Run, RunId};
use crate::time_spec::{View, When, millis};
use crate::timeline::Timeline;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

/// How much later than a change the recorder may date it without calling it late.
const LATENESS_MS: i64 = 4000;
const TIMES_CHECKED: usize = 40;

type Check<T = ()> = Result<T, String>;

/// A restored state, and the notes that came with it.
struct Restored {
    cluster_id: u64,
    revision: i64,
    state: State,
    notes: String,
}

macro_rules! ensure {
    ($holds:expr, $($text:tt)*) => {
        if !$holds {
            return Err(format!($($text)*));
        }
    };
}

/// Watches the target while a seed is played: nothing within `--keep` is deleted.
pub async fn watch_retention(world: &World) -> Check<Infallible> {
    let (mut before, settings) = (BTreeMap::<RunId, (i64, i64)>::new(), &world.plan.settings);
    // Two recorders agree on the elapsed time only to within ten intervals.
    let slack_ms = (world.plan.recorders as i64 - 1) * 10 * millis(settings.interval);
    loop {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let Ok(archive) = world.open(world.storage.clone()) else { continue };
        let range = |run: &Run| Some((run.id, (run.snapshots.first()?.revision, run.newest())));
        let now: BTreeMap<_, _> = archive.runs().unwrap().iter().filter_map(range).collect();
        for (id, (oldest, newest)) in std::mem::replace(&mut before, now.clone()) {
            // Every state before this revision's is gone.
            let number = now.get(&id).map_or(newest, |(oldest, _)| *oldest);
            let created_ms =
                with_number(world, number).iter().map(|it| it.created_ms).min().unwrap();
            let age_ms = world.now_ms() - created_ms;
            ensure!(
                now.get(&id).is_some_and(|it| it.0 <= oldest)
                    || age_ms + slack_ms >= settings.retention.keep_ms,
                "deleted within --keep: {id:?} before revision {number}, which is {age_ms} ms old"
            );
        }
    }
}

/// All checks after a seed. Returns how many revisions were restored.
pub fn check_history(world: &World) -> Check<usize> {
    let archive = &world.open(world.storage.clone()).map_err(|error| error.to_string())?;
    let runs = archive.runs().unwrap();
    let latest = restore(archive, None, When::Latest)?;
    let newest = world.cluster.borrow().store.newest().clone();
    ensure!(latest.state == newest.state, "latest is {}, not {}", latest.revision, newest.number);
    let restorable = check_revisions(world, archive, &runs)?;
    check_gaps(world, &runs, &restorable)?;
    check_times(world, archive, &runs)?;
    check_snapshots(world, &runs)?;
    check_secrecy(world)?;
    check_lost_files(world, runs.last().unwrap(), &newest)?;
    Ok(restorable.len())
}

/// Every revision that `show` lists is restored exactly, or reported. Returns the IDs of the first.
fn check_revisions(world: &World, archive: &Archive, runs: &[Run]) -> Check<BTreeSet<usize>> {
    let mut restorable = BTreeSet::new();
    for run in runs {
        for number in run.snapshots.first().map_or(i64::MAX, |it| it.revision)..=run.newest() {
            match restore(archive, Some(run.end.branch), When::Revision(number)) {
                Ok(found) => {
                    let same = with_number(world, number)
                        .into_iter()
                        .filter(|it| it.state == found.state && it.cluster_id == found.cluster_id);
                    let ids: Vec<usize> = same.map(|it| it.id).collect();
                    let is_warned = found.notes.contains("no changes to recognise the cluster by");
                    ensure!(
                        !ids.is_empty() || is_warned,
                        "wrong state at revision {number} of {:?}",
                        run.id
                    );
                    restorable.extend(ids);
                }
                // Only a reader can tell that a recorder has continued an encrypted run wrongly.
                Err(why) => ensure!(
                    why.contains("was restored while")
                        && world.plan.faults.contains(&Fault::Restore),
                    "revision {number} of {:?} is listed, but: {why}",
                    run.id
                ),
            }
        }
    }
    Ok(restorable)
}

/// There is no gap while a recorder held the changes.
fn check_gaps(world: &World, runs: &[Run], restorable: &BTreeSet<usize>) -> Check {
    let cluster = world.cluster.borrow();
    let causes: Vec<&str> = runs.iter().map(|run| &*run.end.cause).collect();
    ensure!(
        !world.plan.is_harmless() || causes == ["recording began"],
        "gap without need: {causes:?}"
    );
    for revision in world.promised.borrow().iter().map(|id| &cluster.all[*id]) {
        let Some(parent) = revision.parent.map(|id| &cluster.all[id]) else { continue };
        // A new branch begins with a snapshot. And of two recorders that hold different revisions
        // of one number, one must yield.
        let has_rival = world.plan.recorders > 1 && world.plan.faults.contains(&Fault::Restore);
        let is_old = world.now_ms() - parent.created_ms >= world.plan.settings.retention.keep_ms;
        let is_excused = parent.incarnation != revision.incarnation || has_rival || is_old;
        ensure!(
            is_excused || !restorable.contains(&parent.id) || restorable.contains(&revision.id),
            "gap without need: a recorder held revision {}",
            revision.number
        );
    }
    Ok(())
}

/// A time gives the state of that time, a warning or an error. After the faults it gives the state.
fn check_times(world: &World, archive: &Archive, runs: &[Run]) -> Check {
    let (cluster, wrong_clocks) = (world.cluster.borrow(), world.wrong_clocks.borrow());
    for round in 0..TIMES_CHECKED {
        let is_calm = round % 4 == 0;
        let back_ms = world.below(if is_calm { 30_000 } else { world.now_ms() as u64 }) as i64;
        let time_ms = FAULTS_MS + CALM_MS - back_ms;
        let around = |times: &std::ops::Range<i64>, shift_ms| {
            (times.start - LATENESS_MS..times.end + LATENESS_MS).contains(&(time_ms - shift_ms))
        };
        // Nobody can know that a clock was wrong which showed this time and was never corrected.
        if wrong_clocks.iter().any(|(times, error_ms)| around(times, *error_ms)) {
            continue;
        }
        let branch = runs.last().map(|run| run.end.branch).filter(|_| is_calm);
        let found = match restore(archive, branch, When::Time(EPOCH_MS + time_ms)) {
            Ok(found) if is_calm || !found.notes.contains("recorder") => found,
            Err(why) if is_calm => {
                return Err(format!("wrong time: {time_ms} ms is refused: {why}"));
            }
            _ => continue,
        };
        let errors = wrong_clocks.iter().filter(|(times, _)| around(times, 0)).map(|it| it.1.abs());
        let error_ms = errors.filter(|it| *it < 60_000).max().unwrap_or(0);
        let earliest_ms = time_ms - error_ms - if is_calm { 50 } else { LATENESS_MS };
        let since = &cluster.newest_since[&found.cluster_id];
        let first = since.partition_point(|(ms, _)| *ms < earliest_ms).saturating_sub(1);
        let mut then = since[first..].iter().take_while(|(ms, _)| *ms <= time_ms + error_ms);
        ensure!(
            then.any(|(_, id)| cluster.all[*id].state == found.state),
            "wrong time: {time_ms} ms gives revision {}",
            found.revision
        );
    }
    Ok(())
}

/// Snapshots are taken, not too many, and old ones are removed.
fn check_snapshots(world: &World, runs: &[Run]) -> Check {
    let (plan, taken) = (&world.plan, world.storage.lock().manifests_written as i64);
    let regular = world.now_ms() / (plan.settings.snapshot_every_ms * 9 / 10) + 1;
    let is_cause =
        |event: &&String| !["Outage", "Lost", "ompaction"].iter().any(|it| event.contains(it));
    let causes = world.events.borrow().iter().filter(is_cause).count() as i64;
    ensure!(
        taken <= (regular + causes + 1) * plan.recorders as i64,
        "{taken} snapshots were taken"
    );
    if plan.is_harmless() && plan.settings.retention.keep_ms < FAULTS_MS {
        let allowed_ms = plan.settings.retention.keep_ms + 2 * GRACE_MS;
        let ages = runs[0].snapshots.iter().map(|it| runs[0].end.elapsed_ms - it.elapsed_ms);
        let is_dated_ahead = world.wrong_clocks.borrow().iter().any(|(_, error_ms)| *error_ms > 0);
        let old = ages.filter(|age_ms| *age_ms > allowed_ms).count();
        ensure!(old <= 1 || is_dated_ahead, "{old} old snapshots are not removed");
    }
    Ok(())
}

fn check_secrecy(world: &World) -> Check {
    let is_secret = |window: &[u8]| [b"key-", b"alue"].contains(&window.try_into().unwrap());
    let storage = world.storage.lock();
    let readable = storage.files.values().filter(|file| file.windows(4).any(is_secret)).count();
    // Ciphertext, and the random stanzas of age, have such bytes by chance.
    ensure!(!world.plan.is_encrypted || readable <= 2, "{readable} files have keys or values");
    Ok(())
}

/// A lost file of the newest snapshot costs nothing, and a lost segment what follows it.
fn check_lost_files(world: &World, run: &Run, newest: &Revision) -> Check {
    let (snapshot, files) = (run.snapshots.last().unwrap(), world.storage.lock().files.clone());
    let without = |names: &[String]| {
        let mut files = files.clone();
        files.retain(|name, _| !names.contains(name));
        world.open(Storage::new(files, 0)).unwrap()
    };
    if run.snapshots.len() > 1 && !world.plan.faults.contains(&Fault::Restore) {
        let mut lost = vec![match world.below(3) {
            // Of two that were taken at once, the other is as new.
            0 if world.plan.recorders == 1 => run.id.manifest(snapshot.id),
            _ => run.id.part(snapshot.id, world.below(snapshot.parts_of(KEY_BUCKET).end)),
        }];
        if world.plan.bug == Some(Bug::NoOlderSnapshot) {
            lost.extend(run.snapshots.iter().rev().skip(1).map(|it| run.id.manifest(it.id)));
        }
        let found = restore(&without(&lost), None, When::Latest)
            .map_err(|why| format!("no fallback: {why}"))?;
        ensure!(
            found.state == newest.state && found.notes.contains("older snapshot"),
            "no fallback: {}",
            found.notes
        );
    }
    let first = snapshot.after.segment + 1;
    if first < run.end.segment {
        let archive = without(&[run.id.segment(first + world.below(run.end.segment - first))]);
        let found = restore(&archive, None, When::Latest).or_else(|why| {
            let named =
                why.split(['(', ')']).find_map(|it| it.strip_prefix("--revision ")?.parse().ok());
            let named: i64 = named.ok_or(format!("no last revision is named: {why}"))?;
            let next = restore(&archive, Some(run.end.branch), When::Revision(named + 1));
            ensure!(next.is_err(), "revision {named} is not the last that can be restored");
            restore(&archive, Some(run.end.branch), When::Revision(named))
        })?;
        let is_exact = with_number(world, found.revision).iter().any(|it| it.state == found.state);
        ensure!(is_exact, "wrong state at revision {} without a segment", found.revision);
    }
    Ok(())
}

fn with_number(world: &World, number: i64) -> Vec<Rc<Revision>> {
    world.cluster.borrow().all.iter().filter(|it| it.number == number).cloned().collect()
}

fn restore(archive: &Archive, branch: Option<u64>, when: When) -> Check<Restored> {
    let (view, mut notes) = (View { branch, zone: jiff::tz::TimeZone::UTC }, Vec::new());
    let reading = &mut Reading { archive, console: &mut notes };
    let restored = Timeline::read(reading, &view).and_then(|timeline| {
        let point = timeline.find(reading, &when)?;
        Ok((point.run.end.cluster_id, point.revision, values(reading, &point, &Keys::all())?))
    });
    let (cluster_id, revision, state) = restored.map_err(|error| error.to_string())?;
    Ok(Restored { cluster_id, revision, state, notes: String::from_utf8(notes).unwrap() })
}
