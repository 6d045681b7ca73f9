//! A member's disk: a log of records of which a crash keeps what is synced and a part of the rest,
//! and the store's rows, which are never synced and of which a crash may lose the newest batches.

use bytes::Bytes;
use rusd_cluster::state::Cluster;
use rusd_mvcc::BUCKETS;
use rusd_mvcc::backend::{
    Backend, BackendError, Batch, Bucket, MemBackend, Op, Part, Piece, RowReader,
};
use rusd_pb::raftpb::{Entry, HardState};
use rusd_raft::log::{LogReader, LogSummary};
use rusd_storage::wal::sync_watermark::Reach;
use rusd_testkit::TestRng;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

/// Newest batches of the store that a crash may lose.
const BATCHES_LOST_MAX: u64 = 40;
/// Half of all cuts take no more records than these.
const SHORT_CUT_MAX: u64 = 8;

/// A record is whole after a crash, or gone: the real log cuts a torn one off.
#[derive(Clone, Debug)]
enum Record {
    Entry(Entry),
    State(HardState),
    /// A leader's snapshot: index and term. It takes the place of the log once it is committed.
    Installed(u64, u64),
}

/// The state after the entry at an index: what `.snap` and database hold together.
#[derive(Clone, Debug)]
pub struct State {
    pub index: u64,
    pub term: u64,
    pub engine: Arc<Engine>,
    pub cluster: Cluster,
}

#[derive(Debug, Default)]
struct Log {
    records: Vec<Record>,
    /// Number of records that a crash keeps, and from when on (in microseconds).
    synced: Vec<(u64, usize)>,
    entries: BTreeMap<u64, Entry>,
    state: HardState,
    /// A leader's snapshot that is written down and not committed yet.
    pending: Option<(u64, u64)>,
    /// Index and term of the newest that is.
    installed: (u64, u64),
    /// Entries up to this index are gone.
    released: u64,
    /// Of this member's own snapshots the newest, and the databases that leaders sent.
    own: Option<State>,
    received: BTreeMap<u64, State>,
    /// Records that were synced at the last crash, and those that were cut off since.
    promised: usize,
    cut_off: Vec<Record>,
}

impl Log {
    /// As a start does: all records that are there are synced then.
    fn reread(&mut self) {
        let Log { records, released, own, received, promised, .. } = std::mem::take(self);
        *self = Log { released, own, received, promised, ..Log::default() };
        records.into_iter().for_each(|record| self.take(record));
        self.synced.push((0, self.records.len()));
    }

    fn take(&mut self, record: Record) {
        match &record {
            Record::Entry(entry) => {
                self.entries.split_off(&entry.index);
                self.entries.insert(entry.index, entry.clone());
            }
            Record::State(state) => {
                self.state = *state;
                if let Some(snapshot) = self.pending.take_if(|at| at.0 <= state.commit) {
                    let differs =
                        self.entries.get(&snapshot.0).is_none_or(|e| e.term != snapshot.1);
                    if differs && snapshot.0 > self.released {
                        self.entries.clear();
                    }
                    self.installed = snapshot;
                }
            }
            Record::Installed(index, term) => self.pending = Some((*index, *term)),
        }
        self.records.push(record);
        while let Some(first) = self.entries.first_entry().filter(|e| *e.key() <= self.released) {
            first.remove();
        }
    }
}

/// The log. Its handles share it.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Mutex<Log>>);

