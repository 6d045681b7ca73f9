//! etcd's database file, by itself and against the log.

use super::{Check, Report, Result, Verdict, io};
use crate::import::{self, ImportError};
use rusd_bbolt::{self as bbolt, Db, Direction, Item, Source};
use rusd_raft::log::LogSummary;
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::path::Path;

/// A file that is sound.
pub(super) struct Database<'a> {
    pub path: &'a Path,
    pub db: Db<&'a File>,
    pub totals: bbolt::Totals,
    /// Index and term of the entry it has reached.
    pub position: (u64, u64),
    /// Its newest revision.
    pub revision: i64,
    /// Rows of revisions up to here may be gone.
    pub compacted: i64,
    /// Reports values that a repair has lost, since etcd would serve them as they are. Or empty.
    pub remark: String,
}

/// Tells how much of a file has been read.
struct Watched<'a, 'b> {
    file: &'a File,
    read: Cell<u64>,
    total: u64,
    report: RefCell<&'b mut dyn Report>,
}

impl Source for Watched<'_, '_> {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
        self.read.set(self.read.get() + buf.len() as u64);
        self.report.borrow_mut().progress("database", self.read.get().min(self.total), self.total);
        Source::read_exact_at(&self.file, buf, offset)
    }

    fn len(&self) -> std::io::Result<u64> {
        Source::len(&self.file)
    }
}

pub(super) fn check<'a>(
    check: &mut Check<'_>,
    path: &'a Path,
    file: &'a File,
    log: &LogSummary,
) -> Result<Option<Database<'a>>> {
    let found = match read(check, path, file) {
        Ok(found) => found,
        Err(ImportError::File(bbolt::Error::Io { source, .. })) => return Err(io(path)(source)),
        Err(error) => {
            check.find(Verdict::Damaged, path, reason(error));
            return Ok(None);
        }
    };
    let Database { db, totals, position: (index, term), revision, remark, .. } = &found;
    let is_committed = *index <= log.hard_state.commit;
    if is_committed && *term > 0 && log.term(*index).is_some_and(|logged| logged != *term) {
        let text = format!("has applied entry {index} in term {term}, the log's is another");
        check.find(Verdict::Damaged, path, text);
        return Ok(None);
    }
    let ahead = if is_committed { "" } else { ", ahead of the log's commit index" };
    let (bbolt::Totals { rows, buckets, free_pages, .. }, pages) = (totals, db.meta().pages);
    let text = format!(
        "{rows} rows in {buckets} buckets, {free_pages} of {pages} pages free, up to entry \
         {index}{ahead} and revision {revision}{remark}"
    );
    check.find(Verdict::Sound, path, text);
    Ok(Some(found))
}

/// The error's text for a report, in which nothing is imported.
pub(super) fn reason(error: ImportError) -> String {
    if let ImportError::NotEtcd(reason) = error { reason } else { error.to_string() }
}

/// The first part of a revision's key.
pub(super) fn main(key: &[u8]) -> std::result::Result<i64, String> {
    let main = key.first_chunk::<8>().filter(|_| matches!(key.len(), 17 | 18));
    let main = main.ok_or_else(|| format!("a key of {} bytes is no revision", key.len()))?;
    Ok(i64::from_be_bytes(*main))
}

/// Reads and verifies the whole file.
pub(super) fn read<'a>(
    check: &mut Check<'_>,
    path: &'a Path,
    file: &'a File,
) -> std::result::Result<Database<'a>, ImportError> {
    let db = Db::open(file)?;
    let (total, report) = (db.meta().bytes(), RefCell::new(&mut *check.report));
    let mut lost_values = 0;
    let watched = Db::open(Watched { file, read: Cell::new(0), total, report })?;
    let totals = watched.check_visiting(&mut |bucket, _, row| {
        lost_values += u64::from(bucket == b"key" && rusd_mvcc::unverified::is_marked(row));
    })?;
    let remark = match lost_values {
        0 => String::new(),
        count => format!("; the values of {count} revisions were lost: see rusd salvage"),
    };
    import::require_bucket(&db, "meta")?;
    let (position, meta) = (import::position(file)?, import::rows(file, b"meta")?);
    let compacted = rusd_mvcc::compacted_revision(|name| {
        match meta.iter().find(|(key, _)| key == name).map(|(_, mark)| mark) {
            Some(mark) if mark.len() < size_of::<i64>() => Err(import::wrong_size(name, mark)),
            mark => Ok(mark.cloned()),
        }
    })?;
    // A backup without the store has no bucket of keys.
    let newest = db.bucket(b"key")?.and_then(|keys| db.walk(&keys, Direction::Backward).next());
    let revision = match newest.transpose()? {
        Some(Item::Row(key, _)) => main(&key).map_err(ImportError::NotEtcd)?,
        Some(Item::Bucket(..)) => return Err(ImportError::NotEtcd("a bucket among keys".into())),
        None => 0,
    };
    Ok(Database { path, db, totals, position, revision, compacted, remark })
}
