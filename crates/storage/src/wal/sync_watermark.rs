//! How far the log was synced, in a small file beside it. A log that was cut between two records
//! looks whole; only this file tells that the member has acknowledged more, or has voted.
//!
//! The file is written after a sync and never synced itself, so that it may say too little but
//! never too much. It names a place in a segment: entries that replace others are appended too, by
//! an etcd as well, so that the place never has to be lowered.
//!
//! In a copy of a running member this note may be newer than the segments. So it also records its
//! own inode and the time of its last write, and counts only while the file system agrees.

use super::reader::Segment;
use super::{Metadata, SEGMENT_BYTES, WalError, io};
use crate::file_identity::FileTimes;
use crate::{files, ownership};
use rusd_base::clock::{Clock as _, SystemClock};
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// etcd passes over names with this ending in silence.
const NAME: &str = "rusd-synced.tmp";
/// Member, cluster, segment, offset, index and a checksum of these, which is all that older
/// versions know. Then the note's inode, the times of its creation and of this write in
/// nanoseconds, and a checksum of all. Big-endian, and less than a sector.
type Words = [[u8; 8]; 10];
const OLD_WORDS: usize = 6;
/// How much later than its writer's clock the file system may date a write.
const WRITE_DELAY_MAX: Duration = Duration::from_millis(10);

/// Where a log ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Sequence number of its last segment.
    pub segment: u64,
    /// Bytes of records in that.
    pub offset: u64,
    /// Of its last entry. For people only: it falls when entries are replaced.
    pub index: u64,
}

impl Reach {
    /// Whether a log that ends here has all that was synced when it ended at `promised`.
    pub fn keeps(&self, promised: &Reach) -> bool {
        (self.segment, self.offset) >= (promised.segment, promised.offset)
    }
}

/// A log that ends before what was synced of it.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the log was cut or damaged: {} ends at offset {} with entry {}, but segment {:x} was synced \
     up to offset {} with entry {}",
    file.display(), found.offset, found.index, promised.segment, promised.offset, promised.index
)]
pub struct Broken {
    pub metadata: Metadata,
    /// The last segment that is there.
    pub file: PathBuf,
    pub found: Reach,
    pub promised: Reach,
    /// When the note was written, if the segment has been written since and has kept its size. A
    /// backup that is copied over the directory does that.
    pub overwritten_after: Option<Duration>,
}

/// What the note says of a log that ends before it.
pub(super) enum Shortfall {
    /// The note describes these files.
    Broken(Broken),
    /// The note was copied or overwritten, and may be of a later moment than the segments.
    Copied(Broken),
}

/// The file of the log in `dir`.
pub fn path(dir: &Path) -> PathBuf {
    dir.join(NAME)
}

/// The log in `dir` counts as it is from now on.
pub fn forget(dir: &Path) -> Result<(), WalError> {
    match std::fs::remove_file(path(dir)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io(&path(dir))(error)),
        Ok(()) => super::files::sync_dir(dir).map(drop),
    }
}

/// Compares the note with a log that ends in `tail` at `found`. `None` if the log has all that was
/// synced, or if the note is missing, damaged or another member's.
pub(super) fn check(
    dir: &Path,
    metadata: Metadata,
    tail: &Segment,
    found: Reach,
) -> Option<Shortfall> {
    let mut words = Words::default();
    let file = File::open(path(dir)).ok()?;
    file.read_at(words.as_flattened_mut(), 0).ok()?;
    let [_, _, segment, offset, index, _, inode, created, written, _] =
        words.map(u64::from_be_bytes);
    let promised = Reach { segment, offset, index };
    let [created, written] = [created, written].map(Duration::from_nanos);
    let expected = encode(metadata, promised, (inode, created), written);
    if expected[..OLD_WORDS] != words[..OLD_WORDS] || found.keeps(&promised) {
        return None;
    }
    let (note, segment) = (FileTimes::of(&file.metadata().ok()?), tail.file.metadata().ok()?);
    let has_its_size = segment.len() >= SEGMENT_BYTES;
    let segment = FileTimes::of(&segment);
    let is_copied = if expected == words {
        let is_later = |time: Duration| time > written + WRITE_DELAY_MAX;
        // Of `cp -a` and `chown`, only the second can be followed by a write to the segment.
        let is_set_back = is_later(note.changed) && !is_later(segment.modified);
        (note.inode, note.created) != (inode, created) || is_later(note.modified) || is_set_back
    } else {
        // An older note has only its times to go by. A copy is ahead only if it came last.
        let is_written_once = note.modified <= note.created + WRITE_DELAY_MAX;
        (is_written_once || !note.was_last_written()) && segment.changed <= note.changed
    };
    let is_overwritten = has_its_size && segment.changed > note.modified;
    let overwritten_after = is_overwritten.then_some(note.modified);
    let broken = Broken { metadata, file: tail.path.clone(), found, promised, overwritten_after };
    Some(if is_copied { Shortfall::Copied(broken) } else { Shortfall::Broken(broken) })
}

fn encode(
    Metadata { node_id, cluster_id }: Metadata,
    Reach { segment, offset, index }: Reach,
    (inode, created): (u64, Duration),
    written: Duration,
) -> Words {
    let [created, written] = [created, written].map(|time| time.as_nanos() as u64);
    let numbers = [node_id, cluster_id, segment, offset, index, 0, inode, created, written, 0];
    let mut words = numbers.map(u64::to_be_bytes);
    for end in [OLD_WORDS, words.len()] {
        words[end - 1] = u64::from(crc32c::crc32c(words[..end].as_flattened())).to_be_bytes();
    }
    words
}

/// Records how far the WAL is fsynced, so that a start can tell a truncated one.
#[derive(Debug)]
pub(super) struct WatermarkFile {
    file: File,
    /// Its inode and the time of its creation.
    identity: (u64, Duration),
}

impl WatermarkFile {
    /// Of a log that is synced up to `reach`. This once the file is synced: it may have been
    /// another log's.
    pub(super) fn begin(
        dir: &Path,
        metadata: Metadata,
        reach: Reach,
    ) -> std::io::Result<WatermarkFile> {
        let (options, path) = (&mut files::read_write(), path(dir));
        let options = options.create(true).truncate(false);
        let file = match options.open(&path) {
            // Another user has left it.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                std::fs::remove_file(&path).and_then(|()| options.open(&path))?
            }
            opened => opened?,
        };
        ownership::inherit(&file, &path);
        let times = FileTimes::of(&file.metadata()?);
        let promise = WatermarkFile { file, identity: (times.inode, times.created) };
        promise.note(metadata, reach)?;
        promise.file.sync_data()?;
        Ok(promise)
    }

    /// The log is synced up to `reach`.
    pub(super) fn note(&self, metadata: Metadata, reach: Reach) -> std::io::Result<()> {
        let words = encode(metadata, reach, self.identity, SystemClock.unix());
        self.file.write_all_at(words.as_flattened(), 0)
    }
}
