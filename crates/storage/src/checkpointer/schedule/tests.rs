use super::*;
use Job::{Checkpoint, Defragment, Rewrite, SaveSnapshots};
use Urgency::{Client, Maintenance, Routine, Snapshot};
use rusd_base::clock::{Clock as _, SystemClock};

const MS: Duration = Duration::from_millis(1);
const MIB: u64 = 1024 * 1024;
const GROW: Option<Job> = Some(Checkpoint(Way::Grow));
const REPLACE: Option<Job> = Some(Checkpoint(Way::Replace));

type Change = fn(&mut Facts);

/// A schedule, its facts and its clock.
struct Fixture {
    schedule: Schedule,
    facts: Facts,
    now: Instant,
}

impl Fixture {
    /// A file of 1 GiB at entry 10, which lacks the entries up to 20.
    fn new() -> Fixture {
        let facts = Facts {
            file_index: Some(10),
            file_bytes: 1024 * MIB,
            overhead_bytes: Some(32 * 1024),
            engine_index: 20,
            ..Facts::default()
        };
        let now = SystemClock.now();
        let schedule = Schedule { last_checkpoint: (now, 0, Duration::ZERO), ..Schedule::new(now) };
        Fixture { schedule, facts, now }
    }

    fn round(&mut self) -> Vec<Job> {
        std::iter::from_fn(|| self.schedule.next(&self.facts, self.now)).collect()
    }

    /// The job of a round that is no housekeeping.
    fn write(&mut self) -> Option<Job> {
        self.round().pop().filter(|job| !matches!(job, Job::Housekeeping(_)))
    }

    /// The milliseconds until a round has such a job, while the WAL grows by so much per round.
    fn wait(&mut self, log_bytes: u64) -> u128 {
        let begun = self.now;
        while self.write().is_none() {
            self.now += ROUND_INTERVAL;
            self.facts.member.log_bytes += log_bytes;
            assert!(self.now - begun < Duration::from_secs(100_000), "it waits for ever");
        }
        (self.now - begun).as_millis()
    }

    fn checkpointed(&mut self, bytes: u64, millis: u32) {
        self.now += millis * MS;
        self.schedule.checkpointed(bytes, millis * MS, self.now);
    }
}

#[test]
fn the_facts_decide_the_write() {
    let cannot_grow: Change = |it| it.overhead_bytes = None;
    let is_current: Change = |it| it.file_index = Some(20);
    let lags: Change = |it| it.member.lag_bytes = 100 * MIB;
    let throttles: Change = |it| it.member.lag_bytes = CHECKPOINT_LAG_BYTES;
    let wants_snapshot: Change = |it| it.snapshots = Some((15, 15));
    let covers_snapshot: Change = |it| it.snapshots = Some((10, 10));
    let is_urgent: Change = |it| it.urgency = Snapshot;
    let is_space_low: Change = |it| it.member.is_space_low = true;
    let was_compacted: Change = |it| it.has_compacted_rows = true;
    let defragments: Change = |it| (it.has_defragmentation, it.urgency) = (true, Maintenance);
    let is_lost: Change = |it| it.member.is_store_lost = true;
    let table: &[(&[Change], Option<Job>)] = &[
        (&[], GROW),
        (&[is_current], None),
        (&[is_current, was_compacted], GROW),
        (&[is_current, wants_snapshot], Some(SaveSnapshots)),
        (&[|it| (it.file_index, it.file_bytes, it.overhead_bytes) = (None, 0, None)], REPLACE),
        // Beyond the budget.
        (&[lags], None),
        (&[lags, was_compacted], GROW),
        (&[lags, wants_snapshot], None),
        (&[lags, wants_snapshot, is_urgent], GROW),
        (&[lags, wants_snapshot, is_space_low], GROW),
        (&[lags, is_space_low], None),
        (&[lags, covers_snapshot, is_urgent], Some(SaveSnapshots)),
        (&[cannot_grow], None),
        (&[cannot_grow, wants_snapshot, is_space_low], None),
        (&[cannot_grow, wants_snapshot, is_urgent], REPLACE),
        (&[cannot_grow, throttles], REPLACE),
        (&[cannot_grow, |it| it.blocks_compaction = true], REPLACE),
        (&[is_current, defragments], Some(Defragment)),
        (&[is_lost, throttles, defragments, covers_snapshot], None),
    ];
    for (row, (changes, expected)) in table.iter().enumerate() {
        let mut it = Fixture::new();
        changes.iter().for_each(|change| change(&mut it.facts));
        assert_eq!(it.write(), *expected, "row {row}");
    }
}

#[test]
fn each_urgency_lifts_more_waits() {
    type Cause = fn(&mut Fixture);
    // The milliseconds of the wait at each urgency.
    let table: [(Cause, [u128; 4]); 5] = [
        (|it| it.schedule = Schedule::new(it.now), [100, 100, 0, 0]),
        (|it| it.facts.is_being_copied = true, [60_000, 0, 0, 0]),
        (|it| it.facts.is_resuming_compaction = true, [300_000, 0, 0, 0]),
        (|it| it.checkpointed(2 * MIB, 400), [4_000, 4_000, 0, 0]),
        (|it| _ = it.schedule.failed(it.now), [1_000; 4]),
    ];
    for (cause, expected) in table {
        let waits = [Routine, Snapshot, Maintenance, Client].map(|urgency| {
            let mut it = Fixture::new();
            cause(&mut it);
            it.facts.urgency = urgency;
            it.wait(2 * IDLE_LOG_BYTES)
        });
        assert_eq!(waits, expected);
    }
}

