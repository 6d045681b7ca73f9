//! The WAL's next segment, allocated ahead of time, and the account of the space that the WAL has
//! reserved. If the disk has no room for the next segment, that is known while half of the current
//! one is left: enough for elections, deletions and leases for a long time.

use super::files::create_segment;
use super::{NEXT_SEGMENT, WalError};
use crate::space;
use parking_lot::Mutex;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// With less reserved space than this, and no next segment, the member leaves Raft.
const EXHAUSTED_BYTES: u64 = 8 * 1024 * 1024;
/// Reserved space that entries from peers never take. It covers the hard state, and the entries
/// that Raft has accepted and not yet queued.
const HEADROOM_BYTES: u64 = 6 * 1024 * 1024;

/// Reserves the WAL's next segment. The WAL and DiskKeeper share it.
#[derive(Debug)]
pub struct SegmentPreallocator {
    dir: PathBuf,
    bytes: u64,
    /// Where the log ends in its last segment.
    offset: AtomicU64,
    /// Bytes by which that segment is allocated short, after a start on a full disk.
    shortfall: AtomicU64,
    /// Held while it is made.
    file: Mutex<Option<File>>,
    /// Whether `file` has one, for readers that must not wait.
    is_ready: AtomicBool,
}

impl SegmentPreallocator {
    pub(super) fn new(dir: &Path, bytes: u64) -> SegmentPreallocator {
        let (offset, shortfall, file, is_ready) = Default::default();
        SegmentPreallocator { dir: dir.to_owned(), bytes, offset, shortfall, file, is_ready }
    }

    /// For a log whose last segment has only so many bytes allocated.
    pub(super) fn with_allocated(self, bytes: u64) -> SegmentPreallocator {
        SegmentPreallocator { shortfall: self.bytes.saturating_sub(bytes).into(), ..self }
    }

    /// Bytes of the last segment that are written, or were never allocated.
    fn used_bytes(&self) -> u64 {
        self.offset.load(Ordering::Relaxed) + self.shortfall.load(Ordering::Relaxed)
    }

    /// The log has come so far in its last segment.
    pub(super) fn reached(&self, offset: u64) {
        self.offset.store(offset, Ordering::Relaxed);
    }

    /// Bytes that the log can write without allocating.
    pub fn reserved_bytes(&self) -> u64 {
        let next = if self.is_ready.load(Ordering::Relaxed) { self.bytes } else { 0 };
        self.bytes.saturating_sub(self.used_bytes()) + next
    }

    /// Whether the reserved space is nearly used up.
    pub fn is_exhausted(&self) -> bool {
        self.reserved_bytes() < EXHAUSTED_BYTES
    }

    /// Whether the log can take so many more bytes, from its reserved space or from the disk.
    pub fn has_space_for(&self, bytes: u64) -> bool {
        bytes + HEADROOM_BYTES <= self.reserved_bytes()
            || space::has_room(&self.dir, self.bytes.max(bytes), 0)
    }

    /// Makes it, if it is time. False if there is no room; other errors meet the log at its cut.
    pub fn prepare(&self) -> bool {
        let mut file = self.file.lock();
        if file.is_some() || self.used_bytes() < self.bytes / 2 {
            return true;
        }
        // Without a next segment the member is down, so then it may take the last of the disk.
        let has_room = space::has_room(&self.dir, self.bytes, u64::from(!self.is_exhausted()));
        if has_room {
            *file = self.create().ok();
            self.is_ready.store(file.is_some(), Ordering::Relaxed);
        }
        has_room
    }

    /// The segment, under the name [`NEXT_SEGMENT`]. No other is made until the log says again how
    /// far it has come.
    pub(super) fn take(&self) -> Result<File, WalError> {
        let mut file = self.file.lock();
        self.reached(0);
        self.shortfall.store(0, Ordering::Relaxed);
        self.is_ready.store(false, Ordering::Relaxed);
        // Who needs room may have removed it.
        let prepared = file.take().filter(|_| self.dir.join(NEXT_SEGMENT).exists());
        prepared.map_or_else(|| self.create(), Ok)
    }

    fn create(&self) -> Result<File, WalError> {
        create_segment(&self.dir.join(NEXT_SEGMENT), self.bytes)
    }
}
