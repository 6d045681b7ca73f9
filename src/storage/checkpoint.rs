//! The checkpoint: etcd's database file, `member/snap/db`, made from the engine's rows, so that an
//! etcd, its tools and a start without an engine find in the directory what they need. It is the
//! engine's last level, too: once it has revisions, nothing else has them but the log for a while.
//!
//! A growth writes what changed where the file has room, and then names it in the older meta page,
//! as bbolt's own transactions do (`checkpoint/grow.rs`): the file is valid at every instant, and
//! it stays the same file, so that whoever waits for its lock waits for the right one. A
//! replacement writes another file and renames it; that is how the first one comes, and how room
//! that is no longer needed is given back.

mod grow;
mod retired;

use super::bbolt::{Db, FIRST_PAGE, Meta, PAGE_BYTES, Pins, Plan, WriteError};
use super::datadir::flock;
use super::engine::{Engine, LastLevel, View};
use super::fingerprint;
use super::image::{self, ImageError};
use super::import::{self, ImportError};
use crate::base::failpoint;
use crate::mvcc::backend::BackendError;
use bytes::Bytes;
use grow::{Growing, Grown, NotGrown};
use retired::{Retired, Visits};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes of a whole file that are written before they are synced: a sync of the log that comes
/// meanwhile waits for no more than these.
const REPLACEMENT_CHUNK_BYTES: usize = 128 * 1024;
/// etcd removes files whose names begin so when it starts.
const TEMPORARY: &str = "db.tmp.rusd";
/// Mode of the file (etcd v3.5.17 `backend.go` newBackend).
const FILE_MODE: u32 = 0o600;
/// Why a checkpoint was not written. The file is what it was.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The system refused.
    #[error("checkpoint: {path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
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
    Fingerprint(#[from] fingerprint::Error),
    /// The file must be replaced.
    #[error("checkpoint: the file cannot grow: {0}")]
    CannotGrow(String),
    /// Whoever paces the writes has ended it.
    #[error("checkpoint: the member is stopping")]
    Stopped,
}

type Result<T> = std::result::Result<T, CheckpointError>;

/// Called after each bytes that were written and synced; says whether to go on.
pub type Pace<'a> = &'a mut dyn FnMut() -> bool;

/// Whether the file stays the one it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Another file under the same name, no larger than it has to be.
    Replace,
    /// What changed is added to the file, if there is one.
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
    dir: PathBuf,
    current: Option<Current>,
    /// One for each replacement whose file before is still read, or not yet freed.
    retired: Vec<Retired>,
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
    Other(Plan, File),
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
        Checkpoint { dir: dir.to_owned(), current: None, retired: Vec::new() }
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
        Some(current.growing.as_ref().map_or(0, Growing::overhead))
    }

    pub fn bytes(&self) -> u64 {
        let pages = self.current.as_ref().map_or(0, |current| current.meta.pages);
        pages * PAGE_BYTES as u64
    }

    fn path(&self) -> PathBuf {
        self.dir.join("db")
    }

    /// Writes what makes the file one of the engine's rows as they are, where nothing that is in
    /// use stands. The more bytes of new rows are `expected`, the larger the parts of a growth.
    pub fn prepare(
        &mut self,
        engine: &Engine,
        way: Way,
        expected: u64,
        pace: Pace<'_>,
    ) -> Result<Prepared> {
        let view = engine.view_for_last_level()?;
        let index = view.consistent_index();
        match self.current.as_mut().filter(|_| way == Way::Grow) {
            Some(current) if current.can_grow() => {
                // IMPORTANT: before the first page, which changes the file's size and time.
                engine.writing_origin(fingerprint::state(&current.file)?)?;
                current.grow(&view, expected, pace)
            }
            _ => self.prepare_other(view, index, pace),
        }
    }

    fn prepare_other(&self, view: View, index: u64, pace: Pace<'_>) -> Result<Prepared> {
        let path = self.dir.join(TEMPORARY);
        let io = |source| CheckpointError::Io { path: path.clone(), source };
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io(error)),
            _ => {}
        }
        let options = &mut OpenOptions::new();
        let options = options.read(true).write(true).create_new(true).mode(FILE_MODE);
        let file = options.open(&path).map_err(io)?;
        // IMPORTANT: locked before it gets the name, so that nobody opens it in between.
        flock(&file, &path).map_err(io::Error::other).map_err(io)?;
        let plan = write(&file, view, pace)?;
        let metas = plan.meta_pages(self.next_txid());
        file.write_all_at(&metas, 0).and_then(|()| file.sync_all()).map_err(io)?;
        Ok(Prepared { index, bytes: plan.file_bytes(), tree: Tree::Other(plan, file) })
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
            Tree::Other(plan, file) => self.rename(file, plan, index, engine)?,
            Tree::Grown(grown) => self.flip(*grown, index, engine)?,
        }
        if let Some(current) = &self.current {
            engine.wrote_origin(fingerprint::whole(&current.file)?);
            let last_level = LastLevel::of(&self.path(), current.file.clone(), &current.pins);
            engine.rest_on(last_level.map_err(ImportError::File)?)?;
        }
        Ok(())
    }

    /// Gives back the room of files that were replaced, as far as nobody reads them.
    pub fn free_replaced(&mut self, pace: Pace<'_>) {
        self.retired.retain_mut(|retired| !retired.wear_down(pace));
    }

    fn rename(&mut self, file: File, plan: Plan, index: u64, engine: &Engine) -> Result<()> {
        let path = self.path();
        let io = |source| CheckpointError::Io { path: path.clone(), source };
        let before = match &self.current {
            Some(current) => fingerprint::state(&current.file)?,
            None => Bytes::new(),
        };
        let after = fingerprint::state(&file)?;
        engine.writing_origin([before, after].concat().into())?;
        failpoint::io(failpoint::CHECKPOINT_RENAME).map_err(io)?;
        std::fs::rename(self.dir.join(TEMPORARY), &path).map_err(io)?;
        let Plan { root, pages, .. } = plan;
        let txid = self.next_txid();
        let meta = Meta { page_bytes: PAGE_BYTES as u32, root, freelist: None, pages, txid };
        // The lock of the file before ends here, or with the last who reads it: whoever waited for
        // it has a file without a name.
        let before = self.current.replace(Current::new(Arc::new(file), meta, index));
        let dir = File::open(&self.dir).and_then(|dir| dir.sync_all());
        if let (Err(_), Some(current)) = (&dir, &mut self.current) {
            (current.in_doubt, current.index) = (true, 0);
        } else if let Some(Current { file, pins, visits, .. }) = before {
            self.retired.extend(Retired::of(file, pins, visits));
        }
        dir.map_err(|source| CheckpointError::Io { path: self.dir.clone(), source })
    }

    fn flip(&mut self, grown: Grown, index: u64, engine: &Engine) -> Result<()> {
        let path = self.path();
        let io = |source| CheckpointError::Io { path: path.clone(), source };
        let Some(current) = &mut self.current else { unreachable!("it was grown in a file") };
        let (id, page) = grown.meta_page();
        current.remember(id, &page, engine)?;
        failpoint::io(failpoint::CHECKPOINT_FLIP).map_err(io)?;
        let growing = grown.commit().map_err(|error| io(io::Error::other(error)))?;
        (current.meta, current.index) = (*growing.meta(), index);
        (current.in_doubt, current.growing) = (false, Some(growing));
        Ok(())
    }
}

