//! What the writer and the readers of the store share.

use crate::backend::{Backend, BackendError, Bucket};
use crate::cache::RowCache;
use crate::counts::Counts;
use crate::index::Index;
use crate::row::revision_key;
use arc_swap::ArcSwap;
use bytes::Bytes;
use rusd_base::ids::Revision;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// The hash of all rows up to a revision, after a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    pub hash: u32,
    pub revision: i64,
    /// What was compacted then.
    pub compact_revision: i64,
}

/// Summary of the saved parts of the key index (`index_checkpoint.rs`).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IndexCheckpoint {
    pub(crate) parts: usize,
    /// The revision at which the newest part begins, and a start goes on; 0 without a part.
    pub(crate) from: i64,
    /// Bytes of the first one, and of the others.
    pub(crate) first: u64,
    pub(crate) others: u64,
    /// Changes that the store had counted when the newest was begun.
    pub(crate) changes: u64,
}

/// Where readers find the store. Another one takes its place when the member gets a leader's
/// snapshot.
pub(crate) type Slot = ArcSwap<Contents>;

/// What the writer and the readers share.
pub(crate) struct Contents {
    pub(crate) index: Index,
    pub(crate) cache: RowCache,
    pub(crate) backend: Arc<dyn Backend>,
    /// Newest revision that readers may see. Stored after everything it covers.
    pub(crate) revision: AtomicI64,
    /// Newest compacted revision, −1 before the first. Stored before anything is dropped.
    pub(crate) compacted: AtomicI64,
    /// Newest revision whose compaction has begun to drop keys from the index. It lags `compacted`
    /// while a compaction waits for its turn.
    pub(crate) purged: AtomicI64,
    /// Hashes that finished compactions computed on the way, oldest first.
    pub(crate) hashes: ArcSwap<Vec<KvHash>>,
    /// Size of etcd's file with these rows, and the part in use.
    pub(crate) on_disk: AtomicU64,
    pub(crate) in_use: AtomicU64,
    pub(crate) counts: Arc<Counts>,
    /// The parts of the index that a start would find.
    pub(crate) saved: ArcSwap<IndexCheckpoint>,
}

impl Contents {
    /// Newest compacted revision, −1 before the first.
    pub(crate) fn compact_revision(&self) -> i64 {
        self.compacted.load(Ordering::Acquire)
    }

    /// The stored row of a version.
    pub(crate) fn row(&self, revision: Revision) -> Result<Bytes, BackendError> {
        self.backend.get(Bucket::Key, &revision_key(revision))?.ok_or_else(|| no_row(revision))
    }
}

/// The index names a row that the engine lacks.
pub(crate) fn no_row(revision: Revision) -> BackendError {
    BackendError(format!("no row for revision {}/{}", revision.main, revision.sub))
}
