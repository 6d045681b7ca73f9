//! Opening the engine: what is there is checked, and what cannot be trusted is removed.

use super::write::ingest;
use super::{
    BLOCK_CACHE_BYTES, CONSISTENT_INDEX_ROW, DAMAGED_MARKER, ENGINE_THREADS, Engine, FIRST,
    IDENTITY_ROW, LAST_LEVEL_ROW, OnFatal, PRIVATE, Position, REVISION_ROW, REVISIONS, STATE,
    TABLE_BYTES, TERM_ROW, row_key,
};
use super::{index_files, table_lists};
use crate::file_identity::{FileTimes, ORIGIN_FILE};
use crate::files::{self, if_found, unless_missing};
use crate::wal::Metadata;
use bytes::Bytes;
use fjall::compaction::Leveled;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, Readable, Snapshot};
use rusd_base::file_limit;
use rusd_mvcc::backend::Bucket;
use rusd_mvcc::{compacted_revision, main_revision};
use std::io::ErrorKind;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why the engine cannot be opened even empty.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Another process has it open.
    #[error("engine: {0} is in use by another process")]
    Locked(PathBuf),
    /// The system refused.
    #[error("engine: {path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    /// A new, empty engine could not be made.
    #[error("engine: cannot make a new one in {0}: {1}")]
    Create(PathBuf, String),
}

/// How the engine was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenKind {
    /// There was none: it is empty.
    Fresh,
    /// It has what it had, up to its position.
    Existing,
    /// It was not to be trusted for this reason: it is empty and must be filled from the log.
    Rebuilt(String),
}

/// An open engine, and how it was found.
#[derive(Debug)]
pub struct Opened {
    pub engine: Engine,
    pub kind: OpenKind,
}

/// What stands in the way of using what is there.
enum Refused {
    /// The data: start over.
    Damaged(String),
    /// Whoever had it open last did not want it any more: the same.
    GivenUp(String),
    /// The system: say so.
    Error(EngineError),
}

/// An engine's parts, and what it has reached.
pub(super) struct OnDisk {
    pub(super) db: Database,
    pub(super) revisions: Keyspace,
    pub(super) state: Keyspace,
    pub(super) position: Position,
    /// The row that tells what tables lack; `None` in format 1.
    pub(super) last_level: Option<Bytes>,
    /// The newest revision of which there is a row, or which compactions may have taken out.
    pub(super) newest: i64,
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> EngineError + '_ {
    move |source| EngineError::Io { path: path.to_owned(), source }
}

/// Leaves the marker, durably.
pub(super) fn write_marker(dir: &Path, reason: &str) -> Result<(), EngineError> {
    let path = dir.join(DAMAGED_MARKER);
    match std::fs::write(&path, reason) {
        // An empty marker counts too, and needs no block on a full disk.
        Err(error) if error.kind() == ErrorKind::StorageFull && path.exists() => {}
        written => written.map_err(io(&path))?,
    }
    files::sync(&path).map_err(io(&path))?;
    files::sync(dir).map_err(io(dir))
}

/// Reads every row.
pub(super) fn verify(db: &Database, keyspaces: [&Keyspace; 2]) -> Result<(), String> {
    std::panic::catch_unwind(AssertUnwindSafe(|| {
        let snapshot = db.snapshot();
        for guard in keyspaces.into_iter().flat_map(|rows| snapshot.iter(rows)) {
            guard.into_inner().map_err(unreadable)?;
        }
        Ok(())
    }))
    .unwrap_or_else(|_| Err("reading the rows panicked".into()))
}

pub(super) fn open(
    dir: &Path,
    identity: Metadata,
    on_fatal: OnFatal,
    keeps_index: bool,
) -> Result<Opened, EngineError> {
    // Earlier versions renamed an engine before they removed it.
    let renamed = dir.with_extension("removing");
    unless_missing(std::fs::remove_dir_all(&renamed)).map_err(io(&renamed))?;
    if std::fs::symlink_metadata(dir).is_ok_and(|found| !found.is_dir()) {
        tracing::warn!(dir = %dir.display(), "the engine's directory is a file: it is removed");
        std::fs::remove_file(dir).map_err(io(dir))?;
    }
    let kind = if is_missing_or_empty(dir)? {
        OpenKind::Fresh
    } else {
        match open_existing(dir, identity) {
            Ok(found) => {
                let engine = Engine::start(dir, found, on_fatal)?;
                if FileTimes::at(&dir.join(ORIGIN_FILE)).is_some_and(|it| !it.was_last_written()) {
                    // `cp -a` may have gone over another engine, and left that one's saved index.
                    engine.remove_parts();
                }
                return Ok(Opened { engine, kind: OpenKind::Existing });
            }
            Err(Refused::Error(error)) => return Err(error),
            Err(Refused::Damaged(reason)) => {
                tracing::warn!(
                    dir = %dir.display(),
                    reason,
                    "the engine cannot be trusted: it is removed and will be rebuilt from the log"
                );
                OpenKind::Rebuilt(reason)
            }
            // Who gave it up has warned if that was for damage. After a kill it is as it should be.
            Err(Refused::GivenUp(reason)) => {
                tracing::info!(dir = %dir.display(), reason, "the engine is made anew");
                OpenKind::Rebuilt(reason)
            }
        }
    };
    if let OpenKind::Rebuilt(reason) = &kind {
        clear(dir, reason, keeps_index)?;
    }
    let found = std::panic::catch_unwind(AssertUnwindSafe(|| create(dir, identity)))
        .unwrap_or_else(|_| Err("it panicked".into()))
        .map_err(|reason| EngineError::Create(dir.to_owned(), reason))?;
    let engine = Engine::start(dir, found, on_fatal)?;
    Ok(Opened { engine, kind })
}

