//! Decides the checkpointer's next job. Nothing here reads a file or a clock.
//!
//! Work comes in rounds: the [`HOUSEKEEPING`] that is due, at most one job that writes the database
//! file or snapshots, and a wait. A checkpoint that nobody waits for must fit a budget of bytes and
//! leave a pause after the last one. [`Urgency`] says which of those rules are lifted.

use crate::checkpoint::Way;
use rusd_base::limits::{
    CHECKPOINT_BYTES_AT_FIRST, CHECKPOINT_BYTES_PER_SECOND, CHECKPOINT_LAG_BYTES,
};
use std::time::{Duration, Instant};

/// The wait between two rounds (etcd v3.5.17 `mvcc/backend/backend.go` defaultBatchInterval).
pub const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Each kind of housekeeping, and the least time between two runs of it.
const HOUSEKEEPING: [(Housekeeping, Duration); 5] = [
    // etcd v3.5.17 `etcdserver/server.go` purgeFileInterval.
    (Housekeeping::PurgeSnapshots, Duration::from_secs(30)),
    (Housekeeping::RemoveObsolete, Duration::ZERO),
    (Housekeeping::Scrub, Duration::from_secs(2)),
    (Housekeeping::SaveKeyIndex, Duration::ZERO),
    (Housekeeping::DropKeyIndex, Duration::ZERO),
];
/// After this long even a few changes of the key index are saved. A compaction that passes the
/// newest part makes all parts useless, and those of Kubernetes are five minutes behind.
const INDEX_AGE_MAX: Duration = Duration::from_secs(60);

/// The pause after a checkpoint, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 10;
/// The longest pause where a long one would gain nothing or do harm.
const SHORT_PAUSE: Duration = Duration::from_millis(300);
/// A checkpoint of up to this size costs little, however long a busy disk delayed it.
const SMALL_BYTES: u64 = 1024 * 1024;
/// WAL growth that shortens a pause: the engine holds those bytes too, until the next checkpoint.
const PAUSE_LOG_BYTES_MAX: u64 = 48 * 1024 * 1024;
/// The member is idle once the WAL has grown by at most so much per round for [`IDLE_AFTER`].
const IDLE_LOG_BYTES: u64 = 16 * 1024;
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// After [`IDLE_AFTER`] without a checkpoint, this many small ones have no pause, so that a burst
/// of writes reaches the file about as soon as in etcd.
const BURST_CHECKPOINTS: u32 = 5;

/// How long the first checkpoint waits for a compaction that was resumed. The file is smaller then.
const RESUMED_COMPACTION_WAIT: Duration = Duration::from_secs(300);
/// How long checkpoints wait for a program that has the file open, whose copy they would tear.
const COPY_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a deleted file stays missing. A deletion of the whole directory has finished by then.
pub(super) const REWRITE_DELAY: Duration = Duration::from_millis(500);
/// The backoff after an error doubles from the first to the second.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Who waits for a checkpoint. Each level also lifts the rules of those before it. None lifts the
/// backoff after an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Nobody.
    #[default]
    Routine,
    /// A snapshot that is to shorten the WAL now. It waits for no budget, copy or compaction.
    Snapshot,
    /// A compaction, or an automatic defragmentation. There is no pause after the last checkpoint.
    Maintenance,
    /// A client that has called Defragment, or is throttled. There is no pause between chunks.
    Client,
}

/// What the other parts of the member publish.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberStatus {
    /// Bytes written to the WAL since the start.
    pub log_bytes: u64,
    /// About how many of those the database file lacks.
    pub lag_bytes: u64,
    /// The commit index that is on the disk.
    pub durable_commit: u64,
    /// The revision of the newest finished compaction.
    pub compacted: i64,
    /// The store is known to be wrong, so its files must stay as they are.
    pub is_store_lost: bool,
    pub is_space_low: bool,
    pub is_disk_full: bool,
}

