//! The log as it stands: read through and checked as at opening, and nothing repaired.

use super::files::open_segments;
use super::reader::{Segment, Sparse, WalReader};
use super::scan::{Scan, SegmentEnd};
use super::sync_watermark::{Broken, Shortfall};
use super::{Metadata, WalError};
use parking_lot::RwLock;
use rusd_pb::raftpb::HardState;
use rusd_raft::log::LogSummary;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes behind the tail that are looked at in one read.
const READ_BYTES: usize = 1 << 20;

/// What [`inspect`] found. Holds the locks of all segments for as long as it lives.
#[derive(Debug)]
pub struct Inspected {
    pub metadata: Metadata,
    /// The last hard state; zeros if none was saved.
    pub hard_state: HardState,
    /// First and last index of the entries; last < first if there is none.
    pub bounds: (u64, u64),
    /// (first index, term) of each run of entries of one term, in order.
    pub term_runs: Vec<(u64, u64)>,
    /// (index, term) of the snapshot records, in order.
    pub snapshots: Vec<(u64, u64)>,
    /// The last segment, and the offset behind its last record.
    pub end: (PathBuf, u64),
    /// Whether a write that never finished stands there, which opening the log cuts off.
    pub torn: bool,
    /// Whether there are other bytes than zeros further on. [`read`] does not look.
    pub dirty: bool,
    /// What it lacks of what was synced, for which it does not open.
    pub broken: Option<Broken>,
    /// What it lacks according to a note that was copied or overwritten, and so does not count.
    pub ignored_note: Option<Broken>,
    /// How many segments there are; their descriptors hold the locks.
    pub segments: usize,
    pub(crate) dir: PathBuf,
    /// Checksum of the last record.
    pub(super) crc: u32,
    pub(super) reader: WalReader,
    /// Never empty.
    pub(super) files: Vec<Arc<Segment>>,
}

impl Inspected {
    /// Reads its entries.
    pub fn reader(&self) -> &WalReader {
        &self.reader
    }

    /// What a start needs to know of it. Reads the entries after the commit index.
    pub fn summary(&self) -> Result<LogSummary, WalError> {
        let (first_index, last_index) = self.bounds;
        let tail_from = first_index.max(self.hard_state.commit.saturating_add(1));
        Ok(LogSummary {
            hard_state: self.hard_state,
            first_index,
            last_index,
            term_runs: self.term_runs.clone(),
            tail: self.reader.entries(tail_from, last_index + 1, u64::MAX)?,
            snapshots: self.snapshots.clone(),
        })
    }

    /// The term of an entry that the log has.
    pub fn term(&self, index: u64) -> Option<u64> {
        let inside = index >= self.bounds.0 && index <= self.bounds.1;
        let after = self.term_runs.partition_point(|(first, _)| *first <= index);
        after.checked_sub(1).filter(|_| inside).map(|run| self.term_runs[run].1)
    }
}

/// Takes the locks and reads the log through. `progress` gets bytes done and bytes in all.
pub fn inspect(dir: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<Inspected, WalError> {
    let log = read(dir, progress)?;
    let tail = log.files.last().filter(|_| !log.torn);
    let dirty = tail.map_or(Ok(false), |tail| is_dirty(tail, log.end.1))?;
    Ok(Inspected { dirty, ..log })
}

/// [`inspect`] without reading the preallocated rest of the last segment.
pub fn read(dir: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<Inspected, WalError> {
    let segments = open_segments(dir)?;
    let Some(tail) = segments.last() else { return Err(WalError::Missing(dir.to_owned())) };
    let mut sizes = Vec::new();
    for segment in &segments {
        sizes.push(segment.file.metadata().map_err(|e| segment.io(e))?.len());
    }
    let total = sizes.iter().sum();
    let mut scan = Scan { sparse: Sparse::new(), ..Scan::default() };
    let (mut end, mut done) = (SegmentEnd::default(), 0);
    for (segment, size) in segments.iter().zip(sizes) {
        progress(done, total);
        end = scan.segment(segment, segment.seq == tail.seq)?;
        done += size;
    }
    let Some(metadata) = scan.metadata else {
        return Err(tail.corrupt(end.offset, "no metadata record in the log"));
    };
    let (broken, ignored_note) = match scan.shortfall(dir, tail, end.offset) {
        Some(Shortfall::Broken(broken)) => (Some(broken), None),
        Some(Shortfall::Copied(ignored)) => (None, Some(ignored)),
        None => (None, None),
    };
    Ok(Inspected {
        metadata,
        hard_state: scan.hard_state(),
        broken,
        ignored_note,
        dir: dir.to_owned(),
        crc: scan.crc,
        bounds: (scan.sparse.first, scan.sparse.last),
        term_runs: scan.term_runs,
        snapshots: scan.snapshots,
        end: (tail.path.clone(), end.offset),
        torn: end.torn,
        dirty: false,
        segments: segments.len(),
        reader: WalReader { sparse: Arc::new(RwLock::new(scan.sparse)) },
        files: segments,
    })
}

pub(super) fn is_dirty(segment: &Segment, mut offset: u64) -> Result<bool, WalError> {
    let mut buf = vec![0; READ_BYTES];
    loop {
        let read = segment.file.read_at(&mut buf, offset).map_err(|e| segment.io(e))?;
        if read == 0 {
            return Ok(false);
        }
        if buf[..read].iter().any(|byte| *byte != 0) {
            return Ok(true);
        }
        offset += read as u64;
    }
}