/// Writes a whole tree behind the place of the meta pages.
fn write(file: &File, view: View, pace: Pace<'_>) -> Result<Plan> {
    let mut at = FIRST_PAGE * PAGE_BYTES as u64;
    let mut stopped = false;
    let mut sink = |bytes: &[u8]| -> io::Result<()> {
        failpoint::io(failpoint::CHECKPOINT_WRITE)?;
        file.write_all_at(bytes, at)?;
        file.sync_data()?;
        at += bytes.len() as u64;
        stopped = !pace();
        if stopped { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    };
    let written = image::write(view, REPLACEMENT_CHUNK_BYTES, &mut sink);
    if stopped { Err(CheckpointError::Stopped) } else { Ok(written?) }
}

impl Current {
    /// Has the engine remember the state before and after the meta page is written. Until that is
    /// done nobody knows which of them the file is in.
    fn remember(&mut self, id: u64, page: &[u8], engine: &Engine) -> Result<()> {
        let before = fingerprint::state(&self.file)?;
        let after = fingerprint::state_with(&self.file, id, page)?;
        engine.writing_origin([before, after].concat().into())?;
        self.in_doubt = true;
        Ok(())
    }

    fn can_grow(&self) -> bool {
        self.meta.page_bytes as usize == PAGE_BYTES && !self.in_doubt && !self.unfit
    }

    /// Writes what changed.
    fn grow(&mut self, view: &View, expected: u64, pace: Pace<'_>) -> Result<Prepared> {
        let index = view.consistent_index();
        failpoint::io(failpoint::CHECKPOINT_WRITE)
            .map_err(|error| ImageError::Row(WriteError::Io(error)))?;
        let growing = self.growing.take();
        let grown = growing.map_or_else(|| Growing::open(&self.file, &self.pins), Ok);
        match grown.and_then(|growing| growing.grow(view, expected, pace)) {
            Ok(grown) => {
                Ok(Prepared { index, bytes: grown.bytes(), tree: Tree::Grown(grown.into()) })
            }
            Err(NotGrown::Unfit(reason)) => {
                self.unfit = true;
                Err(CheckpointError::CannotGrow(reason))
            }
            Err(NotGrown::Error(error)) => Err(error),
        }
    }
}

/// Whether the database file is in a state that the engine's rows go with: not touched since rusd
/// wrote or imported it. A rewrite that a stop interrupted is no touch.
pub fn is_known(file: &File, engine: &Engine) -> Result<bool> {
    if engine.origin() == Some(fingerprint::whole(file)?) {
        return Ok(true);
    }
    let Some(states) = engine.origin_writing() else { return Ok(false) };
    Ok(fingerprint::contains(&states, &fingerprint::state(file)?))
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
