//! Import: an engine that rests on etcd's database file. Its revisions stay where they are; the few
//! rows of all other buckets are copied.

use super::engine::{Engine, LastLevel};
use super::file_identity::{Fingerprint, FingerprintError};
use bytes::Bytes;
use rusd_base::clock::{Clock, SystemClock};
use rusd_bbolt::{self as bbolt, Db, Direction, Item, Pins};
use rusd_cluster::members::Member;
use rusd_cluster::version::STORAGE_VERSION;
use rusd_mvcc::BUCKETS;
use rusd_mvcc::backend::{Backend, BackendError, Batch, Bucket};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Bytes of rows that go to the engine at a time.
const BATCH_BYTES: usize = 1024 * 1024;

/// Rows of the index and term that a file has reached.
pub(crate) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(crate) const TERM: &[u8] = b"term";

/// Why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// It is not what bbolt writes.
    #[error(transparent)]
    File(#[from] bbolt::Error),
    /// Its state cannot be told.
    #[error(transparent)]
    Fingerprint(#[from] FingerprintError),
    #[error(transparent)]
    Engine(#[from] BackendError),
    /// The system refused.
    #[error("import: {0}")]
    Io(#[from] io::Error),
    /// bbolt wrote it, but not for etcd.
    #[error("import: {0}")]
    NotEtcd(String),
}

/// Whether a file is looked through before it is relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// It needs no verification: rusd wrote it last, or checked it when it was received.
    Known,
    /// Anybody may have.
    Unknown,
    /// Anybody may have, and [`verify`] has looked it through.
    Verified,
}

/// Lets an empty engine rest on the file at `path`, and leaves the file's fingerprint and its
/// position in the log there with the last of its other rows. Memory is bounded by the engine's
/// memtables.
pub fn import(path: &Path, file: &File, trust: Trust, engine: &Engine) -> Result<(), ImportError> {
    let begun = SystemClock.now();
    let origin = Fingerprint::of(file)?.whole();
    let db = Db::open(file)?;
    let bytes = db.meta().bytes();
    if trust == Trust::Unknown {
        verify(file)?;
    }
    let (mut pending, mut pending_bytes) = (Vec::new(), 0);
    let (revision, (index, term)) = (newest_revision(&db)?, position(file)?);
    for (name, bucket) in BUCKETS.into_iter().filter(|(_, bucket)| *bucket != Bucket::Key) {
        for row in state_rows(&db, name, bucket)? {
            let (key, value) = row?;
            pending_bytes += key.len() + value.len();
            pending.push((bucket, key, Some(value)));
            if pending_bytes >= BATCH_BYTES {
                pending_bytes = 0;
                // Only the last batch has a position.
                engine.submit(Batch { ops: std::mem::take(&mut pending), ..Batch::default() });
            }
        }
    }
    let last_level = LastLevel::of(path, Arc::new(file.try_clone()?), &Pins::default())?;
    engine.set_last_level(last_level)?;
    let last = Batch { ops: pending, consistent_index: index, term, revision, ..Batch::default() };
    engine.submit_origin(last, origin)?;
    let took = SystemClock.now().duration_since(begun);
    if trust == Trust::Known {
        tracing::info!("consistent-index" = index, ?took, "the engine goes on from its file");
    } else {
        tracing::info!(bytes, "consistent-index" = index, ?took, "imported etcd's database");
    }
    Ok(())
}

/// Whether the engine writes this row itself, with each batch.
pub(crate) fn is_position_row(bucket: Bucket, key: &[u8]) -> bool {
    bucket == Bucket::Meta && [CONSISTENT_INDEX, TERM].contains(&key)
}

/// The rows of a bucket that the engine keeps a copy of, in key order; none if it is missing.
pub(crate) fn state_rows<'a>(
    db: &'a Db<&File>,
    name: &'a str,
    bucket: Bucket,
) -> Result<impl Iterator<Item = Result<(Bytes, Bytes), ImportError>> + 'a, ImportError> {
    let items = db.bucket(name.as_bytes())?.map(|found| db.walk(&found, Direction::Forward));
    Ok(items.into_iter().flatten().filter_map(move |item| match item {
        Ok(Item::Row(key, value)) => (!is_position_row(bucket, &key)).then_some(Ok((key, value))),
        Ok(_) => Some(Err(ImportError::NotEtcd(format!("bucket {name} holds a bucket")))),
        Err(error) => Some(Err(error.into())),
    }))
}

