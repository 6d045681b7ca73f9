//! A whole new database file, written under a temporary name.

use super::{Checkpoint, CheckpointError, Pace, Result, TEMPORARY};
use crate::datadir::flock;
use crate::engine::View;
use crate::{files, image, ownership, space};
use rusd_base::failpoint;
use rusd_bbolt::{FIRST_PAGE, PAGE_BYTES, Plan};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Bytes that are written before they are synced: a sync of the log that comes meanwhile waits for
/// no more than these.
const CHUNK_BYTES: usize = 128 * 1024;
/// The same while no client writes. The first write that comes may wait for these.
const IDLE_SYNC_BYTES: u64 = 16 * 1024 * 1024;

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
        pace: Pace<'_>,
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

        let (mut at, mut stopped) = (FIRST_PAGE * PAGE_BYTES as u64, false);
        let mut synced = at;
        let mut sink = |bytes: &[u8]| -> io::Result<()> {
            failpoint::io(failpoint::CHECKPOINT_WRITE)?;
            require_space(bytes.len() as u64)?;
            file.write_all_at(bytes, at)?;
            at += bytes.len() as u64;
            if !of.is_log_idle.load(Ordering::Relaxed) || at - synced >= IDLE_SYNC_BYTES {
                file.sync_data()?;
                synced = at;
            }
            stopped = !pace();
            if stopped { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
        };
        let written = image::write(view, CHUNK_BYTES, &mut sink);
        let plan = if stopped { return Err(CheckpointError::Stopped) } else { written? };
        file.write_all_at(&plan.meta_pages(txid), 0).and_then(|()| file.sync_all()).map_err(io)?;
        Ok(Replacement { file: Arc::new(file), plan, _name: name })
    }
}
