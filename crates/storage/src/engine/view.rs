//! Reads a snapshot of the engine. A row comes from the memtables, from fjall's tables, or
//! from the database file, which the engine calls its last level.

use super::last_level::{LastLevel, copy_out_of_page, key_after};
use super::live_snapshots::TableRows;
use super::{
    Engine, EngineSnapshot, Inner, LeaseChanges, Memtable, RowKey, pin_limit, read_ahead, row_key,
};
use bytes::Bytes;
use rusd_bbolt::Cursor;
use rusd_mvcc::backend::{BackendError, Bucket, PinMeter, RowReader};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// Pages of the last level that one reader asks the disk for at a time: a sync of the log may come
/// behind them.
const PREFETCHED_MAX: usize = 32;
/// Fewer rows are read without a look whether their pages are in memory.
const PREFETCHED_MIN: usize = 16;

/// Every row as of one moment. Later writes go on and are not seen; the versions that are seen
/// stay in memory and on the disk for as long as the value, or rows of it, live.
#[derive(Clone)]
pub struct View {
    pub(super) shared: Arc<Inner>,
    pub(super) snapshot: EngineSnapshot,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("position", &self.snapshot.position).finish_non_exhaustive()
    }
}

impl Engine {
    /// What was submitted before the call.
    pub fn view(&self) -> Result<View, BackendError> {
        match &self.shared.progress.lock().failed {
            Some(reason) => Err(BackendError(reason.clone())),
            None => Ok(self.view_now()),
        }
    }

    /// All rows as they are now, for the next state of the file. What compactions take out from now
    /// on is for the one after it.
    pub fn view_for_last_level(&self) -> Result<View, BackendError> {
        self.begin_checkpoint().map(|(view, _)| view)
    }

    /// [`Engine::view_for_last_level`], and the leases that differ from the view before.
    pub fn begin_checkpoint(&self) -> Result<(View, LeaseChanges), BackendError> {
        // IMPORTANT: nothing is added meanwhile.
        let mut progress = self.shared.progress.lock();
        if let Some(reason) = &progress.failed {
            return Err(BackendError(reason.clone()));
        }
        let mut current = self.shared.current.write();
        let removed = std::mem::take(&mut current.removed);
        match &current.checkpoint_tombstones {
            // The state that was to be made without them never came.
            Some(checkpoint_tombstones) => removed.copy_to(checkpoint_tombstones),
            None => current.checkpoint_tombstones = Some(removed),
        }
        current.size_at_checkpoint_start = current.position.size_bytes;
        Ok((
            View { shared: self.shared.clone(), snapshot: current.clone() },
            progress.lease_changes.take(),
        ))
    }

    pub(super) fn view_now(&self) -> View {
        View { shared: self.shared.clone(), snapshot: self.shared.current.read().clone() }
    }
}

impl View {
    /// A bucket's rows in key order.
    pub fn rows(&self, bucket: Bucket) -> Rows {
        self.rows_between(bucket, b"", None)
    }

    pub fn rows_from(&self, bucket: Bucket, from: &[u8]) -> Rows {
        self.rows_between(bucket, from, None)
    }