impl Engine {
    /// Opens an engine that is there, reading every row, for a look at it: what cannot be trusted
    /// is the inner error, and stays as it is.
    pub fn inspect(dir: &Path, identity: Metadata) -> Result<Result<Engine, String>, EngineError> {
        if is_missing_or_empty(dir)? {
            return Ok(Err("it is empty".to_owned()));
        }
        match open_existing(dir, identity) {
            // Whoever looks gets the error itself.
            Ok(found) => Engine::start(dir, found, Box::new(|_| {})).map(Ok),
            Err(Refused::Error(error)) => Err(error),
            Err(Refused::Damaged(reason) | Refused::GivenUp(reason)) => Ok(Err(reason)),
        }
    }
}

/// Empties the directory. The marker goes last, so that half of an engine is never taken for one.
/// It is not renamed instead: in a container, directories of the image cannot be.
fn clear(dir: &Path, reason: &str, keeps_index: bool) -> Result<(), EngineError> {
    write_marker(dir, reason)?;
    for entry in std::fs::read_dir(dir).map_err(io(dir))? {
        let entry = entry.map_err(io(dir))?;
        let path = entry.path();
        let removed = match entry.file_type() {
            Ok(kind) if kind.is_dir() => std::fs::remove_dir_all(&path),
            _ if entry.file_name() == DAMAGED_MARKER => Ok(()),
            _ if keeps_index && index_files::number_of(&entry.file_name()).is_some() => Ok(()),
            _ => std::fs::remove_file(&path),
        };
        removed.map_err(io(&path))?;
    }
    files::sync(dir).map_err(io(dir))?;
    let marker = dir.join(DAMAGED_MARKER);
    std::fs::remove_file(&marker).map_err(io(&marker))
}

fn is_missing_or_empty(dir: &Path) -> Result<bool, EngineError> {
    let entries = if_found(std::fs::read_dir(dir)).map_err(io(dir))?;
    Ok(entries.is_none_or(|mut entries| entries.next().is_none()))
}

fn unreadable(error: fjall::Error) -> String {
    format!("a row cannot be read: {error}")
}

fn handles(dir: &Path) -> fjall::Result<OnDisk> {
    let db = Database::builder(dir)
        .cache_size(BLOCK_CACHE_BYTES)
        .worker_threads(ENGINE_THREADS)
        .max_cached_files(Some(file_limit::TABLES_OPEN_MAX))
        .open()?;
    let options = || {
        KeyspaceCreateOptions::default()
            .compaction_strategy(Arc::new(Leveled::default().with_table_target_size(TABLE_BYTES)))
    };
    let (revisions, state) = (db.keyspace(REVISIONS, options)?, db.keyspace(STATE, options)?);
    let (position, last_level) = (Position::default(), None);
    Ok(OnDisk { db, revisions, state, position, last_level, newest: 0 })
}

/// Makes an empty engine that says whose it is.
fn create(dir: &Path, identity: Metadata) -> Result<OnDisk, String> {
    let text = |e: fjall::Error| e.to_string();
    let found = handles(dir).map_err(text)?;
    for (keyspace, bucket) in [(&found.revisions, FIRST), (&found.state, PRIVATE)] {
        let row = (row_key(bucket, IDENTITY_ROW), Some(identity_value(identity).into()));
        ingest(keyspace, &[row]).map_err(text)?;
    }
    Ok(OnDisk { last_level: Some(Bytes::new()), ..found })
}

fn identity_value(identity: Metadata) -> Vec<u8> {
    [identity.node_id.to_be_bytes(), identity.cluster_id.to_be_bytes()].concat()
}

