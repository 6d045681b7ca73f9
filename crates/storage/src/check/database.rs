//! etcd's database file, by itself and against the log.

use super::super::wal::Inspected;
use super::{Check, Report, Result, Verdict, io};
use rusd_bbolt::{self as bbolt, Db, Direction, Item, Source};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

/// A file that is sound.
pub(super) struct Database<'a> {
    pub path: PathBuf,
    pub file: &'a File,
    pub db: Db<&'a File>,
    /// The entry it has reached.
    pub index: u64,
    /// Its newest revision.
    pub revision: i64,
    /// Rows of revisions up to here may be gone.
    pub compacted: i64,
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
    path: &Path,
    file: &'a File,
    log: &Inspected,
) -> Result<Option<Database<'a>>> {
    let found = match read(check, file) {
        Ok(found) => found,
        Err(Unusable::File(bbolt::Error::Io { source, .. })) => return Err(io(path)(source)),
        Err(Unusable::File(error)) => {
            check.find(Verdict::Damaged, path, error.to_string());
            return Ok(None);
        }
        Err(Unusable::Rows(reason)) => {
            check.find(Verdict::Damaged, path, reason);
            return Ok(None);
        }
    };
    let remark = found.lost_values_remark();
    let Contents { db, totals, meta, revision, .. } = found;
    let number = |name: &str| meta.get(name).copied().unwrap_or(0);
    let (index, term) = (number("consistent_index"), number("term"));
    let commit = log.hard_state.commit;
    if index <= commit && term > 0 && log.term(index).is_some_and(|found| found != term) {
        let text = format!("has applied entry {index} in term {term}, the log's is another");
        check.find(Verdict::Damaged, path, text);
        return Ok(None);
    }
    let ahead = if index > commit { ", ahead of the log's commit index" } else { "" };
    let text = format!(
        "{} rows in {} buckets, {} of {} pages free, up to entry {index}{ahead} and revision \
         {revision}{remark}",
        totals.rows,
        totals.buckets,
        totals.free_pages,
        db.meta().pages
    );
    check.find(Verdict::Sound, path, text);
    let compacted = compacted(&meta);
    Ok(Some(Database { path: path.to_owned(), file, db, index, revision, compacted }))
}

/// Up to which revision rows may be gone.
fn compacted(meta: &BTreeMap<String, u64>) -> i64 {
    let number = |name: &str| meta.get(name).copied().unwrap_or(0);
    number("scheduledCompactRev").max(number("finishedCompactRev")) as i64
}

/// Why a file is not to be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unusable {
    /// It is not what bbolt writes.
    #[error(transparent)]
    File(bbolt::Error),
    /// Nor what etcd does.
    #[error("{0}")]
    Rows(String),
}

impl From<bbolt::Error> for Unusable {
    fn from(error: bbolt::Error) -> Unusable {
        Unusable::File(error)
    }
}

/// The first part of a revision's key.
pub(super) fn main(key: &[u8]) -> std::result::Result<i64, String> {
    let main = key.first_chunk::<8>().filter(|_| matches!(key.len(), 17 | 18));
    let main = main.ok_or_else(|| format!("a key of {} bytes is no revision", key.len()))?;
    Ok(i64::from_be_bytes(*main))
}

/// What a pass over a whole database file has found.
pub(super) struct Contents<'a> {
    pub db: Db<&'a File>,
    pub totals: bbolt::Totals,
    /// The numbers in the bucket `meta`.
    pub meta: BTreeMap<String, u64>,
    /// The newest revision.
    pub revision: i64,
    /// How many revisions a repair has marked as unverified.
    lost_values: u64,
}

impl Contents<'_> {
    /// An addition to the report, since etcd would serve these values as they are. Empty for none.
    pub fn lost_values_remark(&self) -> String {
        match self.lost_values {
            0 => String::new(),
            count => format!("; the values of {count} revisions were lost: see rusd salvage"),
        }
    }
}

/// Reads and verifies the whole file.
pub(super) fn read<'a>(
    check: &mut Check<'_>,
    file: &'a File,
) -> std::result::Result<Contents<'a>, Unusable> {
    let db = Db::open(file)?;
    let total = u64::from(db.meta().page_bytes) * db.meta().pages;
    let report = RefCell::new(&mut *check.report);
    let mut lost_values = 0;
    let watched = Db::open(Watched { file, read: Cell::new(0), total, report })?;
    let totals = watched.check_visiting(&mut |bucket, _, row| {
        lost_values += u64::from(bucket == b"key" && rusd_mvcc::unverified::is_marked(row));
    })?;
    let missing = || Unusable::Rows("there is no bucket meta".to_owned());
    let numbers = db.bucket(b"meta")?.ok_or_else(missing)?;
    let mut meta = BTreeMap::new();
    for item in db.walk(&numbers, Direction::Forward) {
        let Item::Row(key, value) = item? else { continue };
        let name = String::from_utf8_lossy(&key).into_owned();
        let number = match name.as_str() {
            "consistent_index" | "term" => value.get(..8).filter(|_| value.len() == 8),
            // A revision: its first part is what counts.
            "scheduledCompactRev" | "finishedCompactRev" => value.get(..8),
            _ => continue,
        };
        let Some(number) = number.and_then(|bytes| bytes.try_into().ok()) else {
            return Err(Unusable::Rows(format!("{name} has {} bytes", value.len())));
        };
        meta.insert(name, u64::from_be_bytes(number));
    }
    // A backup without the store has no bucket of keys.
    let keys = db.bucket(b"key")?;
    let newest = keys.and_then(|keys| db.walk(&keys, Direction::Backward).next());
    let revision = match newest {
        Some(Ok(Item::Row(key, _))) => main(&key).map_err(Unusable::Rows)?,
        Some(Ok(Item::Bucket(..))) => return Err(Unusable::Rows("a bucket among keys".to_owned())),
        Some(Err(error)) => return Err(error.into()),
        None => 0,
    };
    Ok(Contents { db, totals, meta, revision, lost_values })
}