    /// Those with `from <= key < to`; `to` of `None` is the end of the bucket.
    pub(super) fn rows_between(&self, bucket: Bucket, from: &[u8], to: Option<&[u8]>) -> Rows {
        let bucket = bucket as u8;
        let to = to.map(Bytes::copy_from_slice);
        let end = match &to {
            Some(to) => row_key(bucket, to),
            None => row_key(bucket + 1, b""),
        };
        let begin = row_key(bucket, from);
        let shared = self.shared.clone();
        if begin >= end {
            return Rows {
                shared,
                memtables: Vec::new(),
                file_rows: None,
                tables: None,
                next: None,
            };
        }
        let EngineSnapshot { active, sealed, removed, tables, number, last_level, .. } =
            &self.snapshot;
        let from = (bucket, Bytes::copy_from_slice(from));
        let source =
            |memtable, from: &RowKey| MemtableRows::new(memtable, *number, from, to.clone());
        let last_level = last_level.as_ref().filter(|_| bucket == Bucket::Key as u8);
        let last_level = last_level.filter(|last_level| last_level.covers(&from.1)).cloned();
        // What the last level covers it has alone, and all the rest lies behind.
        let (newer, begin) = match &last_level {
            Some(last_level) => {
                let begin = key_after(last_level.last());
                ((bucket, begin.slice(1..)), begin)
            }
            None => (from.clone(), begin),
        };
        let removed = [removed]
            .into_iter()
            .chain(&self.snapshot.checkpoint_tombstones)
            .map(|table| source(table.clone(), &from));
        let memtables = self.position_rows(bucket).into_iter();
        let memtables = memtables.chain([active.clone()]).chain(sealed.clone());
        let memtables = removed.chain(memtables.map(|table| source(table, &newer))).collect();
        let tables = (begin < end).then(|| tables.range(bucket, begin..end));
        let file_rows = last_level.map(|level| {
            let (from, rows, lends) = (Some(from.1), None, false);
            LastLevelRows { level, from, rows, to, lends }
        });
        Rows { shared, memtables, file_rows, tables, next: None }
    }

    /// Rows of bucket Meta that no batch holds.
    fn position_rows(&self, bucket: u8) -> Option<Arc<Memtable>> {
        if bucket != Bucket::Meta as u8 || self.snapshot.number == 0 {
            return None;
        }
        let memtable = Memtable::default();
        for (key, value) in self.snapshot.position.rows() {
            memtable.put(self.snapshot.number, key, value);
        }
        Some(Arc::new(memtable))
    }

    /// Revisions that were taken out since the last level's newest state, in their order.
    pub fn removed(&self) -> impl Iterator<Item = Bytes> + '_ {
        let rows = self
            .snapshot
            .checkpoint_tombstones
            .iter()
            .flat_map(|checkpoint_tombstones| checkpoint_tombstones.rows());
        rows.map(|((_, key), ..)| key)
    }

    /// The raft index that the rows have reached.
    pub fn consistent_index(&self) -> u64 {
        self.snapshot.position.consistent_index
    }
}

impl RowReader for View {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let (bucket, number) = (bucket as u8, self.snapshot.number);
        let row = (bucket, Bytes::copy_from_slice(key));
        let EngineSnapshot { active, sealed, removed, tables, last_level, .. } = &self.snapshot;
        let position = self.position_rows(bucket);
        let memtables =
            [removed].into_iter().chain(&self.snapshot.checkpoint_tombstones).chain(&position);
        let mut memtables = memtables.chain([active]).chain(sealed);
        if let Some(value) = memtables.find_map(|memtable| memtable.get(number, &row)) {
            return Ok(value);
        }
        if bucket == Bucket::Key as u8
            && let Some(last_level) = last_level.as_ref().filter(|level| level.covers(key))
        {
            return last_level.get(key).inspect_err(|error| self.shared.record_bad_page(error));
        }
        let value = tables.get(bucket, &row_key(bucket, key));
        value.map_err(|error| self.shared.fatal("get", &error))
    }

    fn revisions(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, BackendError> {
        let last_level = self.snapshot.last_level.as_ref().filter(|_| keys.len() >= PREFETCHED_MIN);
        let prefetcher = last_level.and_then(|last_level| last_level.prefetcher(keys));
        let mut rows = Vec::with_capacity(keys.len());
        for part in keys.chunks(PREFETCHED_MAX) {
            if let Some(prefetcher) = &prefetcher {
                prefetcher.prefetch(part);
            }
            for key in part {
                rows.push(self.get(Bucket::Key, key)?);
            }
        }
        Ok(rows)
    }

    fn pin_meter(&self) -> PinMeter {
        pin_limit::meter(self)
    }

    fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        let mut rows = self.rows_between(bucket, from, to);
        if bucket == Bucket::Key && from.is_empty() && to.is_none() {
            rows.lend();
            return read_ahead::scan(rows, visit);
        }
        read_ahead::take(rows, visit)
    }
}