fn open_existing(dir: &Path, identity: Metadata) -> Result<OnDisk, Refused> {
    let damaged = |reason: String| Err(Refused::Damaged(reason));
    let marker = dir.join(DAMAGED_MARKER);
    if marker.exists() {
        let reason = std::fs::read_to_string(marker).unwrap_or_default();
        return Err(Refused::GivenUp(format!("it was given up: {reason}")));
    }
    let opened = std::panic::catch_unwind(AssertUnwindSafe(|| {
        // Before fjall's threads write new ones, and believed once the lock is held.
        let list = table_lists::find_damaged(dir);
        let found = handles(dir)?;
        Ok((found, list?))
    }));
    let (found, list) = match opened {
        Ok(Ok(opened)) => opened,
        Ok(Err(fjall::Error::Locked)) => {
            return Err(Refused::Error(EngineError::Locked(dir.to_owned())));
        }
        Ok(Err(fjall::Error::Io(source))) if !is_about_data(&source) => {
            return Err(Refused::Error(EngineError::Io { path: dir.to_owned(), source }));
        }
        Ok(Err(error)) => return damaged(format!("it does not open: {error}")),
        Err(_) => return damaged("opening it panicked".into()),
    };
    if let Some(list) = list {
        return damaged(format!("{} is not what was written", list.display()));
    }
    let checked = std::panic::catch_unwind(AssertUnwindSafe(|| check(&found, identity)));
    let checked = checked.unwrap_or_else(|_| Err("reading it panicked".into()));
    let (position, last_level, newest) = checked.map_err(Refused::Damaged)?;
    Ok(OnDisk { position, last_level, newest, ..found })
}

/// Whether an error may come from missing or short files rather than from the system's limits.
fn is_about_data(error: &std::io::Error) -> bool {
    !matches!(
        error.kind(),
        ErrorKind::PermissionDenied
            | ErrorKind::StorageFull
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::OutOfMemory
            | ErrorKind::QuotaExceeded
    ) && !file_limit::are_out(error)
}

/// The position that it has reached, the highest revision that its last level must have, and the
/// newest that it has. Rows beyond the position are taken out: the log has them.
fn check(found: &OnDisk, identity: Metadata) -> Result<(Position, Option<Bytes>, i64), String> {
    let OnDisk { db, revisions, state, .. } = found;
    verify(db, [revisions, state])?;
    // Everything is read as scans read it, through a snapshot, and point reads must agree: with its
    // journal gone, fjall opens with a sequence number below that of its rows, so that snapshots do
    // not see what point reads see. Rows that are always there show that.
    let snapshot = db.snapshot();
    let get_from = |keyspace: &Keyspace, bucket: u8, key: &[u8]| {
        let key = row_key(bucket, key);
        let value = snapshot.get(keyspace, &key[..]).map_err(unreadable)?;
        if value != keyspace.get(&key[..]).map_err(unreadable)? {
            return Err("its newest rows are not visible".to_owned());
        }
        Ok(value)
    };
    for (keyspace, bucket) in [(revisions, FIRST), (state, PRIVATE)] {
        match get_from(keyspace, bucket, IDENTITY_ROW)? {
            Some(value) if value[..] == identity_value(identity)[..] => {}
            Some(_) => return Err("it belongs to another member".into()),
            None => return Err("it does not say whose it is".into()),
        }
    }
    let get = |bucket, key: &[u8]| get_from(state, bucket, key);
    let malformed = || "malformed position row".to_owned();
    let Some(row) = get(PRIVATE, REVISION_ROW)? else {
        let first = row_key(Bucket::Key as u8, b"");
        return match snapshot.range(revisions, &first[..]..).next() {
            None => Ok((Position::default(), Some(Bytes::new()), 0)),
            Some(_) => Err("it was not filled to the end".into()),
        };
    };
    let ([revision, size], []) = row.as_chunks::<8>() else { return Err(malformed()) };
    let number = |key: &[u8]| -> Result<u64, String> {
        let value = get(Bucket::Meta as u8, key)?.ok_or_else(malformed)?;
        value[..].try_into().map(u64::from_be_bytes).map_err(|_| malformed())
    };
    let position = Position {
        consistent_index: number(CONSISTENT_INDEX_ROW)?,
        term: number(TERM_ROW)?,
        revision: i64::from_be_bytes(*revision),
        size_bytes: u64::from_be_bytes(*size),
    };
    let mark = |name| get(Bucket::Meta as u8, name).map(|row| row.map(Bytes::from));
    let compacted = compacted_revision(mark)?;
    let last_level = get(PRIVATE, LAST_LEVEL_ROW)?.map(Bytes::from);
    let newest = end_at(position.revision, &snapshot, revisions)?;
    Ok((position, last_level, newest.max(compacted)))
}

/// Removes what is beyond the last revision; the newest of which tables have a row.
fn end_at(last: i64, snapshot: &Snapshot, revisions: &Keyspace) -> Result<i64, String> {
    let first = row_key(Bucket::Key as u8, b"");
    let next = row_key(Bucket::Key as u8, &(last + 1).to_be_bytes());
    let newest = snapshot.range(revisions, &first[..]..&next[..]).next_back();
    let newest = newest.map(|guard| guard.key().map_err(unreadable)).transpose()?;
    let newest = newest.map_or(0, |key| main_revision(&key[1..]));
    let mut beyond = Vec::new();
    for guard in snapshot.range(revisions, &next[..]..) {
        if last == 0 {
            return Err("it was not filled to the end".into());
        }
        beyond.push((Bytes::from(guard.key().map_err(unreadable)?), None));
    }
    if !beyond.is_empty() {
        tracing::info!(rows = beyond.len(), "a stop came between tables: their rows are fed again");
        ingest(revisions, &beyond).map_err(|e| format!("rows cannot be removed: {e}"))?;
    }
    Ok(newest)
}
