//! The writer thread: seals the memtable and puts its rows into tables.
//!
//! Each call of fjall that ends an ingestion is atomic and on the disk when it returns, but there
//! are two keyspaces. In this order a stop between two calls costs nothing: new revisions, which
//! are beyond the position until the position says so, and which an open takes out again; then the
//! state with the position. Revisions that a compaction has taken out leave the last level only.

use super::last_level::key_after;
use super::{
    EngineSnapshot, Inner, LAST_LEVEL_ROW, Memtable, PRIVATE, Position, Progress, row_key,
};
use crate::space;
use bytes::Bytes;
use fjall::{AbstractTree as _, Keyspace, PersistMode};
use parking_lot::MutexGuard;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::failpoint;
use rusd_mvcc::FINISHED_COMPACTION;
use rusd_mvcc::backend::{BackendError, Bucket};
use rusd_obs::metrics::metrics;
use rusd_obs::write_stall::{self, WriteStall};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often an idle writer looks whether merges have made tables useless that it still sees.
const IDLE_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How often it looks whether a full disk has room again.
const SPACE_LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Writes of one memtable that may meet a full disk although there was room before each.
const FULL_DISK_ATTEMPTS_MAX: usize = 10;
/// Tables of one keyspace that overlap. fjall's list of tables holds 255; with more the engine
/// would not open again.
pub(super) const OVERLAPPING_TABLES_MAX: usize = 32;
/// How often, and how many times, the writer looks whether others have merged some when there are
/// so many: a minute.
const MERGE_LOOK_INTERVAL: Duration = Duration::from_millis(10);
const MERGE_LOOKS_MAX: usize = 6_000;

/// Rows in the order of their keys; `None` removes one.
pub(super) type Row = (Bytes, Option<Bytes>);

/// A memtable on its way to tables.
pub(super) struct Sealed {
    pub(super) rows: Arc<Memtable>,
    /// Its last batch.
    number: u64,
    position: Position,
    /// A compaction has taken out revisions that the last level still has: that it is finished must
    /// not be on the disk before they have gone, or a start would not go on with it.
    is_compacting: bool,
}

impl Sealed {
    /// Puts an empty memtable into the place of the active one.
    pub(super) fn new(snapshot: &mut EngineSnapshot) -> Sealed {
        let rows = std::mem::take(&mut snapshot.active);
        snapshot.sealed = Some(rows.clone());
        let EngineSnapshot { number, position, .. } = *snapshot;
        let sealed = Sealed { rows, number, position, is_compacting: snapshot.removed_rows() > 0 };
        let finished = (Bucket::Meta as u8, Bytes::from_static(FINISHED_COMPACTION));
        if sealed.is_compacting
            && let Some(mark) = sealed.rows.get(number, &finished)
        {
            snapshot.active.put(number, finished, mark);
        }
        sealed
    }

    fn is_held_back(&self, bucket: u8, key: &[u8]) -> bool {
        self.is_compacting && bucket == Bucket::Meta as u8 && key == FINISHED_COMPACTION
    }
}

