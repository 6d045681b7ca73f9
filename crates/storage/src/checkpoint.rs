//! The checkpoint: etcd's database file, `member/snap/db`, made from the engine's rows, so that an
//! etcd, its tools and a start without an engine find in the directory what they need. It is the
//! engine's last level, too: once it has revisions, nothing else has them but the log for a while.
//!
//! A growth writes what changed where the file has room, and then names it in the older meta page,
//! as bbolt's own transactions do (`checkpoint/incremental.rs`): the file is valid at every
//! instant, and it stays the same file, so that whoever waits for its lock waits for the right one.
//! A replacement writes another file and renames it; that is how the first one comes, and how room
//! that is no longer needed is given back. `superseded.rs` keeps tools from using the old file.

mod incremental;
mod open_events;
mod replacement;
mod retired;
pub(crate) mod superseded;

use super::engine::{Engine, LastLevel, LeaseChanges, View};
use super::file_identity::{Fingerprint, FingerprintError, is_unlinked};
use super::image::ImageError;
use super::import::{self, ImportError};
use super::{files, space};
use bytes::Bytes;
use incremental::{Growing, Grown};
use open_events::Visits;
use replacement::Replacement;
pub(crate) use replacement::SyncPolicy;
use retired::Retired;
use rusd_base::failpoint;
use rusd_bbolt::{Db, Meta, PAGE_BYTES, Pins, Plan, WriteError};
use rusd_mvcc::backend::BackendError;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// etcd removes files whose names begin so when it starts.
const TEMPORARY: &str = "db.tmp.rusd";
/// Replaced files that stay open and locked while errors keep them from being made invalid.
const SUPERSEDED_MAX: usize = 4;

