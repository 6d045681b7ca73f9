//! The writer's side of the store: one transaction at a time, taken back or committed as a whole.

use crate::backend::{BackendError, Bucket, Op};
use crate::compact::{self, CompactProgress, CompactionScan, Job, RemovedVersions, ScanResult};
use crate::contents::{Contents, Slot};
use crate::counts::Tally;
use crate::fetch::row_in_open_txn;
use crate::index::{Head, Keys, Versions};
use crate::read::Reader;
use crate::row::{Change, REVISION_LEN, Row, key_in_row, revision_key, tombstone_key};
use crate::select::ReadError;
use crate::size::{KeyCost, row_cost};
use crate::usage::{Usage, UsageObserver};
use bytes::Bytes;
use rusd_base::error::Error;
use rusd_base::ids::Revision;
use rusd_pb::etcdserverpb as rpc;
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A live key as the transaction sees it.
pub struct Current<'a> {
    store: &'a Store,
    head: Head,
}

impl Current<'_> {
    /// Revision that created the key.
    pub fn create_revision(&self) -> i64 {
        self.head.create_revision
    }

    /// Revision of the newest version.
    pub fn mod_revision(&self) -> i64 {
        self.head.revision.main
    }

    /// Writes since the creation.
    pub fn version(&self) -> i64 {
        self.head.version
    }

    /// Encoded `mvccpb.KeyValue`.
    pub fn row(&self) -> Result<Bytes, BackendError> {
        let (store, revision) = (self.store, self.head.revision);
        let changed = row_in_open_txn(&store.changes, store.txn_revision(), revision);
        if let Some(row) = changed.or_else(|| store.shared.cache.get(revision)) {
            return Ok(row);
        }
        let row = store.shared.row(revision)?;
        store.shared.cache.insert_copy(revision, &row);
        Ok(row)
    }
}

