//! The engine as of one moment, for whoever reads all of it at leisure.

use super::last_level::{LastLevel, behind, own};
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
    pub(super) moment: EngineSnapshot,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("position", &self.moment.position).finish_non_exhaustive()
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
        let mut now = self.shared.now.write();
        let removed = std::mem::take(&mut now.removed);
        match &now.checkpoint_tombstones {
            // The state that was to be made without them never came.
            Some(checkpoint_tombstones) => removed.copy_to(checkpoint_tombstones),
            None => now.checkpoint_tombstones = Some(removed),
        }
        now.size_at_checkpoint_start = now.position.size_bytes;
        Ok((
            View { shared: self.shared.clone(), moment: now.clone() },
            progress.lease_changes.take(),
        ))
    }

    pub(super) fn view_now(&self) -> View {
        View { shared: self.shared.clone(), moment: self.shared.now.read().clone() }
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
            return Rows { shared, memtables: Vec::new(), below: None, tables: None, next: None };
        }
        let EngineSnapshot { active, sealed, removed, tables, number, last_level, .. } =
            &self.moment;
        let from = (bucket, Bytes::copy_from_slice(from));
        let source = |memtable, from: &RowKey| Source::new(memtable, *number, from, to.clone());
        let last_level = last_level.as_ref().filter(|_| bucket == Bucket::Key as u8);
        let last_level = last_level.filter(|last_level| last_level.covers(&from.1)).cloned();
        // What the last level covers it has alone, and all the rest lies behind.
        let (newer, begin) = match &last_level {
            Some(last_level) => {
                let begin = behind(last_level.last());
                ((bucket, begin.slice(1..)), begin)
            }
            None => (from.clone(), begin),
        };
        let removed = [removed]
            .into_iter()
            .chain(&self.moment.checkpoint_tombstones)
            .map(|table| source(table.clone(), &from));
        let memtables = self.position_rows(bucket).into_iter();
        let memtables = memtables.chain([active.clone()]).chain(sealed.clone());
        let memtables = removed.chain(memtables.map(|table| source(table, &newer))).collect();
        let tables = (begin < end).then(|| tables.range(bucket, begin..end));
        let below = last_level.map(|level| {
            let (from, rows, lends) = (Some(from.1), None, false);
            Below { level, from, rows, to, lends }
        });
        Rows { shared, memtables, below, tables, next: None }
    }

    /// Rows of bucket Meta that no batch holds.
    fn position_rows(&self, bucket: u8) -> Option<Arc<Memtable>> {
        if bucket != Bucket::Meta as u8 || self.moment.number == 0 {
            return None;
        }
        let memtable = Memtable::default();
        for (key, value) in self.moment.position.rows() {
            memtable.put(self.moment.number, key, value);
        }
        Some(Arc::new(memtable))
    }

    /// Revisions that were taken out since the last level's newest state, in their order.
    pub fn removed(&self) -> impl Iterator<Item = Bytes> + '_ {
        let rows = self
            .moment
            .checkpoint_tombstones
            .iter()
            .flat_map(|checkpoint_tombstones| checkpoint_tombstones.rows());
        rows.map(|((_, key), ..)| key)
    }

    /// The raft index that the rows have reached.
    pub fn consistent_index(&self) -> u64 {
        self.moment.position.consistent_index
    }
}

impl RowReader for View {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let (bucket, number) = (bucket as u8, self.moment.number);
        let row = (bucket, Bytes::copy_from_slice(key));
        let EngineSnapshot { active, sealed, removed, tables, last_level, .. } = &self.moment;
        let position = self.position_rows(bucket);
        let memtables =
            [removed].into_iter().chain(&self.moment.checkpoint_tombstones).chain(&position);
        let mut memtables = memtables.chain([active]).chain(sealed);
        if let Some(value) = memtables.find_map(|memtable| memtable.get(number, &row)) {
            return Ok(value);
        }
        if bucket == Bucket::Key as u8
            && let Some(last_level) = last_level.as_ref().filter(|level| level.covers(key))
        {
            return last_level.get(key).inspect_err(|flaw| self.shared.note_flaw(flaw));
        }
        let value = tables.get(bucket, &row_key(bucket, key));
        value.map_err(|error| self.shared.fatal("get", &error))
    }

    fn revisions(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, BackendError> {
        let last_level = self.moment.last_level.as_ref().filter(|_| keys.len() >= PREFETCHED_MIN);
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
struct Source {
    memtable: Arc<Memtable>,
    number: u64,
    to: Option<Bytes>,
    next: Option<(RowKey, Option<Bytes>)>,
}

impl Source {
    fn new(memtable: Arc<Memtable>, number: u64, from: &RowKey, to: Option<Bytes>) -> Source {
        let next = memtable.next(number, Bound::Included(from));
        let mut source = Source { memtable, number, to, next };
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
struct Below {
    level: Arc<LastLevel>,
    /// Where they begin, until the first is read.
    from: Option<Bytes>,
    rows: Option<Cursor>,
    to: Option<Bytes>,
    /// Whether nobody keeps a value for long.
    lends: bool,
}

impl Below {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, BackendError> {
        if let Some(from) = self.from.take() {
            self.rows = self.level.rows(&from)?;
        }
        let Some(rows) = &mut self.rows else { return Ok(None) };
        let row = self.level.next(rows)?;
        let row = row.filter(|(key, _)| self.to.as_ref().is_none_or(|to| key < to));
        Ok(row.map(|(key, value)| (key, if self.lends { value } else { own(value) })))
    }
}

/// See [`View::rows`].
pub struct Rows {
    shared: Arc<Inner>,
    /// Newer ones first: what they have of a row hides what the others have.
    memtables: Vec<Source>,
    below: Option<Below>,
    tables: Option<TableRows>,
    /// The next row of either, if it was looked at.
    next: Option<(Bytes, Bytes)>,
}

impl Rows {
    /// Whoever takes the values drops them soon: they need no bytes of their own.
    pub fn lend(&mut self) {
        if let Some(below) = &mut self.below {
            below.lends = true;
        }
    }

    /// Looks at the next row that is in no memtable.
    fn peek(&mut self) -> Result<(), BackendError> {
        if self.next.is_some() {
            return Ok(());
        }
        if let Some(below) = &mut self.below {
            self.next = below.next().inspect_err(|flaw| self.shared.note_flaw(flaw))?;
            if self.next.is_some() {
                return Ok(());
            }
            self.below = None;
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
            let first = self.memtables.iter().filter_map(Source::key).min();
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