impl MemberStatus {
    /// The urgency of the requests, or that of writers whom the file's lag throttles.
    pub(super) fn urgency(&self, requested: Urgency) -> Urgency {
        if self.lag_bytes >= CHECKPOINT_LAG_BYTES { Urgency::Client } else { requested }
    }
}

/// Everything that the schedule depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    pub member: MemberStatus,
    /// The highest of all requests.
    pub urgency: Urgency,
    /// The indexes of the oldest and the newest snapshot that has no file yet.
    pub snapshots: Option<(u64, u64)>,
    pub has_recorded_snapshot: bool,
    pub has_defragmentation: bool,
    /// The last entry in the database file; `None` without a file.
    pub file_index: Option<u64>,
    pub file_bytes: u64,
    /// What an incremental commit writes beside new rows; `None` if the file must be replaced.
    pub overhead_bytes: Option<u64>,
    /// Another program has deleted or replaced the file.
    pub is_unlinked: bool,
    /// Another program has the file open.
    pub is_being_copied: bool,
    /// The last entry in the engine.
    pub engine_index: u64,
    /// The file has rows that a compaction has removed.
    pub has_compacted_rows: bool,
    /// It has so many of those that the compaction waits.
    pub blocks_compaction: bool,
    /// The engine goes on with a compaction that was unfinished when it was opened.
    pub is_resuming_compaction: bool,
    /// The size of the key index's next part, and whether it has many changes.
    pub unsaved_index: Option<(u64, bool)>,
}

