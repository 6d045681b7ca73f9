//! Zeros written ahead of a log that is synced in small steps.
//!
//! ext4 and XFS note a preallocated block as unwritten. The first sync of such a block has to
//! change that note too, by the file system's journal, and takes two or three times as long; with
//! values of a few KiB that is nearly every sync. Written zeros let one sync do so for many. They
//! read as the unwritten blocks do, for etcd too.

use rustix::fs::{FsWord, fstatfs};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// Zeros at a time: about what a disk writes while the journal is waited for.
const AHEAD_BYTES: usize = 128 * 1024;
/// For a sync of more, the journal is less work than writing every byte twice.
const SYNC_BYTES_MAX: u64 = 16 * 1024;
const BLOCK_BYTES: u64 = 4096;
/// ext4 and XFS, by `statfs`. Those that never write a block in place would gain nothing.
const FILE_SYSTEMS: [FsWord; 2] = [0xEF53, 0x5846_5342];

/// How far a segment is written; offsets in bytes.
#[derive(Debug)]
pub(super) struct Zeros {
    synced: u64,
    /// With records or with zeros.
    written: u64,
    /// No zeros go behind it: the file is not to grow by them.
    limit: u64,
}

impl Zeros {
    /// For a segment that has records up to `offset`, and is preallocated up to `segment_bytes`.
    pub(super) fn new(file: &File, offset: u64, segment_bytes: u64) -> Zeros {
        let gains = fstatfs(file).is_ok_and(|found| FILE_SYSTEMS.contains(&found.f_type));
        Zeros { synced: offset, written: offset, limit: if gains { segment_bytes } else { 0 } }
    }

    /// Before a sync of the segment, whose records end at `offset`.
    pub(super) fn write(&mut self, file: &File, offset: u64) -> std::io::Result<()> {
        static ZEROS: [u8; AHEAD_BYTES] = [0; AHEAD_BYTES];
        let Some(due) = self.due(offset) else { return Ok(()) };
        file.write_all_at(&ZEROS[..(due.end - due.start) as usize], due.start)
    }

    /// They go with a sync that reaches an unwritten block in any case.
    fn due(&mut self, offset: u64) -> Option<Range<u64>> {
        let is_small = offset - std::mem::replace(&mut self.synced, offset) <= SYNC_BYTES_MAX;
        if offset <= self.written {
            return None;
        }
        let start = offset.next_multiple_of(BLOCK_BYTES);
        let end = if is_small { self.limit.min(start + AHEAD_BYTES as u64) } else { start };
        self.written = start.max(end);
        (start < end).then_some(start..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where zeros go, in a segment of 1,000,000 bytes that is synced after each `step`.
    fn written(step: usize) -> Vec<Range<u64>> {
        let mut zeros = Zeros { synced: 0, written: 0, limit: 1_000_000 };
        let mut due = |offset| zeros.due(offset).inspect(|due| assert!(due.start >= offset));
        (step as u64..1_100_000).step_by(step).filter_map(&mut due).collect()
    }

    #[test]
    fn small_syncs_share_zeros_that_lie_behind_the_records_and_within_the_segment() {
        for step in [8, 344, 4096, SYNC_BYTES_MAX as usize] {
            let written = written(step);
            assert!((7..=8).contains(&written.len()), "{step}: {written:?}");
            assert!(written.iter().all(|due| due.end <= 1_000_000), "{step}: {written:?}");
        }
    }

    #[test]
    fn large_syncs_get_none() {
        assert_eq!(written(SYNC_BYTES_MAX as usize + 8), []);
    }
}
