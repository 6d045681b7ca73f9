//! Space for a start on a disk that has none. Opening the engine writes a few files, where etcd
//! writes nothing, so the WAL gives up some of what it has allocated ahead.

use super::files::{allocated_bytes, remove_prepared};
use super::inspect::is_dirty;
use super::{Inspected, WalError};
use crate::space;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The most that one start takes, and its share of the unused allocation. Later starts need some.
const LENT_BYTES_MAX: u64 = 4 * 1024 * 1024;
const LENT_PART: u64 = 4;

impl Inspected {
    /// Frees some space for the files in `dir` if its disk is full, and the log is on that disk. No
    /// record changes.
    pub fn lend_space(&self, dir: &Path) -> Result<(), WalError> {
        let device = |path: &Path| std::fs::metadata(path).map(|found| found.dev()).ok();
        let has_space = || space::has_room(dir, LENT_BYTES_MAX, 0);
        if has_space() || device(dir) != device(&self.dir) {
            return Ok(());
        }
        remove_prepared(&self.dir)?;
        let Some(tail) = self.files.last().filter(|_| !has_space()) else { return Ok(()) };
        let (allocated, end) = (allocated_bytes(&tail.file), self.end.1);
        let lent = (allocated.saturating_sub(end) / LENT_PART).min(LENT_BYTES_MAX);
        // etcd reads records in steps of eight bytes, up to the end of the file.
        let length = (allocated - lent).next_multiple_of(8);
        if lent > 0 && !is_dirty(tail, length)? {
            tail.file.set_len(length).map_err(|error| tail.io(error))?;
            tracing::warn!(bytes = lent, "the disk is full: starting with space of the WAL");
        }
        Ok(())
    }
}
