//! What the file system records of a file, by which a copy is told from its original.

use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// A file's inode and times. The times count from the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileTimes {
    pub inode: u64,
    /// Zero where the file system does not record it.
    pub created: Duration,
    /// The last write. `cp -a` and `tar` set it to that of the original.
    pub modified: Duration,
    /// The last change of contents or attributes. No program can set it.
    pub changed: Duration,
}

impl FileTimes {
    pub fn of(metadata: &Metadata) -> FileTimes {
        let time = |seconds: i64, nanos: i64| {
            Duration::new(seconds.try_into().unwrap_or(0), nanos.try_into().unwrap_or(0))
        };
        let created = metadata.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        FileTimes {
            inode: metadata.ino(),
            created: created.unwrap_or_default(),
            modified: time(metadata.mtime(), metadata.mtime_nsec()),
            changed: time(metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    /// Whether the last change was a write, and not one of times, owner or mode.
    pub fn was_last_written(&self) -> bool {
        self.modified == self.changed
    }
}

/// Whether `path` no longer names this open file, which was deleted, moved or replaced. False if
/// the system cannot tell.
pub(crate) fn is_unlinked(file: &File, path: &Path) -> bool {
    match (std::fs::metadata(path), file.metadata()) {
        (Ok(named), Ok(open)) => (named.dev(), named.ino()) != (open.dev(), open.ino()),
        (Err(error), _) => error.kind() == ErrorKind::NotFound,
        (Ok(_), Err(_)) => false,
    }
}
