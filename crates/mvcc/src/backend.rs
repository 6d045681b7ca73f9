//! What the store asks of the engine below it; `storage::engine` implements it on fjall, and
//! [`MemBackend`] in memory for tests.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

/// etcd's buckets; the byte is the prefix of their rows in the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Bucket {
    /// Revision (17 or 18 bytes) → `mvccpb.KeyValue`.
    Key = 1,
    /// `consistent_index`, `term`, `confState`, `scheduledCompactRev`, `finishedCompactRev`.
    Meta = 2,
    /// Big-endian lease id → `leasepb.Lease`.
    Lease = 3,
    /// Marshalled `AlarmMember` → empty.
    Alarm = 4,
    /// `clusterVersion`, `downgrade`.
    Cluster = 5,
    /// Hex member id → member JSON.
    Members = 6,
    /// Hex member id → `removed`.
    MembersRemoved = 7,
    /// `authEnabled`, `authRevision`.
    Auth = 8,
    /// User name → `authpb.User`.
    AuthUsers = 9,
    /// Role name → `authpb.Role`.
    AuthRoles = 10,
}

/// One change: `None` removes the row.
pub type Op = (Bucket, Bytes, Option<Bytes>);

/// The changes of one log entry (or of several, coalesced), committed together with the position
/// they bring the state to.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// In order; a later change of the same row wins.
    pub ops: Vec<Op>,
    /// Raft index that the state has reached.
    pub consistent_index: u64,
    /// Raft term of that entry.
    pub term: u64,
    /// Store revision after the batch.
    pub revision: i64,
    /// What [`Backend::size_bytes`] gives from now on.
    pub size_bytes: u64,
}

/// The engine failed or found damage. The store has to be exchanged, or made again by a start.
#[derive(Clone, Debug, thiserror::Error)]
#[error("engine: {0}")]
pub struct BackendError(pub String);

/// A visitor of rows that may fail.
pub type TryVisit<'a> = dyn FnMut(&[u8], &Bytes) -> Result<ControlFlow<()>, BackendError> + 'a;

/// Storage that a read snapshot keeps from being reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PinUsage {
    pub bytes: u64,
    /// The holder has to drop the snapshot.
    pub is_over_limit: bool,
}

/// Measures a read snapshot's [`PinUsage`]. A call may ask the file system for its free space.
pub type PinMeter = Arc<dyn Fn() -> PinUsage + Send + Sync>;

/// Ordered rows in buckets.
pub trait RowReader: Send + Sync + 'static {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, BackendError>;
    /// The rows of these keys of bucket Key, which ascend.
    fn revisions(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, BackendError> {
        keys.iter().map(|key| self.get(Bucket::Key, key)).collect()
    }
    /// Rows with `from <= key < to` in key order; `to` of `None` is the end of the bucket. The rows
    /// seen are those of one moment. Who keeps a value of a whole bucket copies it: it may hold a
    /// page.
    fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), BackendError>;
    /// Measures what this reader pins from now on; nothing unless it is a snapshot on disk.
    fn pin_meter(&self) -> PinMeter {
        Arc::new(PinUsage::default)
    }
    /// [`RowReader::scan`] with a visitor that may fail, which ends the scan.
    fn try_scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut TryVisit<'_>,
    ) -> Result<(), BackendError> {
        let mut failed = None;
        self.scan(bucket, from, to, &mut |key, value| {
            visit(key, value).unwrap_or_else(|error| {
                failed = Some(error);
                ControlFlow::Break(())
            })
        })?;
        failed.map_or(Ok(()), Err)
    }
}

/// What a part of a saved index is called.
pub type Label = [[u8; 8]; 4];

/// What the maker of a part has next.
#[derive(Debug)]
pub enum Piece {
    Bytes(Vec<u8>),
    /// Nothing yet: ask again in a moment.
    Later,
    /// The part is complete, and called this.
    End(Label),
    /// It would be of no use any more.
    Void,
}

/// A part that was kept.
pub struct Part {
    pub label: Label,
    /// What it takes.
    pub bytes: u64,
    /// What it was made of.
    pub pieces: Box<dyn Iterator<Item = Result<Vec<u8>, BackendError>>>,
}

/// Rows that one writer changes in batches. Whoever reads sees all that were submitted.
pub trait Backend: RowReader {
    /// Hands a batch over. It is visible to reads when this returns; it reaches the disk in order,
    /// later.
    ///
    /// Blocks, without a time limit, while the memtables are full. This backpressure bounds their
    /// memory; `rusd_engine_write_stalled` shows it.
    fn submit(&self, batch: Batch);
    /// All rows, submitted batches included, as they are at this moment, whatever comes after it.
    fn moment(&self) -> Result<Box<dyn RowReader>, BackendError>;
    /// Waits until everything submitted so far is in the engine (not necessarily synced).
    fn flush(&self) -> Result<(), BackendError>;
    /// Bytes that etcd's file takes on the disk, or will once it has all rows; `estimate` is the
    /// size that follows from the log, as the newest batch gave it.
    fn file_bytes(&self, estimate: u64) -> u64 {
        estimate
    }
    /// Unused bytes that the file has only because read snapshots pinned pages.
    fn pin_growth_bytes(&self) -> u64 {
        0
    }
    /// Sets the space quota, from which the limit of a [`PinMeter`] follows; 0 for none.
    fn set_quota(&self, _bytes: u64) {}
    /// Why it takes no batch and gives no row any more, if so.
    fn failure(&self) -> Option<BackendError> {
        None
    }

