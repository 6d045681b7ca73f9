//! The engine's last level: etcd's database file. Revisions that it has are in no table and are
//! read from there, so that they are on the disk once.

use super::row_key;
use bytes::Bytes;
use rusd_base::failpoint;
use rusd_bbolt::{self as bbolt, Cursor, Db, Item, Pin, Pins, Prefetcher};
use rusd_mvcc::backend::{BackendError, Bucket};
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A row keeps the pages alive that it was read from if it is at least this part of them: it may be
/// kept for long.
const SHARED_PART_MIN: usize = 2;

/// One state of the file. Its pages stay as they are for as long as the value lives.
#[derive(Debug)]
pub struct LastLevel {
    db: Db<Arc<File>>,
    path: PathBuf,
    /// Bucket `key`; a backup without the store has none.
    keys: Option<bbolt::Bucket>,
    /// Its highest key; empty if it has no rows.
    last: Bytes,
    pins: Pins,
    _pin: Pin,
}

impl LastLevel {
    /// The state that the file has. `pins` are those of whoever writes it.
    pub fn of(path: &Path, file: Arc<File>, pins: &Pins) -> bbolt::Result<LastLevel> {
        let db = Db::open(file)?.keeping_branches();
        let pin = pins.pin(db.meta().txid);
        let keys = db.bucket(b"key")?;
        let last = match &keys {
            Some(keys) => db.last_key(keys)?.unwrap_or_default(),
            None => Bytes::new(),
        };
        Ok(LastLevel { db, path: path.to_owned(), keys, last, pins: pins.clone(), _pin: pin })
    }

    pub fn pins(&self) -> &Pins {
        &self.pins
    }

    pub(super) fn bytes(&self) -> u64 {
        self.db.meta().bytes()
    }

    /// The highest revision key that it has; what tables have up to it counts no more.
    pub(super) fn last(&self) -> &Bytes {
        &self.last
    }

    /// Whether a revision would be here, if it is anywhere.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        key <= &self.last[..]
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let Some(mut rows) = self.rows(key)? else { return Ok(None) };
        let found = self.next(&mut rows)?;
        Ok(found.filter(|(found, _)| found == key).map(|(_, value)| copy_out_of_page(value)))
    }

    /// None if the pages of these revisions, which ascend, seem to be in memory.
    pub(super) fn prefetcher(&self, keys: &[&[u8]]) -> Option<Prefetcher<'_, Arc<File>>> {
        let covered = keys.partition_point(|key| self.covers(key));
        Prefetcher::of(&self.db, self.keys.as_ref()?, &keys[..covered])
    }

    /// Where the rows from `from` on begin, if there are any.
    pub(super) fn rows(&self, from: &[u8]) -> Result<Option<Cursor>, BackendError> {
        match &self.keys {
            Some(keys) if self.covers(from) => {
                self.db.seek(keys, from).map(Some).map_err(|error| self.damaged(&error))
            }
            _ => Ok(None),
        }
    }

    /// The next row, which keeps the page alive that it was read from.
    pub(super) fn next(&self, rows: &mut Cursor) -> Result<Option<(Bytes, Bytes)>, BackendError> {
        failpoint::io(failpoint::DATABASE_READ).map_err(|error| self.damaged(&error))?;
        match rows.next(&self.db).transpose().map_err(|error| self.damaged(&error))? {
            Some(Item::Row(key, value)) => Ok(Some((key, value))),
            Some(Item::Bucket(..)) => Err(self.damaged(&"bucket key holds a bucket")),
            None => Ok(None),
        }
    }

    /// Whether a start would find the file, and its revisions in it. Not while it is written.
    pub(super) fn check_file(&self) -> Result<(), BackendError> {
        if std::fs::metadata(&self.path).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Err(self.damaged(&"it is gone"));
        }
        let keys = Db::open(self.db.source()).and_then(|db| db.bucket(b"key"));
        keys.map(drop).map_err(|error| self.damaged(&error))
    }

    fn damaged(&self, what: &dyn std::fmt::Display) -> BackendError {
        // Whoever reads gets the error without its text.
        let path = self.path.display();
        tracing::error!(%path, error = %what, "cannot read the database file");
        BackendError(format!("{path}: {what}"))
    }
}

/// Copies a small value, which would otherwise keep its whole page in memory.
pub(super) fn copy_out_of_page(value: Bytes) -> Bytes {
    match value.len() * SHARED_PART_MIN >= bbolt::PAGE_BYTES {
        true => value,
        false => Bytes::copy_from_slice(&value),
    }
}

/// The smallest table key that is greater than this revision key.
pub(super) fn key_after(last: &[u8]) -> Bytes {
    row_key(Bucket::Key as u8, &[last, &[0]].concat())
}