impl Disk {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap()
    }

    /// Appends entries, then the hard state; synced from the moment `done` on, if at all.
    pub fn save(&self, state: Option<&HardState>, entries: &[Entry], done: Option<u64>) {
        let entries = entries.iter().cloned().map(Record::Entry);
        self.append(entries.chain(state.copied().map(Record::State)), done);
    }

    /// Writes down a leader's snapshot, synced from the moment `done` on.
    pub fn install(&self, index: u64, term: u64, done: u64) {
        self.append([Record::Installed(index, term)], Some(done));
    }

    fn append(&self, records: impl IntoIterator<Item = Record>, done: Option<u64>) {
        let log = &mut *self.log();
        records.into_iter().for_each(|record| log.take(record));
        log.synced.extend(done.map(|done| (done, log.records.len())));
    }

    /// What `read` finds in the newest record that is on disk for good at a moment; or 0.
    fn newest_synced(&self, now: u64, read: fn(&Record) -> Option<u64>) -> u64 {
        let log = self.log();
        log.records[..kept(&log, now)].iter().rev().find_map(read).unwrap_or(0)
    }

    pub fn synced_index(&self, now: u64) -> u64 {
        self.newest_synced(now, |record| match record {
            Record::Entry(Entry { index, .. }) | Record::Installed(index, _) => Some(*index),
            Record::State(_) => None,
        })
    }

    pub fn synced_commit(&self, now: u64) -> u64 {
        self.newest_synced(
            now,
            |it| if let Record::State(it) = it { Some(it.commit) } else { None },
        )
    }

    /// The machine loses power: what is not synced is kept up to some record.
    pub fn crash(&self, now: u64, chance: &mut TestRng) {
        let mut log = self.log();
        let kept = kept(&log, now);
        let more = chance.below((log.records.len() - kept) as u64 + 1) as usize;
        log.promised = kept;
        log.records.truncate(kept + more);
        log.reread();
    }

    /// The log of a member that is down loses its end, from any record on.
    pub fn cut(&self, chance: &mut TestRng) {
        let mut log = self.log();
        let count = log.records.len() as u64;
        let most = if chance.one_in(2) { count } else { count.min(SHORT_CUT_MAX) };
        let cut_off = log.records.split_off((count - chance.below(most + 1)) as usize);
        log.reread();
        log.cut_off = cut_off;
    }

    /// Whether the log has all that was synced of it.
    pub fn keeps_its_promise(&self) -> bool {
        let reach = |records: usize| Reach { offset: records as u64, ..Reach::default() };
        let log = self.log();
        reach(log.records.len()).keeps(&reach(log.promised))
    }

    /// What was cut off is gone without a trace, as when the whole disk is rolled back.
    pub fn forget_promise(&self) {
        let log = &mut *self.log();
        log.cut_off.clear();
        log.promised = log.records.len();
    }

    /// Somebody has found what was cut off.
    pub fn put_back(&self) {
        let log = &mut *self.log();
        log.records.append(&mut log.cut_off);
        log.reread();
    }

    /// What a start finds of the log.
    pub fn read(&self) -> LogSummary {
        let log = self.log();
        let tail: Vec<Entry> = log.entries.values().cloned().collect();
        let mut term_runs: Vec<(u64, u64)> =
            tail.iter().map(|entry| (entry.index, entry.term)).collect();
        term_runs.dedup_by_key(|(_, term)| *term);
        // A log that has nothing begins behind what it has released, or a leader's snapshot.
        let before = log.released.max(log.installed.0);
        let first_index = tail.first().map_or(before + 1, |entry| entry.index);
        LogSummary {
            hard_state: log.state,
            first_index,
            last_index: tail.last().map_or(before, |entry| entry.index),
            term_runs,
            tail,
            snapshots: Vec::new(),
        }
    }

    /// The newest snapshot that a start finds, if there is one.
    pub fn snapshot(&self) -> Option<State> {
        let log = self.log();
        let received = log.received.get(&log.installed.0).cloned();
        received.into_iter().chain(log.own.clone()).max_by_key(|state| state.index)
    }

    /// A snapshot of this member's own is on disk for good.
    pub fn snapped(&self, state: State) {
        let mut log = self.log();
        log.received.retain(|index, _| *index >= state.index);
        log.own = Some(state);
    }

    /// Drops the entries up to `floor`.
    pub fn release(&self, floor: u64) {
        let mut log = self.log();
        log.released = log.released.max(floor);
        log.entries.retain(|index, _| *index > floor);
    }

    /// A leader's database is on disk for good.
    pub fn received(&self, state: State) {
        self.log().received.insert(state.index, state);
    }

    /// That database.
    pub fn database(&self, index: u64) -> State {
        self.log().received[&index].clone()
    }
}

fn kept(log: &Log, now: u64) -> usize {
    log.synced.iter().filter(|(done, _)| *done <= now).map(|(_, count)| *count).max().unwrap_or(0)
}

impl LogReader for Disk {
    fn entries(&self, low: u64, high: u64, _: u64) -> Result<Vec<Entry>, String> {
        Ok(self.log().entries.range(low..high).map(|(_, entry)| entry.clone()).collect())
    }
}