/// The store. Changes become visible to readers at [`Store::publish`].
pub struct Store {
    pub(super) shared: Arc<Contents>,
    /// Where readers find `shared`.
    pub(super) slot: Arc<Slot>,
    /// Revision of the last committed transaction.
    pub(super) revision: i64,
    pub(super) changes: Vec<Change>,
    pub(super) ops: Vec<Op>,
    /// For each change what its key was before, to take it back.
    pub(super) undo: Vec<Option<Versions>>,
    pub(super) jobs: VecDeque<Job>,
    /// Revision of the job that a look has taken along.
    pub(super) looking: Option<i64>,
    /// What the last compaction step has cut off.
    pub(super) cut_off: RemovedVersions,
    pub(super) finished: i64,
    pub(super) cost: KeyCost,
    /// Operations of the open transaction.
    pub(super) tally: Cell<Tally>,
    pub(super) observer: Option<Arc<dyn UsageObserver>>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Store {
    /// Counts a new version of a key: whether there is one key more or less, its cost, and when it
    /// and the one before will be compacted away: a version once another has taken its place, a
    /// tombstone by any compaction above it.
    fn cost_of_version(&mut self, at: i64, cost: u64, tombstone: bool, before: Option<Head>) {
        let was_live = before.is_some_and(|before| !before.tombstone);
        let keys = i64::from(!tombstone) - i64::from(was_live);
        if keys != 0 {
            self.shared.counts.keys.fetch_add(keys, Ordering::Relaxed);
        }
        self.cost.add(cost);
        if tombstone {
            self.cost.dies(at + 1, cost);
        }
        if let Some(before) = before.filter(|before| !before.tombstone) {
            self.cost.dies(at, row_cost(REVISION_LEN, before.bytes as usize));
        }
    }

    /// Tells readers the size of the store: of the file, and the part in use.
    pub fn publish_size(&self, on_disk: u64, in_use: u64) {
        self.shared.on_disk.store(on_disk, Ordering::Relaxed);
        self.shared.in_use.store(in_use, Ordering::Relaxed);
    }

    /// What the rows of bucket Key add to the size of etcd's file, in bytes. Compacted ones do not
    /// count, removed or not.
    pub fn key_cost(&self) -> u64 {
        self.cost.live()
    }

    /// Another byte budget for rows that are read often.
    pub fn set_row_bytes_max(&mut self, bytes: usize) {
        self.shared.cache.set_bytes_max(bytes);
    }

    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.slot))
    }

    /// Takes the place of another store: its readers find this one from now on, and its counters
    /// go on.
    pub fn replace(&mut self, before: &Store) {
        self.shared.counts.go_on(&before.shared.counts);
        self.slot = Arc::clone(&before.slot);
        self.slot.store(Arc::clone(&self.shared));
        self.observer = before.observer.clone();
        self.observer.iter().for_each(|observer| observer.replaced(self.revision));
    }

    /// Reports each change of usage from now on, also after [`Store::replace`].
    #[doc(hidden)]
    pub fn observe_usage(&mut self, observer: Arc<dyn UsageObserver>) {
        self.observer = Some(observer);
    }

    /// Revision of the last committed transaction.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Revision as the open transaction sees it: one more once it changed something.
    pub fn txn_revision(&self) -> i64 {
        self.revision + i64::from(!self.changes.is_empty())
    }

    /// Newest compacted revision, −1 before the first.
    pub fn compact_revision(&self) -> i64 {
        self.shared.compacted.load(Ordering::Relaxed)
    }

    /// Newest revision whose compaction is complete, −1 before the first.
    pub fn finished_compact_revision(&self) -> i64 {
        self.finished
    }

    /// A live key, with the open transaction's changes.
    pub fn current(&self, key: &[u8]) -> Option<Current<'_>> {
        let head = self.shared.index.head(key)?;
        (!head.tombstone).then_some(Current { store: self, head })
    }

    /// Visits the live keys of a range until `visit` gives false.
    pub fn visit_current(
        &self,
        key: &[u8],
        range_end: &[u8],
        mut visit: impl FnMut(Current<'_>) -> bool,
    ) {
        self.shared.index.visit(Keys::new(key, range_end), |entry| {
            let head = entry.record.head();
            head.tombstone || visit(Current { store: self, head })
        });
    }

    /// Adds ranges to what the open transaction is counted with.
    pub fn count_ranges(&self, ranges: u64) {
        let tally = self.tally.get();
        self.tally.set(Tally { ranges: tally.ranges + ranges, ..tally });
    }

    /// Counts what the transaction did so far as one of its own, as etcd does with the compares.
    pub fn end_tally(&self) {
        self.shared.counts.end(self.tally.take());
    }

    /// etcd's Range, with the open transaction's changes.
    pub fn range(&self, request: &rpc::RangeRequest) -> Result<rpc::RangeResponse, ReadError> {
        self.count_ranges(1);
        self.shared.range(request, self.txn_revision(), &self.changes)
    }

    fn next_revision(&self) -> Revision {
        Revision { main: self.revision + 1, sub: self.changes.len() as i64 }
    }

    /// Writes a key in the open transaction and gives the transaction's revision.
    pub fn put(&mut self, key: &[u8], value: &[u8], lease: i64) -> i64 {
        let revision = self.next_revision();
        let tally = self.tally.get_mut();
        tally.puts += 1;
        tally.put_bytes += (key.len() + value.len()) as u64;
        let mut row = Bytes::new();
        let before = self.shared.index.push(key, |before| {
            let before = before.filter(|before| !before.tombstone);
            let create_revision = before.map_or(revision.main, |before| before.create_revision);
            let version = before.map_or(1, |before| before.version + 1);
            let mod_revision = revision.main;
            row = Row { key, create_revision, mod_revision, version, value, lease }.encode();
            let bytes = row.len() as u32;
            Head { revision, create_revision, version, tombstone: false, bytes, lease }
        });
        self.undo.push(before);
        self.ops.push((
            Bucket::Key,
            Bytes::copy_from_slice(&revision_key(revision)),
            Some(row.clone()),
        ));
        let key = key_in_row(&row, key.len());
        self.changes.push(Change { key, row, delete: false, lease });
        revision.main
    }

    /// Deletes the live keys of a range in the open transaction and gives their number.
    pub fn delete_range(&mut self, key: &[u8], range_end: &[u8]) -> i64 {
        self.tally.get_mut().deletes += 1;
        let mut doomed = Vec::new();
        self.shared.index.visit(Keys::new(key, range_end), |entry| {
            if !entry.record.head().tombstone {
                doomed.push(entry.key());
            }
            true
        });
        let count = doomed.len() as i64;
        for key in doomed {
            let revision = self.next_revision();
            let row = Row { key: &key, ..Row::default() }.encode();
            self.undo.push(self.shared.index.push(&key, |_| Head::tombstone(revision)));
            self.ops.push((
                Bucket::Key,
                Bytes::copy_from_slice(&tombstone_key(revision)),
                Some(row.clone()),
            ));
            self.changes.push(Change { key, row, delete: true, lease: 0 });
        }
        count
    }

    /// Closes the transaction: what the engine has to write, and what changed. Readers see it after
    /// [`Store::publish`], which must follow the engine's `submit`.
    pub fn commit(&mut self) -> (Vec<Op>, Vec<Change>) {
        if !self.changes.is_empty() {
            self.revision += 1;
        }
        self.end_tally();
        let undo = std::mem::take(&mut self.undo);
        for (before, at) in undo.iter().zip(0..) {
            let change = &self.changes[at];
            let (delete, cost) = (change.delete, row_cost(self.ops[at].1.len(), change.row.len()));
            let before = before.as_ref().map(|before| before.record().head());
            if let Some(before) = before {
                let now = Revision { main: self.revision, sub: at as i64 };
                let now = (!delete).then_some((now, &change.row));
                self.shared.cache.replace(before.revision, now);
            }
            if let Some(observer) = &self.observer {
                observer.changed(self.revision, &change.key, Usage::of_change(change, before));
            }
            self.cost_of_version(self.revision, cost, delete, before);
        }
        (std::mem::take(&mut self.ops), std::mem::take(&mut self.changes))
    }

    /// Takes back everything since the last commit.
    pub fn rollback(&mut self) {
        self.end_tally();
        self.ops.clear();
        while let (Some(before), Some(change)) = (self.undo.pop(), self.changes.pop()) {
            self.shared.index.take_back(&change.key, before.as_ref());
        }
    }

    /// Lets readers see all commits.
    pub fn publish(&mut self) {
        self.shared.revision.store(self.revision, Ordering::Release);
    }

    /// Accepts a compaction: the op that schedules it. Older revisions are gone for readers at
    /// once.
    pub fn schedule_compaction(&mut self, revision: i64) -> Result<Op, Error> {
        let compacted = self.compact_revision();
        if revision <= compacted {
            return Err(Error::Compacted);
        }
        if revision > self.revision {
            return Err(Error::FutureRev);
        }
        self.shared.compacted.store(revision, Ordering::SeqCst);
        self.cost.compact(revision);
        self.observer.iter().for_each(|observer| observer.compacted(revision));
        let is_only = self.compaction_pending().is_none();
        self.jobs.push_back(Job::new(revision, compacted, is_only));
        Ok(compact::meta(compact::SCHEDULED, revision))
    }

    /// The next look at rows, up to `limit`, of the oldest scheduled compaction. None while one is
    /// on its way, and when nothing is scheduled.
    pub fn compaction_look(&mut self, limit: usize) -> Option<CompactionScan> {
        if self.looking.is_some() {
            return None;
        }
        let job = self.jobs.pop_front()?;
        self.looking = Some(job.revision);
        self.shared.purged.fetch_max(job.revision, Ordering::SeqCst);
        Some(CompactionScan { job, shared: Arc::clone(&self.shared), limit })
    }

    /// Takes out what a look has found. The ops must be submitted before the next look.
    pub fn compacted(
        &mut self,
        looked: ScanResult,
    ) -> Result<(Vec<Op>, CompactProgress), BackendError> {
        if !Arc::ptr_eq(&looked.shared, &self.shared) {
            return Ok((Vec::new(), CompactProgress::Void));
        }
        let revision = looked.job.revision;
        let step = looked.step?;
        let removed = step.ops.iter().filter(|op| op.0 == Bucket::Key).count() as u64;
        self.shared.counts.compacted_rows.fetch_add(removed, Ordering::Relaxed);
        self.cut_off.0.clear();
        for (key, keep) in step.trims {
            self.cut_off.0.extend(self.shared.index.trim(&key, revision, keep));
        }
        if let Some(hash) = step.hash {
            compact::remember(&self.shared, hash);
        }
        self.looking = None;
        if step.finished {
            self.finished = revision;
        } else {
            self.jobs.push_front(looked.job);
        }
        let progress =
            if self.jobs.is_empty() { CompactProgress::Done } else { CompactProgress::More };
        Ok((step.ops, progress))
    }

    /// A look and what comes of it, at once.
    pub fn compact_step(
        &mut self,
        limit: usize,
    ) -> Result<(Vec<Op>, CompactProgress), BackendError> {
        match self.compaction_look(limit) {
            Some(look) => self.compacted(look.run()),
            None => Ok((Vec::new(), CompactProgress::Done)),
        }
    }

    /// What the last step has cut off; the next one drops it otherwise.
    pub fn take_cut_off(&mut self) -> RemovedVersions {
        std::mem::take(&mut self.cut_off)
    }

    /// The revision up to which there is work.
    pub fn compaction_pending(&self) -> Option<i64> {
        self.jobs.back().map(|job| job.revision).or(self.looking)
    }
}