/// Rows in a memtable, one ahead.
struct MemtableRows {
    memtable: Arc<Memtable>,
    number: u64,
    to: Option<Bytes>,
    next: Option<(RowKey, Option<Bytes>)>,
}

impl MemtableRows {
    fn new(memtable: Arc<Memtable>, number: u64, from: &RowKey, to: Option<Bytes>) -> MemtableRows {
        let next = memtable.next(number, Bound::Included(from));
        let mut source = MemtableRows { memtable, number, to, next };
        source.end(from.0);
        source
    }

    /// Ends behind the range.
    fn end(&mut self, bucket: u8) {
        let to = &self.to;
        self.next.take_if(|((b, key), _)| *b != bucket || to.as_ref().is_some_and(|to| *key >= to));
    }

    fn key(&self) -> Option<&Bytes> {
        self.next.as_ref().map(|((_, key), _)| key)
    }

    fn take(&mut self) -> Option<Option<Bytes>> {
        let (key, value) = self.next.take()?;
        self.next = self.memtable.next(self.number, Bound::Excluded(&key));
        self.end(key.0);
        Some(value)
    }
}

/// Rows of the last level, which lie before all that tables have.
struct LastLevelRows {
    level: Arc<LastLevel>,
    /// Where they begin, until the first is read.
    from: Option<Bytes>,
    rows: Option<Cursor>,
    to: Option<Bytes>,
    /// Whether nobody keeps a value for long.
    lends: bool,
}

impl LastLevelRows {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, BackendError> {
        if let Some(from) = self.from.take() {
            self.rows = self.level.rows(&from)?;
        }
        let Some(rows) = &mut self.rows else { return Ok(None) };
        let row = self.level.next(rows)?;
        let row = row.filter(|(key, _)| self.to.as_ref().is_none_or(|to| key < to));
        Ok(row.map(|(key, value)| (key, if self.lends { value } else { copy_out_of_page(value) })))
    }
}

/// See [`View::rows`].
pub struct Rows {
    shared: Arc<Inner>,
    /// Newer ones first: what they have of a row hides what the others have.
    memtables: Vec<MemtableRows>,
    file_rows: Option<LastLevelRows>,
    tables: Option<TableRows>,
    /// The next row of either, if it was looked at.
    next: Option<(Bytes, Bytes)>,
}

impl Rows {
    /// Whoever takes the values drops them soon: they need no bytes of their own.
    pub fn lend(&mut self) {
        if let Some(file_rows) = &mut self.file_rows {
            file_rows.lends = true;
        }
    }

    /// Looks at the next row that is in no memtable.
    fn peek(&mut self) -> Result<(), BackendError> {
        if self.next.is_some() {
            return Ok(());
        }
        if let Some(file_rows) = &mut self.file_rows {
            self.next = file_rows.next().inspect_err(|error| self.shared.record_bad_page(error))?;
            if self.next.is_some() {
                return Ok(());
            }
            self.file_rows = None;
        }
        let Some(row) = self.tables.as_mut().and_then(Iterator::next) else { return Ok(()) };
        let row = row.map_err(|error| self.shared.fatal("scan", &error))?;
        self.next = Some((Bytes::from(row.key.user_key).slice(1..), Bytes::from(row.value)));
        Ok(())
    }
}

impl Iterator for Rows {
    /// Key and value.
    type Item = Result<(Bytes, Bytes), BackendError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Err(error) = self.peek() {
                return Some(Err(error));
            }
            let first = self.memtables.iter().filter_map(MemtableRows::key).min();
            let Some(first) = first else { return self.next.take().map(Ok) };
            if self.next.as_ref().is_some_and(|(key, _)| key < first) {
                return self.next.take().map(Ok);
            }
            let first = first.clone();
            self.next.take_if(|(key, _)| *key == first);
            let mut newest = None;
            for memtable in
                self.memtables.iter_mut().filter(|memtable| memtable.key() == Some(&first))
            {
                let value = memtable.take();
                newest = newest.or(value);
            }
            if let Some(Some(value)) = newest {
                return Some(Ok((first, value)));
            }
        }
    }
}
