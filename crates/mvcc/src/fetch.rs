//! Rows of versions that the index has found: out of the cache, or of the engine in as few passes
//! as it takes.

use crate::backend::{BackendError, Bucket, RowReader};
use crate::cache::SMALL_ROW_BYTES_MAX;
use crate::contents::{Contents, no_row};
use crate::row::{Change, revision_key};
use crate::version_chain::KeyVersion;
use bytes::Bytes;
use rusd_base::ids::Revision;
use std::ops::ControlFlow;

/// Rows this close to each other in the history are read in one pass, which looks at those between
/// them, too: a look costs a fifth of a search, more for large rows.
const PASS_GAP_MAX: i64 = 2;
/// Fewer rows are searched one by one.
const PASS_ROWS_MIN: usize = 16;
/// Looks in vain after which a pass ends: one revision can delete a million keys.
const PASS_MISSES_MAX: usize = 16;

/// Rows read at once of which all go to the cache. Of more, only small ones that have room there:
/// they would push those out that are read often.
const CACHED_ROWS_MAX: usize = 1000;

impl Contents {
    /// The rows of these versions, in their order. `from` has those that neither the cache has nor
    /// `uncommitted` gives. `total` is the number of rows in the whole response.
    pub(super) fn rows(
        &self,
        from: &dyn RowReader,
        versions: &[KeyVersion],
        total: usize,
        uncommitted: impl Fn(Revision) -> Option<Bytes>,
    ) -> Result<Vec<Bytes>, BackendError> {
        let mut cold: Vec<(Revision, usize)> = Vec::new();
        let mut rows: Vec<Bytes> = Vec::with_capacity(versions.len());
        for (at, KeyVersion { revision, .. }) in versions.iter().enumerate() {
            let row = self.cache.get(*revision).or_else(|| uncommitted(*revision));
            rows.push(row.unwrap_or_else(|| {
                cold.push((*revision, at));
                Bytes::new()
            }));
        }
        // The rows of the engine lie in revision order.
        cold.sort_unstable();
        let is_cached = total <= CACHED_ROWS_MAX || !cold.is_empty() && self.cache.has_room();
        let is_near =
            |a: &(Revision, usize), b: &(Revision, usize)| b.0.main - a.0.main <= PASS_GAP_MAX;
        for near in cold.chunk_by(is_near).filter(|near| near.len() >= PASS_ROWS_MIN) {
            read_pass(from, near, &mut rows)?;
        }
        read_others(from, &cold, &mut rows)?;
        if is_cached {
            cold.retain(|(_, at)| {
                total <= CACHED_ROWS_MAX || rows[*at].len() <= SMALL_ROW_BYTES_MAX
            });
            cold.iter().for_each(|(revision, at)| self.cache.insert_copy(*revision, &rows[*at]));
        }
        Ok(rows)
    }
}

/// Reads the rows that are still missing, in revision order.
fn read_others(
    from: &dyn RowReader,
    cold: &[(Revision, usize)],
    rows: &mut [Bytes],
) -> Result<(), BackendError> {
    let missing = cold.iter().filter(|(_, at)| rows[*at].is_empty());
    let missing: Vec<_> = missing.map(|row| (revision_key(row.0), row)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let keys: Vec<&[u8]> = missing.iter().map(|(key, _)| &key[..]).collect();
    for ((_, (revision, at)), row) in missing.iter().zip(from.revisions(&keys)?) {
        rows[*at] = row.ok_or_else(|| no_row(*revision))?;
    }
    Ok(())
}

/// Reads rows that lie near each other, in revision order. Leaves out some if there is much between
/// them.
fn read_pass(
    from: &dyn RowReader,
    near: &[(Revision, usize)],
    rows: &mut [Bytes],
) -> Result<(), BackendError> {
    let mut wanted = near.iter().map(|(revision, at)| (revision_key(*revision), *at)).peekable();
    let (Some((first, _)), Some((last, _))) = (wanted.peek().copied(), near.last()) else {
        return Ok(());
    };
    let to = revision_key(Revision { sub: last.sub + 1, ..*last });
    let mut misses = 0;
    from.scan(Bucket::Key, &first, Some(&to), &mut |key, row| {
        match wanted.next_if(|(wanted, _)| wanted == key) {
            Some((_, at)) => {
                rows[at] = row.clone();
                misses = 0;
            }
            None => misses += 1,
        }
        if misses > PASS_MISSES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })
}

/// The row of a version that the open transaction made, as revision `current`: the engine lacks it.
pub(super) fn row_in_open_txn(
    changes: &[Change],
    current: i64,
    revision: Revision,
) -> Option<Bytes> {
    let change = usize::try_from(revision.sub).ok().and_then(|sub| changes.get(sub));
    change.filter(|_| revision.main == current).map(|change| change.row.clone())
}
