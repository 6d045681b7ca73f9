//! The rows of the database file against those of the engine, both in key order.

use super::super::engine::Engine;
use super::database::{Database, main};
use super::{Check, Result, Verdict, other};
use bytes::Bytes;
use rusd_bbolt::{Direction, Item};
use rusd_mvcc::backend::{Backend as _, Bucket, RowReader as _};
use rusd_mvcc::{BUCKETS, compacted_revision};
use std::cmp::Ordering;
use std::path::Path;

/// Rows between two reports of progress.
const PROGRESS_ROWS: u64 = 4_096;

type Row = (Bytes, Bytes);

/// Compares the rows of a file that the engine's go with, and reports the first of each bucket that
/// differs. A revision that both have must be the same, and the file must have each of the engine's
/// up to its own revision, unless that was compacted. The other buckets have the same rows if both
/// have reached the same entry.
pub(super) fn compare(
    check: &mut Check<'_>,
    dir: &Path,
    engine: &Engine,
    database: &Database<'_>,
) -> Result<()> {
    let (failed, unreadable) = (|error| other(dir, error), |error| other(database.path, error));
    let compacted = compacted_revision(|name| engine.get(Bucket::Meta, name)).map_err(failed)?;
    // Up to here rows may be gone by compaction, or have left the engine for the file.
    let compacted = database.compacted.max(compacted).max(engine.tables_begin());
    // Beyond this revision, one side may not have come.
    let common = database.revision.min(engine.revision());
    let view = engine.view().map_err(failed)?;
    let same_entry = engine.position().0 == database.position.0;
    let (mut rows, mut is_same) = (0, true);
    for (name, bucket) in BUCKETS {
        // `meta` holds positions and marks of compactions, which each side has of its own.
        if bucket == Bucket::Meta || (bucket != Bucket::Key && !same_entry) {
            continue;
        }
        let found = database.db.bucket(name.as_bytes()).map_err(unreadable)?;
        let walk = found.iter().flat_map(|found| database.db.walk(found, Direction::Forward));
        let ours = view.rows(bucket).map(|row| row.map_err(failed));
        let theirs = walk.filter_map(|item| match item {
            Ok(Item::Row(key, value)) => Some(Ok((key, value))),
            Ok(Item::Bucket(..)) => None,
            Err(error) => Some(Err(unreadable(error))),
        });
        let different = differing(ours, theirs, |key, ours| {
            rows += 1;
            if rows % PROGRESS_ROWS == 0 && bucket == Bucket::Key {
                let at = main(key).unwrap_or(0).clamp(0, common);
                check.report.progress("rows", at as u64, common as u64);
            }
            match bucket {
                // A checkpoint drops the tables that it covers, and the engine does not record it.
                Bucket::Key if !ours => main(key).is_ok(),
                Bucket::Key => main(key).is_ok_and(|main| main <= compacted || main > common),
                // A start writes what membership must have left and an older file lacks.
                _ => ours,
            }
        })?;
        if let Some(key) = different {
            let row = format!("bucket {name}, key {key:x}");
            let text = format!("differs from {}; one of them is damaged", database.path.display());
            check.find(Verdict::Damaged, dir, format!("{row}: {text}"));
            is_same = false;
        }
    }
    if is_same {
        let text = format!("{rows} rows compared: the database file and the engine agree");
        check.find(Verdict::Sound, dir, text);
    }
    Ok(())
}

/// The first key that differs and may not: `may_miss` tells whether it may be on one side only,
/// ours or theirs.
fn differing(
    mut ours: impl Iterator<Item = Result<Row>>,
    mut theirs: impl Iterator<Item = Result<Row>>,
    mut may_miss: impl FnMut(&[u8], bool) -> bool,
) -> Result<Option<Bytes>> {
    let (mut a, mut b) = (ours.next().transpose()?, theirs.next().transpose()?);
    loop {
        let (order, key) = match (&a, &b) {
            (None, None) => return Ok(None),
            (Some((key, _)), None) => (Ordering::Less, key),
            (None, Some((key, _))) => (Ordering::Greater, key),
            (Some((a, _)), Some((b, _))) => (a.cmp(b), a.min(b)),
        };
        let miss = may_miss(key, order.is_lt());
        let is_fine = if order.is_eq() { a == b } else { miss };
        if !is_fine {
            return Ok(Some(key.clone()));
        }
        if order.is_le() {
            a = ours.next().transpose()?;
        }
        if order.is_ge() {
            b = theirs.next().transpose()?;
        }
    }
}
