//! A whole new database file, written under a temporary name.

use super::{Checkpoint, CheckpointError, Result, SyncPace, TEMPORARY};
use crate::datadir::flock;
use crate::engine::View;
use crate::{files, image, ownership, space};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::failpoint;
use rusd_bbolt::{FIRST_PAGE, PAGE_BYTES, Plan};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Bytes that are written at a time.
const CHUNK_BYTES: usize = 128 * 1024;
const IDLE_SYNC_BYTES: u64 = 16 * 1024 * 1024;
const AWAITED_SYNC_TIME: Duration = Duration::from_millis(25);

/// How much of a new file is written between two fsyncs. An fsync of the WAL may wait for as much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncPolicy {
    EveryChunk,
    /// What the disk takes in about [`AWAITED_SYNC_TIME`].
    ByTime,
    /// [`IDLE_SYNC_BYTES`].
    Rarely,
}

/// The bytes of the next sync while a client waits, if `bytes` have taken so long.
fn awaited_sync_bytes(bytes: u64, took: Duration) -> u64 {
    let factor = (AWAITED_SYNC_TIME.as_secs_f64() / took.as_secs_f64()).min(2.0);
    ((bytes as f64 * factor) as u64).clamp(CHUNK_BYTES as u64, IDLE_SYNC_BYTES)
}

/// A complete, synced and locked file. It is removed with this value unless it has been renamed.
#[derive(Debug)]
pub(super) struct Replacement {
    pub(super) file: Arc<File>,
    pub(super) plan: Plan,
    _name: TemporaryName,
}

#[derive(Debug)]
struct TemporaryName(PathBuf);

impl Drop for TemporaryName {
    fn drop(&mut self) {
        // If this fails, the next replacement or start removes the file.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Replacement {
    /// Writes the rows of `view` to a file beside that of `of`. Fails with ENOSPC at once if
    /// `expected` bytes do not fit, and later as soon as the disk has fewer than `margins` left
    /// (`storage/space.rs`).
    pub(super) fn write(
        of: &Checkpoint,
        view: View,
        (expected, margins): (u64, u64),
        pace: SyncPace<'_>,
    ) -> Result<Replacement> {
        let (dir, txid) = (&of.dir, of.next_txid());
        let path = dir.join(TEMPORARY);
        let io = |source| CheckpointError::Io { path: path.clone(), source };
        let require_space = |bytes: u64| match space::has_room(dir, bytes, margins) {
            true => Ok(()),
            false => Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on device")),
        };
        files::unless_missing(std::fs::remove_file(&path)).map_err(io)?;
        require_space(expected).map_err(io)?;
        let file = files::read_write().create_new(true).open(&path).map_err(io)?;
        let name = TemporaryName(path.clone());
        ownership::inherit(&file, &path);
        // IMPORTANT: locked before it gets the name, so that nobody opens it in between.
        flock(&file, &path).map_err(io::Error::other).map_err(io)?;

        let (mut at, mut policy) = (FIRST_PAGE * PAGE_BYTES as u64, Some(SyncPolicy::EveryChunk));
        let (mut synced, mut awaited_bytes) = (at, 0);
        let mut sink = |bytes: &[u8]| -> io::Result<()> {
            failpoint::io(failpoint::CHECKPOINT_WRITE)?;
            require_space(bytes.len() as u64)?;
            file.write_all_at(bytes, at)?;
            at += bytes.len() as u64;
            let sync_bytes = match policy {
                Some(SyncPolicy::Rarely) => IDLE_SYNC_BYTES,
                Some(SyncPolicy::ByTime) => awaited_bytes,
                _ => 0,
            };
            if at - synced >= sync_bytes {
                let begun = SystemClock.now();
                file.sync_data()?;
                awaited_bytes = awaited_sync_bytes(at - synced, SystemClock.now() - begun);
                synced = at;
            }
            policy = pace();
            policy.map(drop).ok_or(io::ErrorKind::Interrupted.into())
        };
        let written = image::write(view, CHUNK_BYTES, &mut sink);
        let plan = if policy.is_none() { return Err(CheckpointError::Stopped) } else { written? };
        file.write_all_at(&plan.meta_pages(txid), 0).and_then(|()| file.sync_all()).map_err(io)?;
        Ok(Replacement { file: Arc::new(file), plan, _name: name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_awaited_sync_grows_on_a_fast_disk_and_shrinks_on_a_slow_one() {
        let next = |mib: u64, ms| awaited_sync_bytes(mib << 20, Duration::from_millis(ms)) >> 10;
        assert_eq!(
            [next(1, 0), next(16, 1), next(8, 100), next(8, 9000)],
            [2048, 16384, 2048, 128]
        );
    }
}
