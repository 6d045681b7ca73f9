//! The engine of the store: [`Backend`] on fjall. New rows gather in a memtable and go to tables
//! some megabytes at a time, past fjall's own journal: the log has them until then. Revisions go on
//! from there to etcd's database file, the last level, and leave the tables. The engine is a cache
//! of the log and that file; anything doubtful about it is thrown away and made again, loudly.

mod index_files;
mod last_level;
mod lease_changes;
mod live_snapshots;
mod memtable;
mod open;
mod origin;
mod pin_limit;
mod read_ahead;
mod scrub;
mod table_lists;
#[cfg(test)]
mod tests;
mod view;
mod write;

pub use last_level::LastLevel;
pub use lease_changes::LeaseChanges;
pub use open::{EngineError, OpenKind, Opened};
pub use view::{Rows, View};

use arc_swap::ArcSwap;
use bytes::{BufMut, Bytes, BytesMut};
use fjall::{Database, Keyspace};
use live_snapshots::{LiveSnapshots, TablesSnapshot};
use memtable::{Memtable, RowKey};
use parking_lot::{Condvar, Mutex, RwLock};
use pin_limit::PinCounters;
use rusd_base::file_limit;
use rusd_base::limits::{MEMTABLES_BYTES_MAX, REMOVED_ROWS_AT_START_MAX, REMOVED_ROWS_MAX};
use rusd_mvcc::backend::{Backend, BackendError, Batch, Bucket, Part, Piece, RowReader};
use rusd_mvcc::{FINISHED_COMPACTION, SCHEDULED_COMPACTION, main_revision};
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

/// Bytes of rows that gather in memory before they go to a table: what a start after a kill has to
/// feed from the log again, and what is synced in one go, behind which the log's own syncs wait.
/// Little in tests, so that they get tables.
const MEMTABLE_BYTES: usize = if cfg!(test) { 128 * 1024 } else { 4 * 1024 * 1024 };
/// Bytes in memory that a stop does not write to tables.
const LEFT_TO_LOG_BYTES_MAX: usize = 256 * 1024;
/// Size of a table that a merge of others writes, and syncs in one go as well.
const TABLE_BYTES: u64 = 8 * 1024 * 1024;
/// fjall's threads. The first never merges tables: a request to do so it puts back into the queue,
/// and takes it out again, until another thread is free. With two, fjall's choice on two cores,
/// that keeps the one busy for as long as the other merges; of four, one is free.
const ENGINE_THREADS: usize = 4;
/// Enough for the indexes of the tables. The store and the kernel cache the rows.
const BLOCK_CACHE_BYTES: u64 = 2 * 1024 * 1024;
/// File that says the engine found damage; the next open starts over.
const DAMAGED_MARKER: &str = "DAMAGED";
/// The keyspace of bucket Key, as far as the last level does not have it. Its rows come in the
/// order of their keys, so that each table lies behind those before it, and none is ever merged.
const REVISIONS: &str = "revisions";
/// The keyspace of all other rows, which are few and change.
const STATE: &str = "state";

/// Bucket byte of rows that are the engine's own and that no scan of a [`Bucket`] shows.
const PRIVATE: u8 = 0xF0;
/// Private row of both keyspaces: node id and cluster id, big-endian. One that has lost its list of
/// tables opens empty, without it.
const IDENTITY_ROW: &[u8] = b"identity";
/// Bucket byte of that row among the revisions: before them, where no later table begins.
const FIRST: u8 = 0;
/// Private row: the store revision and the size told with it, big-endian.
const REVISION_ROW: &[u8] = b"revision";
/// Private row: the highest revision key that the last level had when rows were left out of tables
/// because of it.
const LAST_LEVEL_ROW: &[u8] = b"last-level";
/// etcd's rows in [`Bucket::Meta`].
const CONSISTENT_INDEX_ROW: &[u8] = b"consistent_index";
const TERM_ROW: &[u8] = b"term";

/// Called with a reason when the engine fails while running. It is of no use from then on.
pub type OnFatal = Box<dyn Fn(&str) + Send + Sync>;

fn row_key(bucket: u8, key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(1 + key.len());
    row.put_u8(bucket);
    row.put_slice(key);
    row.freeze()
}

/// What a batch brings the state to; written with the rows, of the last batch among them.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    consistent_index: u64,
    term: u64,
    revision: i64,
    /// As [`Backend::size_bytes`] tells it.
    size_bytes: u64,
}