/// Reads every page of a file that is about to be imported.
pub fn verify(file: &File) -> Result<(), ImportError> {
    let db = Db::open(file)?;
    tracing::info!(bytes = db.meta().bytes(), "importing etcd's database: checking it");
    db.check()?;
    require_bucket(&db, "meta")
}

pub(crate) fn require_bucket(db: &Db<&File>, name: &str) -> Result<(), ImportError> {
    let missing = || ImportError::NotEtcd(format!("there is no bucket {name}"));
    db.bucket(name.as_bytes())?.map(drop).ok_or_else(missing)
}

/// Whether no entry was ever applied to the file. etcd creates such a file before it joins a
/// cluster, and leaves it if that fails.
pub fn is_blank(file: &File) -> bool {
    let has_nothing = || -> Result<bool, ImportError> {
        Ok(consistent_index(file)? == 0
            && newest_revision(&Db::open(file)?)? == 0
            && rows(file, b"members")?.is_empty())
    };
    file.metadata().is_ok_and(|found| found.len() == 0) || has_nothing().unwrap_or(false)
}

/// Checks the file as a whole, as an import does: the raft index that it has reached.
pub fn check(file: &File) -> Result<u64, ImportError> {
    let db = Db::open(file)?;
    db.check()?;
    require_bucket(&db, "key")?;
    require_bucket(&db, "meta")?;
    consistent_index(file)
}

/// That of a file's highest revision key; 0 without any, as in a backup without the store
/// (`etcdctl backup`).
pub(crate) fn newest_revision<S: bbolt::Source>(db: &Db<S>) -> Result<i64, ImportError> {
    let Some(keys) = db.bucket(b"key")? else { return Ok(0) };
    let Some(last) = db.last_key(&keys)? else { return Ok(0) };
    let main = last.first_chunk().map(|main| i64::from_be_bytes(*main));
    let wrong = || format!("a key of {} bytes is no revision", last.len());
    main.ok_or_else(|| ImportError::NotEtcd(wrong()))
}

/// The raft index that a file has reached: what its row says, 0 without one.
pub fn consistent_index(file: &File) -> Result<u64, ImportError> {
    position(file).map(|(index, _)| index)
}

/// Index and term of the newest entry that a file has, 0 without such a row.
pub fn position(file: &File) -> Result<(u64, u64), ImportError> {
    let (mut index, mut term) = (0, 0);
    for (key, value) in rows(file, b"meta")? {
        let number = match &key[..] {
            CONSISTENT_INDEX => &mut index,
            TERM => &mut term,
            _ => continue,
        };
        *number = u64::from_be_bytes(value[..].try_into().map_err(|_| wrong_size(&key, &value))?);
    }
    Ok((index, term))
}

pub(crate) fn wrong_size(key: &[u8], value: &[u8]) -> ImportError {
    ImportError::NotEtcd(format!("{} has {} bytes", key.escape_ascii(), value.len()))
}

/// The version of etcd that has written a file, such as `3.6.0`; none before 3.6 (etcd v3.6.17
/// `storage/schema/schema.go`).
pub fn storage_version(file: &File) -> Result<Option<String>, ImportError> {
    let row = rows(file, b"meta")?.into_iter().find(|(key, _)| key == STORAGE_VERSION);
    Ok(row.map(|(_, value)| String::from_utf8_lossy(&value).into_owned()))
}

/// The members as a file has them, by id.
pub fn members(file: &File) -> Result<BTreeMap<u64, Member>, ImportError> {
    let rows = rows(file, b"members")?.into_iter().map(|(key, row)| {
        let member = serde_json::from_slice::<Member>(&row);
        let member = member.map_err(|e| ImportError::NotEtcd(format!("member {key:?}: {e}")))?;
        Ok((member.id, member))
    });
    rows.collect()
}

