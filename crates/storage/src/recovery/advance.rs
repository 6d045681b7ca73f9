//! Brings an engine that is behind the database file up to it, in memory.
//!
//! That is how the member ran before it stopped: the memtable had what the tables lack. A rebuild
//! would take about 90 fsyncs, which on a slow disk outlasts the clients' leases.

use crate::engine::{Engine, LastLevel};
use crate::import::{self, ImportError};
use bytes::Bytes;
use rusd_base::limits::MEMTABLES_BYTES_MAX;
use rusd_bbolt::{Db, Pins};
use rusd_mvcc::BUCKETS;
use rusd_mvcc::backend::{Backend, Batch, Bucket, Op};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// Why the engine must be rebuilt after all.
#[derive(Debug, thiserror::Error)]
pub(super) enum AdvanceError {
    /// A compaction has removed the newest revisions from the file. They would come back.
    #[error("its tables have revisions after the last one of the database file")]
    NewerRevisions,
    #[error("it differs from the database file by more than the memtables hold")]
    TooManyChanges,
    #[error(transparent)]
    Read(#[from] ImportError),
}

/// Gives a just opened engine the rows and the position of the database file at `path`. Writes
/// nothing, except to drop tables whose revisions the file has.
pub(super) fn advance(engine: &Engine, path: &Path, file: &File) -> Result<(), AdvanceError> {
    let level = open_last_level(path, file)?;
    if engine.has_revisions_after(&level).map_err(ImportError::from)? {
        return Err(AdvanceError::NewerRevisions);
    }
    let batch = changes(engine, file, MEMTABLES_BYTES_MAX)?.ok_or(AdvanceError::TooManyChanges)?;
    engine.set_last_level(level).map_err(ImportError::from)?;
    // One batch, so that the tables never get a part of the rows without the position.
    engine.submit(batch);
    Ok(())
}

fn open_last_level(path: &Path, file: &File) -> Result<LastLevel, ImportError> {
    Ok(LastLevel::of(path, Arc::new(file.try_clone()?), &Pins::default())?)
}

/// The batch that makes all buckets but `key` equal to the file's. `None` if its keys and values
/// exceed `bytes_max`.
fn changes(engine: &Engine, file: &File, bytes_max: usize) -> Result<Option<Batch>, ImportError> {
    let (db, view) = (Db::open(file)?, engine.view()?);
    let (mut ops, mut bytes) = (Vec::<Op>::new(), 0);
    for (name, bucket) in BUCKETS.into_iter().filter(|(_, bucket)| *bucket != Bucket::Key) {
        let mut old_rows = view
            .rows(bucket)
            .filter(|row| !row.as_ref().is_ok_and(|(key, _)| import::is_position_row(bucket, key)));
        let mut new_rows = import::state_rows(&db, name, bucket)?;
        let (mut old, mut new) = (old_rows.next().transpose()?, new_rows.next().transpose()?);
        // Both ascend, so the lower key is missing from the other side.
        while let Some(key) = old.iter().chain(&new).map(|(key, _)| key).min().cloned() {
            let value_at = |row: &Option<(Bytes, Bytes)>| {
                row.as_ref().filter(|row| row.0 == key).map(|row| row.1.clone())
            };
            let (before, after) = (value_at(&old), value_at(&new));
            if before.is_some() {
                old = old_rows.next().transpose()?;
            }
            if after.is_some() {
                new = new_rows.next().transpose()?;
            }
            if before != after {
                bytes += key.len() + after.as_ref().map_or(0, Bytes::len);
                ops.push((bucket, key, after));
            }
            if bytes > bytes_max {
                return Ok(None);
            }
        }
    }
    let (revision, (consistent_index, term)) =
        (import::newest_revision(&db)?, import::position(file)?);
    Ok(Some(Batch { ops, consistent_index, term, revision, ..Batch::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{batch, meta, new_engine, open, revision_key};
    use rusd_bbolt::testing::{self, Rows};
    use std::os::unix::fs::FileExt as _;

    fn leases(rows: &[(u8, u8)]) -> Rows {
        rows.iter().map(|&(id, value)| (vec![id], vec![value])).collect()
    }

    fn revisions(numbers: &[u64]) -> Rows {
        numbers.iter().map(|&number| (revision_key(number), vec![1])).collect()
    }

    /// An engine whose tables have entry 5, four leases, an alarm and the revisions 2 to 5.
    fn stopped_engine() -> (tempfile::TempDir, Engine) {
        let (tmp, engine) = new_engine();
        let buckets = [
            (Bucket::Lease, leases(&[(1, 1), (3, 1), (4, 1), (9, 1)])),
            (Bucket::Alarm, vec![(vec![7], vec![])]),
            (Bucket::Key, revisions(&[2, 3, 4, 5])),
        ];
        let ops = buckets.into_iter().flat_map(|(bucket, rows)| {
            rows.into_iter().map(move |(key, value)| (bucket, key.into(), Some(value.into())))
        });
        engine.submit(batch(5, ops.collect()));
        engine.close().unwrap();
        drop(engine);
        let engine = open(&tmp.path().join("fjall")).engine;
        (tmp, engine)
    }

    const NEW_LEASES: [(u8, u8); 4] = [(2, 1), (3, 2), (4, 1), (5, 1)];

    fn database(numbers: &[u64]) -> File {
        let buckets = [("key", revisions(numbers)), ("lease", leases(&NEW_LEASES)), meta(44, 3)];
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&testing::file(1, &buckets), 0).unwrap();
        file
    }

    fn rows(engine: &Engine, bucket: Bucket) -> Rows {
        let rows = engine.view().unwrap().rows(bucket).map(Result::unwrap);
        rows.map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
    }

    #[test]
    fn the_engine_gets_the_rows_of_the_file_wherever_it_stopped() {
        let ((tmp, mut engine), file) = (stopped_engine(), database(&[3, 6, 7]));
        // Killed before the batch reached the tables, and then closed after it did.
        for (flushes, position_on_disk) in [(false, (5, 2)), (true, (44, 3))] {
            advance(&engine, Path::new("db"), &file).unwrap();
            assert_eq!((engine.position(), engine.revision()), ((44, 3), 7));
            assert_eq!(rows(&engine, Bucket::Lease), leases(&NEW_LEASES));
            assert_eq!(rows(&engine, Bucket::Alarm), []);
            assert_eq!(rows(&engine, Bucket::Key), revisions(&[3, 6, 7]));
            if flushes {
                engine.close().unwrap();
            }
            drop(engine);
            engine = open(&tmp.path().join("fjall")).engine;
            assert_eq!(engine.position(), position_on_disk);
            assert!(engine.lacks(None), "the file alone has the revisions");
        }
        assert_eq!(rows(&engine, Bucket::Lease), leases(&NEW_LEASES));
    }

    #[test]
    fn a_revision_compacted_from_the_end_of_the_file_does_not_come_back() {
        let (_tmp, engine) = stopped_engine();
        let result = advance(&engine, Path::new("db"), &database(&[3, 4]));
        assert!(matches!(result, Err(AdvanceError::NewerRevisions)), "{result:?}");
        assert_eq!(engine.position(), (5, 2));
    }

    #[test]
    fn only_changed_rows_count_against_the_bound() {
        let ((_tmp, engine), file) = (stopped_engine(), database(&[6]));
        // Three leases are put, and two leases and the alarm are deleted.
        assert_eq!(changes(&engine, &file, 9).unwrap().unwrap().ops.len(), 6);
        assert!(changes(&engine, &file, 8).unwrap().is_none());
    }
}