impl Position {
    /// In the order of their keys.
    fn rows(self) -> [(RowKey, Option<Bytes>); 3] {
        let meta = Bucket::Meta as u8;
        let number = |n: [u8; 8]| Some(Bytes::copy_from_slice(&n));
        let revision = [self.revision.to_be_bytes(), self.size_bytes.to_be_bytes()].concat();
        let key = |bucket, name| (bucket, Bytes::from_static(name));
        [
            (key(meta, CONSISTENT_INDEX_ROW), number(self.consistent_index.to_be_bytes())),
            (key(meta, TERM_ROW), number(self.term.to_be_bytes())),
            (key(PRIVATE, REVISION_ROW), Some(revision.into())),
        ]
    }
}

/// All rows as of one moment: those in memory up to a batch, over those in tables.
#[derive(Clone)]
struct EngineSnapshot {
    /// Where new rows go. It goes on growing: `number` says what of it belongs to the moment.
    active: Arc<Memtable>,
    /// What is on its way to tables.
    sealed: Option<Arc<Memtable>>,
    /// Revisions that compactions have taken out; tables and the last level may have them still.
    removed: Arc<Memtable>,
    /// Those that the running checkpoint removes from the database file.
    checkpoint_tombstones: Option<Arc<Memtable>>,
    /// The tables before that. What it sees stays on the disk.
    tables: Arc<TablesSnapshot>,
    /// Below all tables: it alone has the revisions that it covers.
    last_level: Option<Arc<LastLevel>>,
    /// Estimated size of the file when the latest checkpoint began; `u64::MAX` before the first.
    size_at_checkpoint_start: u64,
    /// The same for the state that is complete. Growth since then is not in the file yet.
    size_in_file: u64,
    /// The sequence number of the newest batch.
    number: u64,
    position: Position,
}

impl EngineSnapshot {
    fn removed_rows(&self) -> usize {
        self.removed.len() + self.checkpoint_tombstones.as_ref().map_or(0, |rows| rows.len())
    }

    /// Whether no state of the file was begun since the start.
    fn is_starting(&self) -> bool {
        self.size_at_checkpoint_start == u64::MAX
    }

    fn may_remove(&self) -> bool {
        let most = if self.is_starting() { REMOVED_ROWS_AT_START_MAX } else { REMOVED_ROWS_MAX };
        self.removed_rows() < most
    }
}

/// What the writer thread and those who hand it work tell each other.
#[derive(Debug, Default)]
struct Progress {
    /// The newest batch that is in tables.
    written: u64,
    /// The batch that somebody waits for.
    wanted: u64,
    /// What is on its way to tables takes of the memory.
    sealed_bytes: usize,
    /// It waits until the disk has room.
    lacks_space: bool,
    /// The few rows of an import are tried in any case: there is no start without them.
    is_importing: bool,
    lease_changes: LeaseChanges,
    closed: bool,
    failed: Option<String>,
}

impl Progress {
    fn is_over(&self) -> bool {
        self.closed || self.failed.is_some()
    }
}

struct Inner {
    dir: PathBuf,
    db: Database,
    revisions: Keyspace,
    state: Keyspace,
    live_snapshots: LiveSnapshots,
    pins: PinCounters,
    /// Held to copy it, or to put another into its place; never across I/O or a caller's code.
    current: RwLock<EngineSnapshot>,
    /// Held while a batch is added to the memtable, and while that is sealed. Taken before
    /// `current`.
    progress: Mutex<Progress>,
    /// The writer waits here for rows.
    work: Condvar,
    /// `submit` waits here for room, `flush` for its turn.
    done: Condvar,
    /// Written by one thread at a time: the one that imports or writes the database file.
    origin: std::io::Result<std::fs::File>,
    /// The revision key up to which tables lacked rows when it was opened; `None` in format 1.
    needs: Option<Bytes>,
    /// The newest revision that it had then.
    newest: i64,
    /// Bytes of rows applied but not yet in tables; beyond it apply waits.
    memtables_max: AtomicUsize,
    /// See [`Backend::failure`]; readers take no lock for it.
    failure: OnceLock<BackendError>,
    /// See [`Backend::flaw`].
    bad_page: OnceLock<BackendError>,
    on_fatal: OnFatal,
}

pub struct Engine {
    shared: Arc<Inner>,
    /// Taken once, by `close` or by dropping.
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// The engine that is in use. A leader's snapshot puts another into its place, and whoever reads
/// the one before goes on with that.
#[derive(Clone, Debug)]
pub struct Current(Arc<ArcSwap<Engine>>);

impl Current {
    /// This one, until it is replaced.
    pub fn new(engine: Arc<Engine>) -> Current {
        Current(Arc::new(ArcSwap::new(engine)))
    }