#[test]
fn the_pause_depends_on_the_checkpoint_and_the_load() {
    let busy = 2 * IDLE_LOG_BYTES;
    // The checkpoint's bytes and milliseconds, the WAL's growth per round; the pause.
    for (bytes, millis, log_bytes, pause) in [
        (MIB, 10, busy, 100),
        (MIB, 400, busy, 300),
        (MIB + 1, 400, busy, 4_000),
        (MIB + 1, 400, IDLE_LOG_BYTES, 600),
        (MIB + 1, 400, PAUSE_LOG_BYTES_MAX / 8, 800),
    ] {
        let mut it = Fixture::new();
        it.schedule.burst_left = 0;
        it.checkpointed(bytes, millis);
        assert_eq!(it.wait(log_bytes), pause, "{bytes} bytes in {millis} ms");
    }
}

#[test]
fn only_the_first_small_checkpoints_after_an_idle_time_have_no_pause() {
    let mut it = Fixture::new();
    for _ in 0..2 {
        let pauses = [(); 7].map(|()| {
            it.checkpointed(24_576, 30);
            it.wait(0)
        });
        assert_eq!(pauses, [0, 0, 0, 0, 0, 300, 300]);
        it.now += IDLE_AFTER;
    }
}

#[test]
fn two_pauses_are_short_after_a_compaction() {
    let mut it = Fixture::new();
    let pauses = [0, 5, 5, 5].map(|compacted| {
        it.checkpointed(2 * MIB, 100);
        it.facts.member.compacted = compacted;
        it.wait(2 * IDLE_LOG_BYTES)
    });
    assert_eq!(pauses, [1_000, 300, 300, 1_000]);
}

#[test]
fn checkpoints_cost_what_the_wal_and_time_earn() {
    let mut it = Fixture::new();
    (it.facts.overhead_bytes, it.facts.file_bytes) = (None, 100 * MIB);
    let seconds = |bytes: u64| u128::from(bytes / CHECKPOINT_BYTES_PER_SECOND);
    assert_eq!(it.wait(0) / 1000, seconds(100 * MIB - CHECKPOINT_BYTES_AT_FIRST));
    it.checkpointed(100 * MIB, 0);
    assert_eq!(it.wait(10 * MIB), 1_000);
    // However long it has saved, that is enough for two.
    it.now += Duration::from_secs(100_000);
    let writes = [(); 3].map(|()| {
        let write = it.write();
        it.checkpointed(100 * MIB, 0);
        write
    });
    assert_eq!(writes, [REPLACE, REPLACE, None]);
}

#[test]
fn the_backoff_doubles_until_a_job_succeeds() {
    let mut it = Fixture::new();
    let mut fail = || it.schedule.failed(it.now).as_secs();
    assert_eq!([(); 8].map(|()| fail()), [1, 2, 4, 8, 16, 32, 60, 60]);
    it.schedule.succeeded();
    assert_eq!((it.wait(0), it.schedule.failed(it.now)), (0, BACKOFF_MIN));
}

#[test]
fn a_file_that_stays_deleted_is_written_again_whatever_else_waits() {
    let mut it = Fixture::new();
    it.schedule.failed(it.now);
    (it.facts.is_unlinked, it.facts.is_being_copied) = (true, true);
    assert_eq!((it.wait(0), it.write()), (REWRITE_DELAY.as_millis(), Some(Rewrite)));
}

#[test]
fn housekeeping_runs_once_a_round_at_most_and_before_the_write() {
    use Housekeeping::{DropKeyIndex, PurgeSnapshots, RemoveObsolete, SaveKeyIndex, Scrub};
    // Seconds that pass, a change that stays, and the housekeeping besides `RemoveObsolete`.
    let table: [(u64, Change, &[Housekeeping]); 10] = [
        (0, |_| {}, &[]),
        (0, |it| it.has_recorded_snapshot = true, &[PurgeSnapshots]),
        (1, |it| it.unsaved_index = Some((MIB, false)), &[]),
        (1, |_| {}, &[Scrub]),
        (58, |_| {}, &[PurgeSnapshots, Scrub, SaveKeyIndex]),
        (0, |it| it.unsaved_index = Some((MIB, true)), &[SaveKeyIndex]),
        (0, |it| it.unsaved_index = Some((100 * MIB, true)), &[]),
        (0, |it| it.member.log_bytes = 100 * MIB, &[SaveKeyIndex]),
        (
            0,
            |it| (it.member.log_bytes, it.member.is_space_low) = (500 * MIB, true),
            &[DropKeyIndex],
        ),
        (30, |it| it.member.is_store_lost = true, &[PurgeSnapshots]),
    ];
    let mut it = Fixture::new();
    for (row, (seconds, change, expected)) in table.into_iter().enumerate() {
        it.now += Duration::from_secs(seconds);
        change(&mut it.facts);
        let mut jobs = it.round();
        assert_eq!(jobs.pop_if(|job| Some(*job) == GROW).is_none(), it.facts.member.is_store_lost);
        let always = jobs.iter().position(|job| *job == Job::Housekeeping(RemoveObsolete));
        jobs.remove(always.unwrap());
        assert_eq!(jobs, Vec::from_iter(expected.iter().copied().map(Job::Housekeeping)), "{row}");
        if expected.contains(&SaveKeyIndex) {
            it.schedule.index_saved(it.facts.unsaved_index.unwrap().0, it.now);
        }
    }
}
