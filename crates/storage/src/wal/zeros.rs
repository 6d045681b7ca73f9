//! Zeros written ahead of a log that is synced in small steps.
//!
//! ext4 and XFS note a preallocated block as unwritten. The first sync of such a block has to
//! change that note too, by the file system's journal, and takes two or three times as long; with
//! values of a few KiB that is nearly every sync. Written zeros let one sync do so for many. They
//! read as the unwritten blocks do, for etcd too. Without a journal they would only be more bytes
//! to write (docs/decisions/wal-writes.md).

use rustix::fs::{FsWord, fstatfs, major, minor};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::Path;

/// Zeros at a time: about what a disk writes while the journal is waited for.
const AHEAD_BYTES: u64 = 128 * 1024;
/// For a sync of more, the journal is less work than writing every byte twice.
const SYNC_BYTES_MAX: u64 = 16 * 1024;
const BLOCK_BYTES: u64 = 4096;
/// ext4 and XFS, by `statfs`. Those that never write a block in place would gain nothing.
const FILE_SYSTEMS: [FsWord; 2] = [0xEF53, 0x5846_5342];
const SYSFS: &str = "/sys";

/// Whether the file system on `device` has a journal. Only ext4 can lack one, and then says so.
fn has_journal(sysfs: &Path, device: u64) -> bool {
    let link = sysfs.join(format!("dev/block/{}:{}", major(device), minor(device)));
    let task = std::fs::read_link(link).ok().and_then(|block| {
        let ext4 = sysfs.join("fs/ext4").join(block.file_name()?);
        std::fs::read_to_string(ext4.join("journal_task")).ok()
    });
    task.is_none_or(|task| task.trim() != "<none>")
}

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
        let gains =
            gains && file.metadata().is_ok_and(|it| has_journal(Path::new(SYSFS), it.dev()));
        let limit = if gains { segment_bytes - segment_bytes % BLOCK_BYTES } else { 0 };
        Zeros { synced: offset, written: offset, limit }
    }

    /// Before a sync of the segment, whose records end at `offset`.
    pub(super) fn write(&mut self, file: &File, offset: u64) -> std::io::Result<()> {
        const BLOCK: &[u8] = &[0; BLOCK_BYTES as usize];
        // Block by block: the system would keep a longer write as one large page, and count all of
        // that as written with each record.
        let mut blocks = self.due(offset).unwrap_or_default().step_by(BLOCK.len());
        blocks.try_for_each(|at| file.write_all_at(BLOCK, at))
    }

    /// They go with a sync that reaches an unwritten block in any case.
    fn due(&mut self, offset: u64) -> Option<Range<u64>> {
        let is_small = offset - std::mem::replace(&mut self.synced, offset) <= SYNC_BYTES_MAX;
        if offset <= self.written {
            return None;
        }
        let start = offset.next_multiple_of(BLOCK_BYTES);
        let end = if is_small { self.limit.min(start + AHEAD_BYTES) } else { start };
        self.written = start.max(end);
        (start < end).then_some(start..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where zeros go, in a segment of 1,024,000 bytes that is synced after each `step`.
    fn written(step: usize) -> Vec<Range<u64>> {
        let mut zeros = Zeros { synced: 0, written: 0, limit: 1_024_000 };
        let mut due = |offset| zeros.due(offset).inspect(|due| assert!(due.start >= offset));
        (step as u64..1_100_000).step_by(step).filter_map(&mut due).collect()
    }

    #[test]
    fn small_syncs_share_zeros_that_lie_behind_the_records_and_within_the_segment() {
        for step in [8, 344, 4096, SYNC_BYTES_MAX as usize] {
            let written = written(step);
            assert!((7..=8).contains(&written.len()), "{step}: {written:?}");
            assert!(written.iter().all(|due| due.end <= 1_024_000), "{step}: {written:?}");
        }
    }

    #[test]
    fn a_record_among_zeros_counts_as_no_more_written_than_one_elsewhere() {
        let counted = || -> u64 {
            let io = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
            bytes.map_or(0, |bytes| bytes.parse().unwrap())
        };
        let (file, limit) = (tempfile::tempfile().unwrap(), 8 * AHEAD_BYTES);
        super::super::files::preallocate(&file, "segment".as_ref(), limit).unwrap();
        Zeros { synced: 0, written: 0, limit }.write(&file, 8).unwrap();
        let [among, elsewhere] = [AHEAD_BYTES / 2, limit / 2].map(|at| {
            file.sync_data().unwrap();
            let before = counted();
            file.write_all_at(b"record", at).unwrap();
            counted() - before
        });
        assert!(among <= 2 * elsewhere, "{among} and {elsewhere}");
    }

    #[test]
    fn only_an_ext4_that_says_so_has_no_journal() {
        let dir = tempfile::tempdir().unwrap();
        let sysfs = dir.path();
        std::fs::create_dir_all(sysfs.join("dev/block")).unwrap();
        for (number, name) in [(0, "bare"), (1, "journaled"), (2, "xfs")] {
            let link = sysfs.join(format!("dev/block/8:{number}"));
            std::os::unix::fs::symlink(format!("../../devices/block/{name}"), link).unwrap();
        }
        for (name, task) in [("bare", "<none>\n"), ("journaled", "412\n")] {
            let ext4 = sysfs.join("fs/ext4").join(name);
            std::fs::create_dir_all(&ext4).unwrap();
            std::fs::write(ext4.join("journal_task"), task).unwrap();
        }
        let found = [0, 1, 2, 3].map(|number| has_journal(sysfs, rustix::fs::makedev(8, number)));
        assert_eq!(found, [false, true, true, true]);
    }

    #[test]
    fn large_syncs_get_none() {
        assert_eq!(written(SYNC_BYTES_MAX as usize + 8), []);
    }
}