    /// The one that is in use now.
    pub fn now(&self) -> Arc<Engine> {
        self.0.load_full()
    }

    /// Puts another into its place.
    pub fn replace(&self, engine: Arc<Engine>) {
        self.0.store(engine);
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("dir", &self.shared.dir).finish_non_exhaustive()
    }
}

impl Inner {
    /// The engine cannot be trusted any more.
    fn fatal(&self, what: &str, error: &dyn std::fmt::Display) -> BackendError {
        let reason = format!("{what}: {error}");
        tracing::error!(dir = %self.dir.display(), %reason, "the engine failed");
        if file_limit::have_run_out() {
            // The next start reads all tables anyway.
            tracing::error!(
                "there were no files left to open: the engine is not taken for damaged"
            );
        } else if let Err(error) = open::write_marker(&self.dir, &reason) {
            tracing::error!(%error, "cannot mark the engine as damaged");
        }
        // IMPORTANT: before a batch is dropped, whose rows a reader would take for absent.
        self.failure.get_or_init(|| BackendError(reason.clone()));
        {
            let mut progress = self.progress.lock();
            progress.failed.get_or_insert_with(|| reason.clone());
            self.done.notify_all();
            self.work.notify_all();
        }
        (self.on_fatal)(&reason);
        BackendError(reason)
    }

    /// A part of the last level cannot be read.
    fn record_bad_page(&self, error: &BackendError) {
        self.bad_page.get_or_init(|| error.clone());
    }

    /// Calls into fjall, which may panic over what it finds.
    fn guarded<T, E: std::fmt::Display>(
        &self,
        what: &str,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, BackendError> {
        match std::panic::catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(self.fatal(what, &error)),
            Err(_) => Err(self.fatal(what, &"the engine panicked")),
        }
    }
}

impl Engine {
    /// Opens the engine in a directory of its own, or makes it; what cannot be trusted is removed
    /// and made anew, empty. Reads every row once, so that a damaged table shows here.
    pub fn open(
        dir: &Path,
        identity: super::wal::Metadata,
        on_fatal: OnFatal,
    ) -> Result<Opened, EngineError> {
        open::open(dir, identity, on_fatal, false)
    }

    /// [`Engine::open`] of an engine that this process has just given up, because the database
    /// file has a later state of the same history. The saved key index stays valid, and is kept.
    /// Nothing on the disk records that, since the file may be another one by the next start.
    pub fn reopen_keeping_index(
        dir: &Path,
        identity: super::wal::Metadata,
        on_fatal: OnFatal,
    ) -> Result<Opened, EngineError> {
        open::open(dir, identity, on_fatal, true)
    }

    fn start(dir: &Path, found: open::OnDisk, on_fatal: OnFatal) -> Result<Engine, EngineError> {
        let open::OnDisk { db, revisions, state, position, last_level, newest } = found;
        let live_snapshots = LiveSnapshots::default();
        let snapshot = EngineSnapshot {
            active: Arc::default(),
            sealed: None,
            removed: Arc::default(),
            checkpoint_tombstones: None,
            tables: live_snapshots.take(&db, [&revisions, &state], |tables| tables),
            last_level: None,
            size_at_checkpoint_start: u64::MAX,
            size_in_file: u64::MAX,
            number: 0,
            position,
        };
        let shared = Arc::new(Inner {
            dir: dir.to_owned(),
            db,
            revisions,
            state,
            live_snapshots,
            pins: PinCounters::default(),
            current: RwLock::new(snapshot),
            progress: Mutex::default(),
            work: Condvar::new(),
            done: Condvar::new(),
            origin: origin::open(dir),
            needs: last_level,
            newest,
            memtables_max: AtomicUsize::new(MEMTABLES_BYTES_MAX),
            failure: OnceLock::new(),
            bad_page: OnceLock::new(),
            on_fatal,
        });
        let writer = std::thread::Builder::new()
            .name("store-writer".into())
            .spawn({
                let shared = shared.clone();
                move || shared.write_loop()
            })
            .map_err(|source| EngineError::Io { path: dir.to_owned(), source })?;
        Ok(Engine { shared, writer: Mutex::new(Some(writer)) })
    }

    /// Other than [`MEMTABLES_BYTES_MAX`] of memory for rows that are not in tables yet.
    pub fn set_memtables_max(&self, bytes: usize) {
        self.shared.memtables_max.store(bytes, Ordering::Relaxed);
    }

    /// Store revision of the newest batch; 0 when there is none.
    pub fn revision(&self) -> i64 {
        self.shared.current.read().position.revision
    }