    /// The first bad page of the database file that a reader has met. Other rows stay readable.
    fn flaw(&self) -> Option<BackendError> {
        None
    }

    /// Whether a compaction may go on taking out rows. One that does all the same costs memory.
    fn may_remove(&self) -> bool {
        true
    }
    /// Keeps a part of an index of the rows, behind those that there are or, if `is_first`, in
    /// their place; it counts once all that was submitted before its end is in the engine. Gives
    /// its bytes, 0 if it was void. Who keeps none has a start look at all rows.
    fn keep_part(
        &self,
        _is_first: bool,
        _next: &mut dyn FnMut() -> Piece,
    ) -> Result<u64, BackendError> {
        Ok(0)
    }
    /// The parts that were kept, oldest first.
    fn parts(&self) -> Vec<Part> {
        Vec::new()
    }
    /// Removes the parts, which do not fit the rows. Left there, they might seem to fit once the
    /// store has reached their revisions by other writes.
    fn drop_parts(&self) {}
    /// The newest position that was submitted: (consistent index, term). (0, 0) when empty.
    fn position(&self) -> (u64, u64);
    /// The size of etcd's file as the newest batch gave it, 0 when there is none. Kept for the
    /// machine: the size that a file once had does not follow from its rows.
    fn size_bytes(&self) -> u64;
}

#[derive(Debug, Default)]
pub struct MemBackend {
    /// Guards rows and position together; tests only, so a lock is simpler than a message.
    state: Mutex<MemState>,
}

#[derive(Debug, Default)]
struct MemState {
    rows: MemRows,
    position: (u64, u64),
    size_bytes: u64,
    parts: Vec<(Label, Vec<Vec<u8>>)>,
}

#[derive(Clone, Debug, Default)]
struct MemRows(BTreeMap<(Bucket, Vec<u8>), Bytes>);

impl MemBackend {
    fn lock(&self) -> std::sync::MutexGuard<'_, MemState> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl MemRows {
    fn between<'a>(
        &'a self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a (Bucket, Vec<u8>), &'a Bytes)> + use<'a> {
        let rows = self.0.range((bucket, from.to_vec())..);
        rows.take_while(move |((b, key), _)| *b == bucket && to.is_none_or(|to| &key[..] < to))
    }
}

impl RowReader for MemRows {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        Ok(self.0.get(&(bucket, key.to_vec())).cloned())
    }

    fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        let mut rows = self.between(bucket, from, to);
        let _ = rows.try_for_each(|((_, key), value)| visit(key, value));
        Ok(())
    }
}

impl RowReader for MemBackend {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        self.lock().rows.get(bucket, key)
    }

    fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        // A copy, since the visitor may ask for other rows.
        let state = self.lock();
        let rows =
            state.rows.between(bucket, from, to).map(|(key, row)| (key.clone(), row.clone()));
        let rows = MemRows(rows.collect());
        drop(state);
        rows.scan(bucket, from, to, visit)
    }
}

impl Backend for MemBackend {
    fn submit(&self, batch: Batch) {
        let mut state = self.lock();
        for (bucket, key, value) in batch.ops {
            match value {
                Some(value) => state.rows.0.insert((bucket, key.to_vec()), value),
                None => state.rows.0.remove(&(bucket, key.to_vec())),
            };
        }
        state.position = (batch.consistent_index, batch.term);
        state.size_bytes = batch.size_bytes;
    }

    fn moment(&self) -> Result<Box<dyn RowReader>, BackendError> {
        Ok(Box::new(self.lock().rows.clone()))
    }

    fn flush(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn keep_part(
        &self,
        is_first: bool,
        next: &mut dyn FnMut() -> Piece,
    ) -> Result<u64, BackendError> {
        let mut pieces = Vec::new();
        let label = loop {
            match next() {
                Piece::Bytes(piece) => pieces.push(piece),
                Piece::Later => {}
                Piece::End(label) => break label,
                Piece::Void => return Ok(0),
            }
        };
        let bytes = pieces.iter().map(Vec::len).sum::<usize>() as u64;
        let mut state = self.lock();
        if is_first {
            state.parts.clear();
        }
        state.parts.push((label, pieces));
        Ok(bytes + 1)
    }

    fn parts(&self) -> Vec<Part> {
        let parts = self.lock().parts.clone().into_iter();
        let part = |(label, pieces): (Label, Vec<Vec<u8>>)| {
            let bytes = pieces.iter().map(Vec::len).sum::<usize>() as u64 + 1;
            Part { label, bytes, pieces: Box::new(pieces.into_iter().map(Ok)) }
        };
        parts.map(part).collect()
    }

    fn position(&self) -> (u64, u64) {
        self.lock().position
    }

    fn size_bytes(&self) -> u64 {
        self.lock().size_bytes
    }
}