/// The rows of a bucket that is known to be small; none if it is not there.
pub fn rows(file: &File, bucket: &[u8]) -> Result<Vec<(Bytes, Bytes)>, ImportError> {
    let db = Db::open(file)?;
    let Some(bucket) = db.bucket(bucket)? else { return Ok(Vec::new()) };
    let mut rows = Vec::new();
    for item in db.walk(&bucket, Direction::Forward) {
        if let Item::Row(key, value) = item? {
            rows.push((key, value));
        }
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{meta, new_engine, open, revision_key};
    use rusd_bbolt::testing::{self, Rows};
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::FileExt;

    fn import(file: &File, engine: &Engine) -> Result<(), ImportError> {
        super::import(Path::new("db"), file, Trust::Unknown, engine)
    }

    fn file(buckets: &[(&str, Rows)]) -> File {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&testing::file(1, buckets), 0).unwrap();
        file
    }

    fn keys(count: u64) -> (&'static str, Rows) {
        ("key", (2..2 + count).map(|n| (revision_key(n), vec![n as u8; 700])).collect())
    }

    fn count(engine: &Engine, bucket: Bucket) -> usize {
        engine.view().unwrap().rows(bucket).map(Result::unwrap).count()
    }

    #[test]
    fn an_import_brings_rows_position_and_fingerprint() {
        let (tmp, filled) = new_engine();
        let lease = vec![(vec![0; 8], vec![1])];
        let db = file(&[keys(9_000), ("lease", lease), meta(44, 3), ("other", vec![])]);
        assert_eq!(filled.origin(), None);
        import(&db, &filled).unwrap();
        assert_eq!((filled.position(), filled.revision()), ((44, 3), 9_001));
        filled.close().unwrap();
        drop(filled);
        let filled = open(&tmp.path().join("fjall")).engine;
        assert_eq!((filled.position(), filled.revision()), ((44, 3), 9_001));
        assert!(filled.lacks(None) && count(&filled, Bucket::Key) == 0);
        let same = Arc::new(db.try_clone().unwrap());
        let last_level = LastLevel::of(Path::new("db"), same, &Pins::default()).unwrap();
        assert!(!filled.lacks(Some(&last_level)));
        filled.set_last_level(last_level).unwrap();
        let rows = [Bucket::Key, Bucket::Lease, Bucket::Meta].map(|bucket| count(&filled, bucket));
        assert_eq!(rows, [9_000, 1, 2]);
        let origin = Fingerprint::of(&db).unwrap().whole();
        assert_eq!(filled.origin(), Some(origin.clone()));
        let same = File::open(format!("/proc/self/fd/{}", db.as_raw_fd())).unwrap();
        assert_eq!(Fingerprint::of(&same).unwrap().whole(), origin);
        // As after one transaction more.
        db.write_all_at(&7u64.to_le_bytes(), 4096 + 16 + 48).unwrap();
        assert_ne!(Fingerprint::of(&db).unwrap().whole(), origin);
    }

    #[test]
    fn a_backup_without_the_store_is_empty() {
        let (_tmp, filled) = new_engine();
        let db = file(&[("members", vec![]), meta(44, 3)]);
        import(&db, &filled).unwrap();
        assert_eq!((filled.position(), filled.revision()), ((44, 3), 0));
    }

    #[test]
    fn what_is_not_etcds_is_refused_and_leaves_no_fingerprint() {
        let short = vec![(b"consistent_index".to_vec(), vec![1])];
        let odd = vec![(b"odd".to_vec(), vec![1])];
        let cases = [
            (vec![keys(5)], "no bucket meta"),
            (vec![keys(5), ("meta", short)], "consistent_index has 1 bytes"),
            (vec![("key", odd), meta(44, 3)], "no revision"),
        ];
        for (buckets, reason) in cases {
            let (_tmp, filled) = new_engine();
            let error = import(&file(&buckets), &filled).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
            filled.flush().unwrap();
            assert_eq!((filled.origin(), filled.position()), (None, (0, 0)));
        }
    }

    #[test]
    fn a_damaged_file_is_refused_before_anything_is_copied() {
        let (_tmp, filled) = new_engine();
        let db = file(&[keys(9_000), meta(44, 3)]);
        let pages = db.metadata().unwrap().len() / 4096;
        db.write_all_at(&[0xff; 30], (pages / 2) * 4096 + 8).unwrap();
        let error = import(&db, &filled).unwrap_err().to_string();
        assert!(error.starts_with(&format!("bbolt: page {}: ", pages / 2)), "{error}");
        assert_eq!(count(&filled, Bucket::Key), 0);
    }
}
