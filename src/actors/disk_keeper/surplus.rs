//! The one account of the surplus: the files that rusd keeps and an etcd would not.
//!
//! | Surplus | Given up by |
//! |---|---|
//! | WAL segments beyond `--max-wals`, for members that are behind | RaftActor |
//! | WAL segments that wait for a checkpoint; the saved key index | The checkpointer |
//! | Stores that a repair has made redundant | This module |
//!
//! Each owner acts while `PublishedDisk::is_space_low`, which only this module decides.

use crate::actors::node_state::{PublishedDisk, Publisher};
use rusd_mvcc::Reader;
use rusd_storage::wal::Trimmer;
use rusd_storage::{quarantine, space};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Between two searches for redundant stores while space stays low.
const QUARANTINE_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the WAL has let go of a segment its space may still be taken.
const DELETION_TIME: Duration = Duration::from_secs(1);

/// The files of a member that DiskKeeper looks after.
#[derive(Clone)]
pub(crate) struct MemberFiles {
    /// `member` in the data directory.
    pub(crate) member_dir: PathBuf,
    pub(crate) wal: Trimmer,
    /// `--max-wals`; `None`: all.
    pub(crate) segments_kept: Option<usize>,
    /// For the size of the database.
    pub(crate) reader: Reader,
}

/// See the module.
pub(super) struct Surplus {
    files: MemberFiles,
    quarantine_checked_at: Option<Instant>,
    /// When the WAL last had more segments than `--max-wals`.
    wal_long_at: Option<Instant>,
}

impl Surplus {
    pub(super) fn new(files: MemberFiles) -> Surplus {
        Surplus { files, quarantine_checked_at: None, wal_long_at: None }
    }

    pub(super) fn files(&self) -> &MemberFiles {
        &self.files
    }

    /// Publishes whether space is low, on the WAL's disk or on that of `database_dir`, which may
    /// have to take a leader's snapshot of `snapshot_bytes`. Returns whether other threads may be
    /// about to free some.
    pub(super) fn check(
        &mut self,
        now: Instant,
        (database_dir, snapshot_bytes): (&Path, u64),
        shared: &Publisher<PublishedDisk>,
    ) -> bool {
        let MemberFiles { member_dir, wal, segments_kept, reader } = &self.files;
        let copy_bytes = reader.size_in_use_bytes().max(snapshot_bytes);
        let is_low = !space::affords_surplus(database_dir, copy_bytes)
            || !space::affords_surplus(wal.dir(), 0);
        if is_low && !shared.disk.is_space_low() {
            tracing::info!("disk space is low: keeping no more files than etcd would");
        }
        shared.publish_space_low(is_low);
        if !is_low {
            self.quarantine_checked_at = None;
            return false;
        }
        if self.quarantine_checked_at.is_none_or(|at| now - at >= QUARANTINE_INTERVAL) {
            self.quarantine_checked_at = Some(now);
            if let Err(error) = quarantine::remove_redundant(member_dir, 0) {
                tracing::warn!(%error, "failed to delete a redundant store");
            }
        }
        if segments_kept.is_some_and(|kept| wal.segments() > kept) {
            self.wal_long_at = Some(now);
        }
        self.wal_long_at.is_some_and(|at| now - at < DELETION_TIME)
    }
}