/// Why a checkpoint was not written. The file is what it was.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The system refused.
    #[error("checkpoint: {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// The rows cannot be read or do not fit into the format.
    #[error("checkpoint: {0}")]
    Image(#[from] ImageError),
    #[error("checkpoint: {0}")]
    Engine(#[from] BackendError),
    /// The file that is there is none of bbolt's.
    #[error("checkpoint: {0}")]
    File(#[from] ImportError),
    /// The same, when its state is asked for.
    #[error("checkpoint: {0}")]
    Fingerprint(#[from] FingerprintError),
    /// The file must be replaced.
    #[error("checkpoint: the file cannot grow: {0}")]
    CannotGrow(String),
    /// Whoever paces the writes has ended it.
    #[error("checkpoint: the member is stopping, or replacing its store")]
    Stopped,
}

type Result<T> = std::result::Result<T, CheckpointError>;

/// Called after each part that was written; says whether to go on.
pub type Pace<'a> = &'a mut dyn FnMut() -> bool;

/// The same, but it also says when the next parts are fsynced. `None` abandons the write.
type SyncPace<'a> = &'a mut dyn FnMut() -> Option<SyncPolicy>;

/// How a checkpoint is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Another file under the same name, no larger than it has to be.
    Replace,
    /// An incremental commit to the existing file. It also removes compacted rows.
    Grow,
}

#[derive(Debug)]
struct Current {
    /// Open for as long as it has the name: its lock is the directory's, for etcd.
    file: Arc<File>,
    meta: Meta,
    /// The raft index that it has reached.
    index: u64,
    pins: Pins,
    visits: Option<Visits>,
    /// Nobody knows which meta page the disk has: both trees must stay.
    in_doubt: bool,
    /// What growing goes on from, if it has begun.
    growing: Option<Growing>,
    /// The file cannot grow as it is.
    unfit: bool,
}

impl Current {
    fn new(file: Arc<File>, meta: Meta, index: u64) -> Current {
        let (pins, in_doubt, growing, unfit) = (Pins::default(), false, None, false);
        Current { visits: Visits::of(&file), file, meta, index, pins, in_doubt, growing, unfit }
    }
}

/// See the module. One thread owns it.
#[derive(Debug)]
pub struct Checkpoint {
    pub(crate) dir: PathBuf,
    current: Option<Current>,
    /// One for each replacement whose file before is still read, or not yet freed.
    retired: Vec<Retired>,
    /// Replaced files that are still valid, and so must stay locked.
    superseded: Vec<Arc<File>>,
}

/// A state that is on the disk and that no meta page names yet.
#[derive(Debug)]
pub struct Prepared {
    index: u64,
    bytes: u64,
    tree: Tree,
}

#[derive(Debug)]
enum Tree {
    /// A whole one in a file that gets the name.
    Rewritten(Replacement),
    Grown(Box<Grown>),
}

impl Prepared {
    /// The raft index that the tree has reached.
    pub fn index(&self) -> u64 {
        self.index
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Checkpoint {
    /// Of the directory `dir`, which has no database file.
    pub fn none(dir: &Path) -> Checkpoint {
        let (retired, superseded) = (Vec::new(), Vec::new());
        Checkpoint { dir: dir.to_owned(), current: None, retired, superseded }
    }

    /// Of the directory `dir`, whose database file is `file`, locked, and perhaps the last level of
    /// the engine.
    pub fn of(dir: &Path, file: File, engine: &Engine) -> Result<Checkpoint> {
        let index = import::consistent_index(&file)?;
        let meta = *Db::open(&file).map_err(ImportError::File)?.meta();
        let pins = engine.last_level().map(|last_level| last_level.pins().clone());
        let current = Current::new(Arc::new(file), meta, index);
        let current = Current { pins: pins.unwrap_or_default(), ..current };
        Ok(Checkpoint { current: Some(current), ..Checkpoint::none(dir) })
    }

    /// The raft index that the file has reached; `None` without one.
    pub fn index(&self) -> Option<u64> {
        self.current.as_ref().map(|current| current.index)
    }

    /// Bytes that a growth will about take beside the new rows; `None` if the file cannot grow.
    pub fn growth_bytes(&self) -> Option<u64> {
        let current = self.current.as_ref().filter(|current| current.can_grow())?;
        Some(current.growing.as_ref().map_or(0, |growing| growing.overhead))
    }

    pub fn bytes(&self) -> u64 {
        let pages = self.current.as_ref().map_or(0, |current| current.meta.pages);
        pages * PAGE_BYTES as u64
    }

    /// Whether another program has deleted the file, or put another in its place.
    pub fn is_unlinked(&self) -> bool {
        self.current.as_ref().is_some_and(|current| is_unlinked(&current.file, &self.path()))
    }

    fn path(&self) -> PathBuf {
        self.dir.join("db")
    }

    /// Writes and fsyncs the engine's state in pages that nothing refers to yet. `expected` is
    /// about how many bytes that takes: it sets the size of the chunks, and a replacement fails at
    /// once if the disk has less space.
    pub fn prepare(
        &mut self,
        engine: &Engine,
        way: Way,
        expected: u64,
        pace: Pace<'_>,
    ) -> Result<Prepared> {
        self.prepare_paced(engine, way, expected, &mut || pace().then_some(SyncPolicy::EveryChunk))
    }

    /// [`Checkpoint::prepare`], for a caller that also decides how often a replacement is fsynced.
    pub(crate) fn prepare_paced(
        &mut self,
        engine: &Engine,
        way: Way,
        expected: u64,
        pace: SyncPace<'_>,
    ) -> Result<Prepared> {
        let (view, leases) = engine.begin_checkpoint()?;
        match self.current.as_mut().filter(|_| way == Way::Grow) {
            Some(current) if current.can_grow() => {
                // IMPORTANT: the fingerprint by which a start recognises this file is recorded
                // before the first page, which changes its size and time.
                engine.writing_origin(Fingerprint::of(&current.file)?.state())?;
                current.grow((&view, leases), expected, &mut || pace().is_some())
            }
            _ => self.prepare_rewrite(view, expected, pace),
        }
    }

    fn prepare_rewrite(&self, view: View, expected: u64, pace: SyncPace<'_>) -> Result<Prepared> {
        // To defragment is the way out of a full disk. So a file that frees at least as much as it
        // takes may use the reserve, and so may the first, without which no etcd could start here.
        let is_relief = self.current.is_none() || expected > 0 && self.bytes() >= 2 * expected;
        let margins = if is_relief { 0 } else { space::TEMPORARY_FILE_MARGINS };
        let (index, limits) = (view.consistent_index(), (expected, margins));
        let replacement = Replacement::write(self, view, limits, pace)?;
        Ok(Prepared {
            index,
            bytes: replacement.plan.file_bytes(),
            tree: Tree::Rewritten(replacement),
        })
    }

    /// Never lower than before: tools tell the newer of two states by it.
    fn next_txid(&self) -> u64 {
        self.current.as_ref().map_or(1, |current| current.meta.txid + 1)
    }

    /// Makes the tree the file's state, and the engine's last level. To be called only when a hard
    /// state that commits the tree's index is on the disk.
    pub fn publish(&mut self, prepared: Prepared, engine: &Engine) -> Result<()> {
        let index = prepared.index;
        match prepared.tree {
            Tree::Rewritten(replacement) => self.rename(&replacement, index, engine)?,
            Tree::Grown(grown) => self.commit_meta_page(*grown, index, engine)?,
        }
        if let Some(current) = &self.current {
            engine.wrote_origin(Fingerprint::of(&current.file)?.whole());
            let last_level = LastLevel::of(&self.path(), current.file.clone(), &current.pins);
            engine.set_last_level(last_level.map_err(ImportError::File)?)?;
            self.superseded.retain(|file| superseded::invalidate(file).is_err());
        }
        Ok(())
    }

    /// Gives back the room of files that were replaced, as far as nobody reads them.
    pub fn free_replaced(&mut self, pace: Pace<'_>) {
        self.retired.retain_mut(|retired| !retired.wear_down(pace));
    }

    /// Whether another program has the file open, as far as the system tells. Its copy would be
    /// torn by a growth.
    pub fn is_being_read(&mut self) -> bool {
        self.current
            .as_mut()
            .and_then(|current| current.visits.as_mut())
            .is_some_and(Visits::is_open)
    }

    /// Whether another process, such as `etcdutl defrag`, is seen to wait for the file's lock. A
    /// replacement would make it fail.
    pub fn has_waiting_writer(&self) -> bool {
        self.current.as_ref().is_some_and(|current| superseded::has_waiting_writer(&current.file))
    }

    fn rename(&mut self, replacement: &Replacement, index: u64, engine: &Engine) -> Result<()> {
        let (file, plan) = (replacement.file.clone(), &replacement.plan);
        let path = self.path();
        let io = |source| CheckpointError::Io { path: path.clone(), source };
        let before = match &self.current {
            Some(current) => Fingerprint::of(&current.file)?.state(),
            None => Bytes::new(),
        };
        let after = Fingerprint::of(&file)?.state();
        engine.writing_origin([before, after].concat().into())?;
        failpoint::io(failpoint::CHECKPOINT_RENAME).map_err(io)?;
        let old = self.current.as_ref().map(|current| current.file.clone());
        let old = old.or_else(|| files::read_write().open(&path).ok().map(Arc::new));
        std::fs::rename(self.dir.join(TEMPORARY), &path).map_err(io)?;
        self.superseded.extend(old.filter(|_| self.superseded.len() < SUPERSEDED_MAX));
        let Plan { root, pages, .. } = *plan;
        let txid = self.next_txid();
        let meta = Meta { page_bytes: PAGE_BYTES as u32, root, freelist: None, pages, txid };
        let before = self.current.replace(Current::new(file, meta, index));
        let dir = files::sync(&self.dir);
        if let (Err(_), Some(current)) = (&dir, &mut self.current) {
            (current.in_doubt, current.index) = (true, 0);
        } else if let Some(Current { file, pins, visits, .. }) = before {
            self.retired.extend(Retired::of(file, pins, visits));
        }
        dir.map_err(|source| CheckpointError::Io { path: self.dir.clone(), source })
    }

    fn commit_meta_page(&mut self, grown: Grown, index: u64, engine: &Engine) -> Result<()> {
        let path = self.path();
        let io = |source| CheckpointError::Io { path: path.clone(), source };
        let Some(current) = &mut self.current else { unreachable!("it was grown in a file") };
        let (id, page) = grown.settled.meta_page();
        // Until the meta page is written, nobody knows which of these states the file is in.
        let file = Fingerprint::of(&current.file)?;
        let (before, after) = (file.state(), file.with_meta_page(id, &page).state());
        engine.writing_origin([before, after].concat().into())?;
        current.in_doubt = true;
        failpoint::io(failpoint::CHECKPOINT_FLIP).map_err(io)?;
        let growing = grown.commit().map_err(|error| io(io::Error::other(error)))?;
        (current.meta, current.index) = (*growing.meta(), index);
        (current.in_doubt, current.growing) = (false, Some(growing));
        Ok(())
    }
}

impl Current {
    fn can_grow(&self) -> bool {
        self.meta.page_bytes as usize == PAGE_BYTES && !self.in_doubt && !self.unfit
    }

    /// Writes what changed.
    fn grow(
        &mut self,
        (view, leases): (&View, LeaseChanges),
        expected: u64,
        pace: Pace<'_>,
    ) -> Result<Prepared> {
        let index = view.consistent_index();
        failpoint::io(failpoint::CHECKPOINT_WRITE)
            .map_err(|error| ImageError::Row(WriteError::Io(error)))?;
        let growing = self.growing.take();
        let grown = growing.map_or_else(|| Growing::open(&self.file, &self.pins), Ok);
        let grown = grown.and_then(|growing| growing.grow(view, leases, expected, pace));
        self.unfit |= matches!(grown, Err(CheckpointError::CannotGrow(_)));
        let grown = Box::new(grown?);
        Ok(Prepared { index, bytes: grown.settled.bytes(), tree: Tree::Grown(grown) })
    }
}

/// What is left of a replacement that was not finished, or of a leader's database.
pub fn remove_temporary(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
