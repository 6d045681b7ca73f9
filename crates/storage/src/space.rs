//! Whether a file system has room: free bytes, and free inodes for new files.

use rusd_base::failpoint;
use rusd_base::limits::LOG_BYTES_PER_SNAPSHOT_MAX;
use rustix::fs::{FallocateFlags, Mode, OFlags, StatVfs};
use rustix::io::Errno;
use std::os::fd::OwnedFd;
use std::path::Path;

/// Bytes that the engine leaves free, for the merges that follow a new table.
const MARGIN_BYTES: u64 = 8 * 1024 * 1024;
/// The same in inodes: a write of the engine, and the merges that follow, create a few files each.
const MARGIN_INODES: u64 = 8;
/// Of a small file system a margin is no more than this part.
const MARGIN_PART: u64 = 32;

/// The reserve, in margins (32 MiB): with less free space a disk counts as full.
pub const RESERVE_MARGINS: u64 = 4;
/// Margins that a temporary file leaves free, so that it does not make the disk count as full.
pub const TEMPORARY_FILE_MARGINS: u64 = 5;
/// Margins with which a full disk counts as having space again.
pub const RESUME_MARGINS: u64 = 6;

/// Free bytes below which a member keeps nothing that an etcd would not: the next WAL segment, and
/// the WAL that may be written until the next snapshot lets go of some.
const SURPLUS_HEADROOM_BYTES: u64 = 64 * 1000 * 1000 + LOG_BYTES_PER_SNAPSHOT_MAX;

/// Whether the disk of `dir` can afford files that an etcd does not keep. They must not be in the
/// way of the WAL, nor of a second database of `database_bytes`, as for a defragmentation or a
/// leader's snapshot.
pub fn affords_surplus(dir: &Path, database_bytes: u64) -> bool {
    let Some(found) = rustix::fs::statvfs(dir).ok().filter(|found| found.f_blocks > 0) else {
        return true;
    };
    let wanted = database_bytes.saturating_add(SURPLUS_HEADROOM_BYTES);
    failpoint::io(failpoint::DISK_ROOM).is_ok()
        && found.f_bavail.saturating_mul(found.f_frsize) >= wanted
        && has_inodes(dir, &found, RESUME_MARGINS)
}

/// Whether so many bytes can be written in `dir`, and so many margins are left then. Yes, if the
/// system does not tell.
pub fn has_room(dir: &Path, bytes: u64, margins: u64) -> bool {
    if failpoint::io(failpoint::DISK_ROOM).is_err() {
        return false;
    }
    let Some(found) = rustix::fs::statvfs(dir).ok().filter(|found| found.f_blocks > 0) else {
        return true;
    };
    let in_bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    let margin = MARGIN_BYTES.min(in_bytes(found.f_blocks) / MARGIN_PART);
    let wanted = bytes.saturating_add(margins * margin);
    // Some of what is free is kept for some users, as a rule for root.
    let has_bytes = || {
        in_bytes(found.f_bavail) >= wanted || in_bytes(found.f_bfree) >= wanted && gets(dir, wanted)
    };
    has_inodes(dir, &found, margins) && has_bytes()
}

/// Whether a file can be created in `dir`, and so many margins of inodes are left then.
fn has_inodes(dir: &Path, found: &StatVfs, margins: u64) -> bool {
    match found.f_ffree {
        // btrfs and some network file systems have no such limit, and report 0.
        0 => found.f_files == 0 || unnamed_file(dir).err() != Some(Errno::NOSPC),
        free => free > margins * MARGIN_INODES.min(found.f_files / MARGIN_PART),
    }
}

fn unnamed_file(dir: &Path) -> Result<OwnedFd, Errno> {
    rustix::fs::open(dir, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())
}

/// Tries it out, with a file that has no name.
fn gets(dir: &Path, bytes: u64) -> bool {
    // The CPU profiler's signal may interrupt it.
    let allocate = |file: &OwnedFd| rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes);
    // Who may not have the rest would take all that others have, for a moment.
    rustix::process::geteuid().is_root()
        && unnamed_file(dir).and_then(|file| rustix::io::retry_on_intr(|| allocate(&file))).is_ok()
}