impl Facts {
    /// Whether the file lacks entries of the engine, or has rows that are gone there.
    pub(super) fn is_behind(&self) -> bool {
        self.file_index < Some(self.engine_index) || self.has_compacted_rows
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Housekeeping {
    /// Deletes old `.snap` files.
    PurgeSnapshots,
    /// Deletes released WAL segments, and replaced engines and database files that nobody reads.
    RemoveObsolete,
    /// Reads the next part of the database file, to find damage.
    Scrub,
    /// Saves a part of the key index for the next start.
    SaveKeyIndex,
    /// Deletes the saved key index, while space is low.
    DropKeyIndex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    Housekeeping(Housekeeping),
    /// Writes a deleted or replaced database file again, since a restart would not find it.
    Rewrite,
    /// Writes the files of the snapshots that the database file covers.
    SaveSnapshots,
    /// Brings the database file up to date, and then saves snapshots.
    Checkpoint(Way),
    /// Replaces the database file for those who requested it, and then saves snapshots.
    Defragment,
}

/// Bytes that may be written: one per byte of WAL, and some more each second.
#[derive(Clone, Copy, Debug)]
struct Budget {
    bytes: u64,
    /// Up to which size of the WAL, and which time, they are counted.
    counted: (u64, Instant),
}

impl Budget {
    /// Adds what was earned, and returns whether there is `cost`. It saves up for two such writes.
    fn affords(&mut self, cost: u64, log_bytes: u64, now: Instant) -> bool {
        let (logged, since) = std::mem::replace(&mut self.counted, (log_bytes, now));
        let for_time = ((now - since).as_secs_f64() * CHECKPOINT_BYTES_PER_SECOND as f64) as u64;
        let bytes_max = CHECKPOINT_BYTES_AT_FIRST.max(cost.saturating_mul(2));
        self.bytes = (self.bytes + log_bytes.saturating_sub(logged) + for_time).min(bytes_max);
        self.bytes >= cost
    }
}

/// What the schedule remembers of earlier rounds.
#[derive(Debug)]
pub struct Schedule {
    /// Where this round goes on: an index into [`HOUSEKEEPING`], or the one after it for the write.
    step: usize,
    housekeeping_due: [Instant; HOUSEKEEPING.len()],
    started_at: Instant,
    /// As of the last round.
    member: MemberStatus,
    budget: Budget,
    /// The key index may cost the disk as much again as the checkpoints.
    index_budget: Budget,
    index_saved_at: Instant,
    /// When the last checkpoint ended, the WAL's size when it began, and the pause after it.
    last_checkpoint: (Instant, u64, Duration),
    /// When the WAL last grew by more than [`IDLE_LOG_BYTES`] in a round.
    busy_at: Instant,
    burst_left: u32,
    /// Two pauses are short after a compaction. Its pages are reused from the third checkpoint on,
    /// and what is written until then makes the file longer for good.
    short_pauses_left: u32,
    /// When the last write failed, and the backoff after it.
    failure: Option<(Instant, Duration)>,
    copied_since: Option<Instant>,
    unlinked_since: Option<Instant>,
}

impl Schedule {
    pub fn new(now: Instant) -> Schedule {
        let budget = Budget { bytes: CHECKPOINT_BYTES_AT_FIRST, counted: (0, now) };
        // A member that has just started has better things to read than a scrub.
        let due = |(kind, interval)| if kind == Housekeeping::Scrub { now + interval } else { now };
        Schedule {
            step: 0,
            housekeeping_due: HOUSEKEEPING.map(due),
            started_at: now,
            member: MemberStatus::default(),
            budget,
            index_budget: budget,
            index_saved_at: now,
            // The last entries of the WAL are applied meanwhile, and one may be a compaction.
            last_checkpoint: (now, 0, ROUND_INTERVAL),
            busy_at: now,
            burst_left: BURST_CHECKPOINTS,
            short_pauses_left: 0,
            failure: None,
            copied_since: None,
            unlinked_since: None,
        }
    }

    /// The next job. `None` ends the round: wait for [`ROUND_INTERVAL`], or for a request.
    pub fn next(&mut self, facts: &Facts, now: Instant) -> Option<Job> {
        let job = (self.step..=HOUSEKEEPING.len()).find_map(|step| match HOUSEKEEPING.get(step) {
            Some(_) => Some((step, self.housekeeping(step, facts, now)?)),
            None => Some((step, self.write(facts, now)?)),
        });
        self.step = job.map_or(0, |(step, _)| step + 1);
        job.map(|(_, job)| job)
    }

    /// A checkpoint of `bytes` has ended.
    pub fn checkpointed(&mut self, bytes: u64, took: Duration, now: Instant) {
        if now - self.last_checkpoint.0 >= took + IDLE_AFTER {
            self.burst_left = BURST_CHECKPOINTS;
        }
        let pause = match bytes <= SMALL_BYTES {
            true if self.burst_left > 0 => Duration::ZERO,
            true => (took * PAUSE_FACTOR).min(SHORT_PAUSE),
            false => took * PAUSE_FACTOR,
        };
        self.last_checkpoint = (now, self.member.log_bytes, pause);
        self.burst_left = self.burst_left.saturating_sub(1);
        self.short_pauses_left = self.short_pauses_left.saturating_sub(1);
        self.budget.bytes = self.budget.bytes.saturating_sub(bytes);
    }

    /// `bytes` of the key index were written.
    pub fn index_saved(&mut self, bytes: u64, now: Instant) {
        self.index_budget.bytes = self.index_budget.bytes.saturating_sub(bytes);
        self.index_saved_at = now;
    }

    /// A job other than housekeeping has succeeded.
    pub fn succeeded(&mut self) {
        self.failure = None;
    }

    /// Such a job has failed. Returns the backoff.
    pub fn failed(&mut self, now: Instant) -> Duration {
        let doubled = self.failure.map_or(BACKOFF_MIN, |(_, backoff)| backoff * 2);
        self.failure.insert((now, doubled.min(BACKOFF_MAX))).1
    }

    fn housekeeping(&mut self, step: usize, facts: &Facts, now: Instant) -> Option<Job> {
        let (member, (kind, interval)) = (&facts.member, HOUSEKEEPING[step]);
        let has_work = match kind {
            Housekeeping::PurgeSnapshots => facts.has_recorded_snapshot,
            Housekeeping::RemoveObsolete => true,
            _ if member.is_store_lost || facts.is_unlinked => false,
            Housekeeping::Scrub => true,
            Housekeeping::SaveKeyIndex => {
                let is_old = now - self.index_saved_at >= INDEX_AGE_MAX;
                let part = facts.unsaved_index.filter(|(_, is_large)| *is_large || is_old);
                let cost = part.map_or(0, |(bytes, _)| bytes);
                let is_affordable = self.index_budget.affords(cost, member.log_bytes, now);
                part.is_some() && is_affordable && !member.is_space_low
            }
            Housekeeping::DropKeyIndex => member.is_space_low,
        };
        let due = Some(&mut self.housekeeping_due[step]).filter(|due| has_work && now >= **due)?;
        *due = now + interval;
        Some(Job::Housekeeping(kind))
    }

    fn write(&mut self, facts: &Facts, now: Instant) -> Option<Job> {
        let member = &facts.member;
        if member.is_store_lost {
            return None;
        }
        if let Some(age) = age(&mut self.unlinked_since, facts.is_unlinked, now) {
            return (age >= REWRITE_DELAY).then_some(Job::Rewrite);
        }
        let (way, cost) = match facts.overhead_bytes {
            None => (Way::Replace, facts.file_bytes),
            // The WAL has paid for the rows that go.
            Some(_) if facts.has_compacted_rows => (Way::Grow, 0),
            Some(overhead) => (Way::Grow, overhead + member.lag_bytes),
        };
        let is_affordable = self.budget.affords(cost, member.log_bytes, now);
        let least = if facts.blocks_compaction { Urgency::Maintenance } else { Urgency::Routine };
        let urgency = member.urgency(facts.urgency).max(least);
        if self.waits(facts, urgency, now) {
            return None;
        }
        let covers = |index| facts.file_index >= Some(index);
        // The WAL keeps its segments until the snapshot is saved.
        let frees_log = facts.snapshots.is_some_and(|(_, newest)| !covers(newest))
            && (urgency == Urgency::Snapshot || member.is_space_low && way == Way::Grow);
        if facts.has_defragmentation {
            Some(Job::Defragment)
        } else if facts.is_behind() && (is_affordable || frees_log || urgency > Urgency::Snapshot) {
            Some(Job::Checkpoint(way))
        } else {
            facts.snapshots.filter(|(oldest, _)| covers(*oldest)).map(|_| Job::SaveSnapshots)
        }
    }

    /// Whether nothing is to be written in this round.
    fn waits(&mut self, facts: &Facts, urgency: Urgency, now: Instant) -> bool {
        let (before, member) = (std::mem::replace(&mut self.member, facts.member), facts.member);
        if member.log_bytes.saturating_sub(before.log_bytes) > IDLE_LOG_BYTES {
            self.busy_at = now;
        }
        if member.compacted > before.compacted {
            self.short_pauses_left = 2;
        }
        let (ended_at, log_bytes, pause) = self.last_checkpoint;
        let is_short = self.short_pauses_left > 0
            || now - self.busy_at >= IDLE_AFTER
            || member.log_bytes.saturating_sub(log_bytes) >= PAUSE_LOG_BYTES_MAX;
        let pauses = now - ended_at < if is_short { pause.min(SHORT_PAUSE) } else { pause };
        let copied_for = age(&mut self.copied_since, facts.is_being_copied, now);
        let gives_way = copied_for.is_some_and(|age| age < COPY_WAIT_MAX)
            || facts.is_resuming_compaction && now - self.started_at < RESUMED_COMPACTION_WAIT;
        self.failure.is_some_and(|(at, backoff)| now - at < backoff)
            || pauses && urgency < Urgency::Maintenance
            || gives_way && urgency < Urgency::Snapshot
    }
}

/// For how long a condition has held, if it does. `since` remembers when it began.
fn age(since: &mut Option<Instant>, holds: bool, now: Instant) -> Option<Duration> {
    *since = holds.then(|| since.unwrap_or(now));
    since.map(|since| now - since)
}

#[cfg(test)]
mod tests;