    /// Has the next open throw the engine away and start over.
    pub fn give_up(&self, reason: &str) -> Result<(), EngineError> {
        open::write_marker(&self.shared.dir, reason)
    }

    /// Reads every row, checking every block.
    pub fn verify(&self) -> Result<(), BackendError> {
        let shared = &*self.shared;
        open::verify(&shared.db, [&shared.revisions, &shared.state]).map_err(BackendError)
    }

    /// Whether it was made when tables had all revisions (format 1).
    pub fn has_all_revisions(&self) -> bool {
        self.shared.needs.is_none()
    }

    /// The revision up to which it was opened without any: its last level must have them.
    pub fn tables_begin(&self) -> i64 {
        self.shared.needs.as_deref().map_or(0, main_revision)
    }

    /// Whether it was opened without revisions that this last level does not have either. To be
    /// asked before anything is submitted.
    pub fn lacks(&self, last_level: Option<&LastLevel>) -> bool {
        let last = last_level.map_or(&[][..], |last_level| last_level.last());
        // Tables are dropped after the file has what they had: then there may be less than the
        // position says. A store without any revision begins at 1.
        let newest = main_revision(last).max(self.shared.newest).max(1);
        let needs = self.shared.needs.as_deref().unwrap_or_default();
        *needs > *last || self.shared.current.read().position.revision > newest
    }

    /// Whether it has a revision that this last level would not cover.
    pub(crate) fn has_revisions_after(&self, last_level: &LastLevel) -> Result<bool, BackendError> {
        let after = [&last_level.last()[..], &[0]].concat();
        Ok(self.view()?.rows_from(Bucket::Key, &after).next().transpose()?.is_some())
    }

    /// The file has a new state, durably: that of the newest [`Engine::view_for_last_level`], or
    /// one that goes with what is here in any case. The tables give up what it covers.
    pub fn set_last_level(&self, last_level: LastLevel) -> Result<(), BackendError> {
        let last = last_level.last().clone();
        let shared = &*self.shared;
        let before = {
            let mut snapshot = shared.current.write();
            snapshot.size_in_file = snapshot.size_at_checkpoint_start;
            (
                snapshot.checkpoint_tombstones.take(),
                snapshot.last_level.replace(Arc::new(last_level)),
            )
        };
        // Perhaps the last to hold them: not under the lock.
        drop(before);
        shared.drop_covered(&last)
    }

    /// The newest state of the file that the engine rests on.
    pub fn last_level(&self) -> Option<Arc<LastLevel>> {
        self.shared.current.read().last_level.clone()
    }

    /// Revisions that were taken out and that the file still has.
    pub fn removed_rows(&self) -> usize {
        self.shared.current.read().removed_rows()
    }

    /// Whether a compaction that the start goes on with still takes out rows that the file would
    /// otherwise get, and keep the room of.
    pub fn is_compacting_at_start(&self) -> bool {
        let mark = |name| self.get(Bucket::Meta, name).ok().flatten();
        let may_go_on = {
            let snapshot = self.shared.current.read();
            snapshot.is_starting() && snapshot.may_remove()
        };
        may_go_on && mark(SCHEDULED_COMPACTION) != mark(FINISHED_COMPACTION)
    }

    /// Waits until everything submitted so far is on the disk for good.
    pub fn sync(&self) -> Result<(), BackendError> {
        self.flush()?;
        self.sync_origin()
    }

    /// Writes and syncs everything and ends the writer thread. Later batches are refused.
    pub fn close(&self) -> Result<(), BackendError> {
        let synced = self.sync();
        self.stop();
        synced
    }

    /// Ends the writer thread at a member's stop. A little that is still in memory is left to the
    /// log, from which the next start takes it in no time: who removes a directory right after its
    /// member's SIGTERM finds no new files in it, as with etcd.
    pub fn end(&self) -> Result<(), BackendError> {
        let in_memory = {
            let progress = self.shared.progress.lock();
            progress.sealed_bytes + self.shared.current.read().active.bytes()
        };
        if in_memory > LEFT_TO_LOG_BYTES_MAX {
            return self.close();
        }
        self.stop();
        self.sync_origin()
    }

    /// Ends it and removes its directory, unless somebody still reads it, or its views: then it is
    /// given back.
    pub fn remove(self: Arc<Engine>) -> Result<(), Arc<Engine>> {
        // The writer thread holds one of the inner references.
        if Arc::strong_count(&self) > 1 || Arc::strong_count(&self.shared) > 2 {
            return Err(self);
        }
        let dir = self.shared.dir.clone();
        drop(self);
        if let Err(error) = std::fs::remove_dir_all(&dir) {
            tracing::warn!(dir = %dir.display(), %error, "failed to remove an old engine");
        }
        Ok(())
    }