/// The store's rows, and the batches that made them.
#[derive(Debug, Default)]
pub struct Engine {
    rows: MemBackend,
    batches: Mutex<Vec<Batch>>,
    /// The first of them, which a crash does not lose: they came with a snapshot.
    imported: usize,
    /// How many were flushed last, which a crash does not lose either.
    flushed: AtomicUsize,
    /// For each part of the saved index, how many batches there were at its end.
    ends: Mutex<Vec<usize>>,
    pub failure: OnceLock<BackendError>,
    pub bad_page: OnceLock<BackendError>,
}

impl Engine {
    fn batches(&self) -> MutexGuard<'_, Vec<Batch>> {
        self.batches.lock().unwrap()
    }

    /// As if nothing had ever been flushed.
    pub fn forget_flushes(&self) {
        self.flushed.store(0, Ordering::Relaxed);
    }

    /// What a crash leaves: everything but some of the newest batches.
    pub fn after_crash(&self, chance: &mut TestRng) -> Engine {
        let batches = self.batches();
        let flushed = self.flushed.load(Ordering::Relaxed);
        let newest = (batches.len() - self.imported.max(flushed)) as u64;
        let lost = chance.below(BATCHES_LOST_MAX.min(newest) + 1) as usize;
        let left = Engine { imported: self.imported, flushed: flushed.into(), ..Engine::default() };
        batches[..batches.len() - lost].iter().for_each(|batch| left.submit(batch.clone()));
        // A saved index counts once the rows before its end are there for good.
        let ends = self.ends.lock().unwrap();
        let whole = ends.iter().filter(|end| **end <= batches.len() - lost).count();
        for Part { label, mut pieces, .. } in self.parts().into_iter().take(whole) {
            let mut next = || match pieces.next() {
                Some(piece) => Piece::Bytes(piece.expect("pieces in memory can be read")),
                None => Piece::End(label),
            };
            left.keep_part(false, &mut next).expect("memory takes it");
        }
        left
    }

    fn all_rows(&self) -> Vec<Op> {
        let mut rows = Vec::new();
        for (_, bucket) in BUCKETS {
            let mut visit = |key: &[u8], value: &Bytes| {
                rows.push((bucket, Bytes::copy_from_slice(key), Some(value.clone())));
                ControlFlow::Continue(())
            };
            self.scan(bucket, &[], None, &mut visit).expect("rows in memory can be read");
        }
        rows
    }

    /// All rows as they are, but those of a bucket.
    pub fn copy(&self, without: Option<Bucket>) -> Engine {
        let ops = self.all_rows().into_iter().filter(|row| Some(row.0) != without).collect();
        let (consistent_index, term) = self.position();
        let size_bytes = self.size_bytes();
        let copy = Engine { imported: 1, ..Engine::default() };
        copy.submit(Batch { ops, consistent_index, term, size_bytes, ..Batch::default() });
        copy
    }

    /// A hash of every row.
    pub fn hash(&self) -> u32 {
        self.all_rows().into_iter().fold(0, |hash, (bucket, key, value)| {
            let parts = [&[bucket as u8][..], &key, &value.unwrap_or_default()];
            parts.into_iter().fold(hash, crc32c::crc32c_append)
        })
    }
}

impl RowReader for Engine {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        self.rows.get(bucket, key)
    }

    fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        self.rows.scan(bucket, from, to, visit)
    }
}

impl Backend for Engine {
    fn submit(&self, batch: Batch) {
        self.batches().push(batch.clone());
        self.rows.submit(batch);
    }

    fn moment(&self) -> Result<Box<dyn RowReader>, BackendError> {
        self.rows.moment()
    }

    fn flush(&self) -> Result<(), BackendError> {
        self.flushed.store(self.batches().len(), Ordering::Relaxed);
        self.rows.flush()
    }

    fn keep_part(
        &self,
        is_first: bool,
        next: &mut dyn FnMut() -> Piece,
    ) -> Result<u64, BackendError> {
        let bytes = self.rows.keep_part(is_first, next)?;
        let mut ends = self.ends.lock().unwrap();
        if is_first && bytes > 0 {
            ends.clear();
        }
        ends.extend((bytes > 0).then(|| self.batches().len()));
        Ok(bytes)
    }

    fn failure(&self) -> Option<BackendError> {
        self.failure.get().cloned()
    }

    fn flaw(&self) -> Option<BackendError> {
        self.bad_page.get().cloned()
    }

    fn parts(&self) -> Vec<Part> {
        self.rows.parts()
    }

    fn position(&self) -> (u64, u64) {
        self.rows.position()
    }

    fn size_bytes(&self) -> u64 {
        self.rows.size_bytes()
    }
}