impl Inner {
    /// Stalls the caller until the memtables have capacity for `bytes`, or the engine stops.
    pub(super) fn wait_for_capacity(&self, bytes: usize) -> MutexGuard<'_, Progress> {
        let (mut progress, mut stall) = (self.progress.lock(), None);
        loop {
            let used = progress.sealed_bytes + self.current.read().active.bytes();
            let is_full = used + bytes > self.memtables_max.load(Ordering::Relaxed);
            // A batch larger than all of the memory goes alone.
            if !is_full || used == 0 || progress.is_over() {
                return progress;
            }
            let stall = stall.get_or_insert_with(|| WriteStall::begin(SystemClock.now()));
            progress.wanted = progress.wanted.max(self.current.read().number);
            self.work.notify_one();
            self.done.wait_for(&mut progress, write_stall::REPORT_INTERVAL);
            stall.report(SystemClock.now(), progress.lacks_space);
        }
    }

    pub(super) fn write_loop(&self) {
        while let Some(sealed) = self.seal() {
            let Some(took) = self.write_when_there_is_space(&sealed) else { return };
            let took = took.as_secs_f64();
            metrics().backend_commit.observe(took);
            metrics().backend_commit_write.observe(took);
            self.show_tables(true);
            if self.forget_tables().is_err() {
                return;
            }
            let mut progress = self.progress.lock();
            progress.sealed_bytes = 0;
            progress.written = sealed.number;
            self.done.notify_all();
        }
    }

    /// Writes the rows, and again if the disk fills up in the middle. Returns how long the last
    /// attempt took; `None` when the engine stops or has failed.
    fn write_when_there_is_space(&self, sealed: &Sealed) -> Option<Duration> {
        for attempt in 1.. {
            if !self.wait_for_space(sealed.rows.bytes() as u64) {
                break;
            }
            let begin = SystemClock.now();
            let write = || match self.write(sealed) {
                Err(error) if is_disk_full(&error) && attempt < FULL_DISK_ATTEMPTS_MAX => Ok(false),
                written => written.map(|()| true),
            };
            if self.guarded("commit", write).ok()? {
                return Some(begin.elapsed());
            }
            std::thread::sleep(SPACE_LOOK_INTERVAL);
        }
        None
    }

    /// A write that fails would end the engine, so rows stay in memory while the disk is full.
    /// False when the engine stops.
    fn wait_for_space(&self, bytes: u64) -> bool {
        loop {
            let has_room = space::has_room(&self.dir, bytes, 1);
            let mut progress = self.progress.lock();
            let has_room = has_room || progress.is_importing;
            if !std::mem::replace(&mut progress.lacks_space, !has_room) && !has_room {
                tracing::warn!(dir = %self.dir.display(), "the engine waits for room on the disk");
            }
            if has_room || progress.is_over() {
                return has_room;
            }
            self.done.notify_all();
            drop(progress);
            std::thread::sleep(SPACE_LOOK_INTERVAL);
        }
    }

    /// Waits until the memtable is full, or somebody wants it written, and puts an empty one into
    /// its place. `None` when the engine stops.
    fn seal(&self) -> Option<Sealed> {
        let mut progress = self.progress.lock();
        let mut merges = self.db.compactions_completed();
        loop {
            if progress.is_over() {
                return None;
            }
            let is_wanted = progress.wanted > progress.written;
            if is_wanted || self.current.read().active.bytes() >= super::MEMTABLE_BYTES {
                break;
            }
            if self.work.wait_for(&mut progress, IDLE_LOOK_INTERVAL).timed_out() {
                let done = self.db.compactions_completed();
                if std::mem::replace(&mut merges, done) != done {
                    MutexGuard::unlocked(&mut progress, || self.show_tables(false));
                }
                // An error ends the engine, which the next round sees.
                let _ = MutexGuard::unlocked(&mut progress, || self.forget_tables());
            }
        }
        let sealed = Sealed::new(&mut self.current.write());
        progress.sealed_bytes = sealed.rows.bytes();
        self.pins.record_sealed(&sealed.rows);
        Some(sealed)
    }

    /// Lets readers see the tables as they are now; if `written`, what was on its way is in them.
    pub(super) fn show_tables(&self, written: bool) {
        let (before, sealed) =
            self.live_snapshots.take(&self.db, [&self.revisions, &self.state], |tables| {
                let mut snapshot = self.current.write();
                let before = std::mem::replace(&mut snapshot.tables, tables);
                (before, if written { snapshot.sealed.take() } else { None })
            });
        // Perhaps the last to hold them: not under the lock.
        drop((before, sealed));
    }

    fn write(&self, sealed: &Sealed) -> std::io::Result<()> {
        // fjall's threads end with the first merge that fails. New tables come all the same, and
        // would never be merged: this call says so, and has nothing else to do.
        self.db.persist(PersistMode::Buffer).map_err(std::io::Error::other)?;
        for (keyspace, rows) in self.steps(sealed) {
            failpoint::io(failpoint::ENGINE_COMMIT)?;
            self.make_room(keyspace)?;
            ingest(keyspace, &rows).map_err(std::io::Error::other)?;
        }
        Ok(())
    }

    /// Sees that there may be another table.
    fn make_room(&self, keyspace: &Keyspace) -> std::io::Result<()> {
        for _ in 0..MERGE_LOOKS_MAX {
            if keyspace.tree.l0_run_count() < OVERLAPPING_TABLES_MAX {
                return Ok(());
            }
            // fjall's threads may be at it, or have missed that there is something to do.
            let strategy = keyspace.config.compaction_strategy.clone();
            let merged =
                keyspace.tree.compact(strategy, self.live_snapshots.oldest().saturating_sub(1));
            merged.map_err(std::io::Error::other)?;
            std::thread::sleep(MERGE_LOOK_INTERVAL);
        }
        Err(std::io::Error::other("tables are not merged"))
    }

    /// What is written, in its order.
    pub(super) fn steps(&self, sealed: &Sealed) -> [(&Keyspace, Vec<Row>); 2] {
        let last_level = self.current.read().last_level.clone();
        let last = last_level.map_or_else(Bytes::new, |last_level| last_level.last().clone());
        let (mut revisions, mut state) = (Vec::new(), Vec::new());
        for ((bucket, key), value) in sealed.rows.rows() {
            let row = row_key(bucket, &key);
            if bucket != Bucket::Key as u8 {
                if !sealed.is_held_back(bucket, &key) {
                    state.push((row, value));
                }
            } else if key > last {
                // IMPORTANT: also what a compaction has taken out: a deletion that is not written,
                // and a stop before the last level gives up what it deleted, bring that back.
                revisions.push((row, value));
            }
        }
        let position =
            sealed.position.rows().map(|((bucket, key), value)| (row_key(bucket, &key), value));
        state.extend(position);
        state.push((row_key(PRIVATE, LAST_LEVEL_ROW), Some(last)));
        state.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        [(&self.revisions, revisions), (&self.state, state)]
    }

    /// Removes the tables with nothing but revisions up to `last`, which the last level has.
    pub(super) fn drop_covered(&self, last: &[u8]) -> Result<(), BackendError> {
        let (first, end) = (row_key(Bucket::Key as u8, b""), key_after(last));
        let tree = &self.revisions.tree;
        // One has nothing but whose engine it is.
        if tree.table_count() <= 1 {
            return Ok(());
        }
        let drop = || match tree.drop_range(&first[..]..&end[..]).map_err(std::io::Error::other) {
            // No room for the new list of tables. They do no harm, and go with the next checkpoint.
            Err(error) if is_disk_full(&error) => Ok(()),
            dropped => dropped,
        };
        self.guarded("drop", drop)?;
        self.show_tables(false);
        self.forget_tables()
    }

    /// Removes the files of revisions' tables that were dropped and that nobody sees any more.
    /// fjall keeps its lists of tables until it merges some, which never happens to these.
    fn forget_tables(&self) -> Result<(), BackendError> {
        let tree = &self.revisions.tree;
        let (path, oldest) = (&tree.tree_config().path, self.live_snapshots.oldest());
        let forget = || tree.get_version_history_lock().maintenance(path, oldest);
        self.guarded("forget", forget)
    }
}

/// Whether ENOSPC is among the causes of an error.
fn is_disk_full(error: &std::io::Error) -> bool {
    let first: &dyn std::error::Error = error.get_ref().map_or(error, |inner| inner);
    std::iter::successors(Some(first), |cause| cause.source())
        .filter_map(|cause| cause.downcast_ref::<std::io::Error>())
        .any(|cause| cause.kind() == std::io::ErrorKind::StorageFull)
}

/// Adds rows as tables of their own, newer than all others. They are on the disk afterwards, all or
/// none.
pub(super) fn ingest(keyspace: &Keyspace, rows: &[Row]) -> fjall::Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let mut ingestion = keyspace.start_ingestion()?;
    for (key, value) in rows {
        match value {
            Some(value) => ingestion.write(key.clone(), value.clone())?,
            None => ingestion.write_tombstone(key.clone())?,
        }
    }
    ingestion.finish()
}