    fn stop(&self) {
        {
            let mut progress = self.shared.progress.lock();
            progress.closed = true;
            self.shared.work.notify_all();
            self.shared.done.notify_all();
        }
        if let Some(writer) = self.writer.lock().take()
            && writer.join().is_err()
        {
            tracing::error!("the store-writer thread panicked");
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.stop();
    }
}

impl RowReader for Engine {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        self.failure().map_or(Ok(()), Err)?;
        self.view_now().get(bucket, key)
    }

    fn revisions(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, BackendError> {
        self.failure().map_or(Ok(()), Err)?;
        self.view_now().revisions(keys)
    }

    fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        self.failure().map_or(Ok(()), Err)?;
        self.view_now().scan(bucket, from, to, visit)
    }
}

impl Backend for Engine {
    fn submit(&self, batch: Batch) {
        let shared = &*self.shared;
        let costs = batch.ops.iter().map(|(_, key, value)| Memtable::cost(key, value));
        let bytes: usize = costs.sum();
        let mut progress = shared.wait_for_capacity(bytes);
        if progress.is_over() {
            // The log has what this batch held.
            let index = batch.consistent_index;
            tracing::warn!(index, "the engine has stopped, batch dropped");
            return;
        }
        progress.lease_changes.record(&batch.ops);
        {
            // Readers go on: they look at no batch beyond the number that they see.
            let snapshot = shared.current.read();
            for (bucket, key, value) in batch.ops {
                // Revisions are only ever taken out by compactions.
                let is_removed = bucket == Bucket::Key && value.is_none();
                let memtable = if is_removed { &snapshot.removed } else { &snapshot.active };
                memtable.put(snapshot.number + 1, (bucket as u8, key), value);
            }
        }
        shared.pins.record_submitted(bytes);
        let Batch { consistent_index, term, revision, size_bytes, .. } = batch;
        let mut snapshot = shared.current.write();
        snapshot.number += 1;
        snapshot.position = Position { consistent_index, term, revision, size_bytes };
        if snapshot.active.bytes() >= MEMTABLE_BYTES && progress.sealed_bytes == 0 {
            shared.work.notify_one();
        }
    }

    fn moment(&self) -> Result<Box<dyn RowReader>, BackendError> {
        Ok(Box::new(self.view()?))
    }

    fn flush(&self) -> Result<(), BackendError> {
        let mut progress = self.shared.progress.lock();
        let target = self.shared.current.read().number;
        loop {
            if let Some(reason) = &progress.failed {
                return Err(BackendError(reason.clone()));
            }
            if progress.written >= target {
                return Ok(());
            }
            if progress.lacks_space {
                return Err(BackendError("no space left on device".to_owned()));
            }
            if progress.closed {
                return Err(BackendError("it has stopped, and the log has the rest".to_owned()));
            }
            progress.wanted = progress.wanted.max(target);
            self.shared.work.notify_one();
            self.shared.done.wait(&mut progress);
        }
    }

    fn keep_part(
        &self,
        is_first: bool,
        next: &mut dyn FnMut() -> Piece,
    ) -> Result<u64, BackendError> {
        self.write_part(is_first, next)
    }

    fn parts(&self) -> Vec<Part> {
        self.read_parts()
    }

    fn drop_parts(&self) {
        self.remove_parts();
    }

    fn failure(&self) -> Option<BackendError> {
        self.shared.failure.get().cloned()
    }

    fn flaw(&self) -> Option<BackendError> {
        self.shared.bad_page.get().cloned()
    }

    fn file_bytes(&self, estimate: u64) -> u64 {
        let snapshot = self.shared.current.read();
        let Some(last_level) = &snapshot.last_level else { return estimate };
        last_level.bytes() + estimate.saturating_sub(snapshot.size_in_file)
    }

    fn pin_growth_bytes(&self) -> u64 {
        let snapshot = self.shared.current.read();
        snapshot.last_level.as_ref().map_or(0, |last_level| last_level.pins().growth_bytes())
    }

    fn set_quota(&self, bytes: u64) {
        self.shared.pins.set_quota(bytes);
    }

    fn may_remove(&self) -> bool {
        self.shared.current.read().may_remove()
    }

    fn position(&self) -> (u64, u64) {
        let position = self.shared.current.read().position;
        (position.consistent_index, position.term)
    }

    fn size_bytes(&self) -> u64 {
        self.shared.current.read().position.size_bytes
    }
}
