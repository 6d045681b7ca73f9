//! Compaction: rows that no revision above the compacted one can see go away, in batches. A batch
//! has two parts: any thread may look at the rows, since those at or below the compacted revision
//! change only by compaction; the writer then takes the rows out.

use crate::backend::{BackendError, Bucket, Op};
use crate::contents::{Contents, KvHash};
use crate::hash::{HASHES_MAX, Hasher};
use crate::row::{Row, main_revision, parse_revision_key, revision_key};
use crate::version_chain::Older;
use bytes::Bytes;
use rusd_base::ids::Revision;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Whether a compaction still has rows to look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactProgress {
    /// Every scheduled compaction is finished.
    Done,
    /// Call again.
    More,
    /// The look was into a store whose place another has taken since: it means nothing.
    Void,
}

/// Versions that a compaction has removed from the index. A key may have many, so the writer leaves
/// it to another thread to drop them.
#[derive(Default)]
pub struct RemovedVersions(pub(crate) Vec<Arc<Older>>);

impl RemovedVersions {
    /// Whether there is nothing to drop.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Meta row of the newest compaction that was asked for.
pub const SCHEDULED: &[u8] = b"scheduledCompactRev";
/// Meta row of the newest compaction that is complete.
pub const FINISHED: &[u8] = b"finishedCompactRev";

/// Up to which revision rows may be gone, finished or not: 0 before the first compaction. `mark`
/// gives a row of bucket Meta.
pub fn compacted_revision<E>(
    mut mark: impl FnMut(&'static [u8]) -> Result<Option<Bytes>, E>,
) -> Result<i64, E> {
    let revision = |mark: Option<Bytes>| mark.map_or(0, |mark| main_revision(&mark));
    Ok(revision(mark(SCHEDULED)?).max(revision(mark(FINISHED)?)))
}

/// One scheduled compaction.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) revision: i64,
    previous: i64,
    /// Whether the hash covers all since the compaction before: not after an interruption.
    hash_is_whole: bool,
    progress: Option<Progress>,
}

#[derive(Debug)]
struct Progress {
    hasher: Hasher,
    next: Bytes,
}

/// What a step found to do.
pub(crate) struct Step {
    /// Changes for the engine.
    pub(crate) ops: Vec<Op>,
    /// User keys whose history ends at the job's revision, and whether its newest version stays.
    pub(crate) trims: Vec<(Bytes, bool)>,
    /// Whether the job is complete.
    pub(crate) finished: bool,
    /// The hash over all that the job left, if it is complete and has seen all.
    pub(crate) hash: Option<KvHash>,
}

/// A scan of a compaction's next rows. It may wait for the disk, so any thread can run it; the
/// writer takes its result in `compacted`.
pub struct CompactionScan {
    pub(crate) job: Job,
    pub(crate) shared: Arc<Contents>,
    pub(crate) limit: usize,
}

/// What a [`CompactionScan`] found.
pub struct ScanResult {
    pub(crate) job: Job,
    pub(crate) shared: Arc<Contents>,
    pub(crate) step: Result<Step, BackendError>,
}

impl ScanResult {
    /// The revision that is compacted.
    pub fn revision(&self) -> i64 {
        self.job.revision
    }
}

impl CompactionScan {
    /// Reads up to the limit of rows.
    pub fn run(mut self) -> ScanResult {
        let step = self.job.step(&self.shared, self.limit);
        ScanResult { job: self.job, shared: self.shared, step }
    }
}

impl Job {
    pub(crate) fn new(revision: i64, previous: i64, hash_is_whole: bool) -> Self {
        Self { revision, previous, hash_is_whole, progress: None }
    }

    /// Looks at up to `limit` rows. What it found must be done before the next call.
    fn step(&mut self, shared: &Contents, limit: usize) -> Result<Step, BackendError> {
        let (revision, previous) = (self.revision, self.previous);
        let progress = self.progress.get_or_insert_with(|| Progress {
            hasher: Hasher::new(previous, shared.index.any_at(revision, true)),
            next: Bytes::new(),
        });
        let limit = limit.max(1);
        let mut step = Step { ops: Vec::new(), trims: Vec::new(), finished: false, hash: None };
        let end = revision_key(Revision { main: revision + 1, sub: 0 });
        let mut seen = 0;
        let mut next = None;
        let from = progress.next.clone();
        shared.backend.try_scan(Bucket::Key, &from, Some(&end), &mut |key, value| {
            if seen == limit {
                next = Some(Bytes::copy_from_slice(key));
                return Ok(ControlFlow::Break(()));
            }
            seen += 1;
            let at @ (row, tombstone) = parse_revision_key(key)?;
            let user_key = Row::parse(value)?.key;
            let (newest, is_only) = match shared.index.find_only(user_key, revision) {
                Some((found, is_only)) if found.revision == row => (true, is_only),
                // A start does not index a deletion whose key has no other row, as an interrupted
                // compaction may leave it. It stays all the same.
                found => {
                    let is_indexed =
                        found.is_some_and(|(found, _)| found.revision.main == revision);
                    (tombstone && row.main == revision && !is_indexed, false)
                }
            };
            let keep = newest && (!tombstone || row.main == revision);
            // Most keys have not changed since the last compaction, and need no work by the writer.
            if newest && !(keep && is_only) {
                step.trims.push((Bytes::copy_from_slice(user_key), keep));
            }
            if !keep {
                step.ops.push((Bucket::Key, Bytes::copy_from_slice(key), None));
            }
            progress.hasher.row(key, value, at, || Ok(keep))?;
            Ok(ControlFlow::Continue(()))
        })?;
        match next {
            Some(next) => progress.next = next,
            None => {
                step.finished = true;
                step.ops.push(meta(FINISHED, revision));
                // As in etcd, even a compaction of revision 0 is remembered, although 0 then stops
                // to mean "now" for HashKV: members must agree.
                if self.hash_is_whole {
                    let hash = progress.hasher.sum();
                    step.hash = Some(KvHash { hash, revision, compact_revision: previous });
                }
            }
        }
        Ok(step)
    }
}

/// A Meta row that holds a revision.
pub(crate) fn meta(name: &'static [u8], revision: i64) -> Op {
    let value = revision_key(Revision { main: revision, sub: 0 });
    (Bucket::Meta, Bytes::from_static(name), Some(Bytes::copy_from_slice(&value)))
}

/// Writer only.
pub(crate) fn remember(shared: &Contents, hash: KvHash) {
    let mut hashes = shared.hashes.load().as_ref().clone();
    hashes.push(hash);
    hashes.sort_by_key(|h| h.revision);
    let surplus = hashes.len().saturating_sub(HASHES_MAX);
    hashes.drain(..surplus);
    shared.hashes.store(Arc::new(hashes));
}
