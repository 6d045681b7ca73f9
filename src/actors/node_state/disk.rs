//! What the WAL's writer, the checkpointer and DiskKeeper publish about the disk.

use super::Publisher;
use arc_swap::{ArcSwap, Guard};
use rusd_cluster::lifecycle::Event;
use rusd_cluster::space::{DiskState, DiskStatus, Quorum};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The WAL as of its last fsync.
#[derive(Default)]
pub struct PublishedWal {
    commit_durable: AtomicU64,
    written_bytes: AtomicU64,
}

impl PublishedWal {
    /// The commit index of the newest fsynced hard state.
    pub fn commit_durable(&self) -> u64 {
        self.commit_durable.load(Ordering::Acquire)
    }

    /// Bytes written since the start.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }
}

impl Publisher<PublishedWal> {
    pub fn publish_synced(&self, commit_durable: u64, written_bytes: u64) {
        self.wal.commit_durable.store(commit_durable, Ordering::Release);
        self.wal.written_bytes.store(written_bytes, Ordering::Relaxed);
    }
}

/// The newest complete checkpoint.
#[derive(Default)]
pub struct PublishedCheckpoint {
    wal_bytes: AtomicU64,
}

impl PublishedCheckpoint {
    /// [`PublishedWal::written_bytes`] when it began.
    pub(super) fn wal_bytes(&self) -> u64 {
        self.wal_bytes.load(Ordering::Relaxed)
    }
}

impl Publisher<PublishedCheckpoint> {
    pub fn publish_checkpointed(&self, wal_bytes: u64) {
        self.checkpoint.wal_bytes.store(wal_bytes, Ordering::Relaxed);
    }
}

/// Free space, here and on the other members.
#[derive(Default)]
pub struct PublishedDisk {
    status: ArcSwap<DiskStatus>,
    is_space_low: AtomicBool,
    wal_intact_from: AtomicU64,
}

impl PublishedDisk {
    /// What full disks mean for the cluster now.
    pub fn status(&self) -> Guard<Arc<DiskStatus>> {
        self.status.load()
    }

    /// Whether all files are to be given up that an etcd would not keep.
    pub fn is_space_low(&self) -> bool {
        self.is_space_low.load(Ordering::Relaxed)
    }

    /// The index from which the WAL has no gap, if another program has deleted a segment. A start
    /// would need a snapshot at or after it.
    pub fn wal_intact_from(&self) -> Option<u64> {
        Some(self.wal_intact_from.load(Ordering::Relaxed)).filter(|index| *index > 0)
    }
}

impl Publisher<PublishedDisk> {
    pub fn publish_status(&self, status: DiskStatus) {
        self.disk.status.store(Arc::new(status));
    }

    pub fn report_space(&self, own: DiskState, quorum: Quorum) {
        self.report(Event::Disk(own, quorum));
    }

    pub fn publish_space_low(&self, is_low: bool) {
        self.disk.is_space_low.store(is_low, Ordering::Relaxed);
    }

    pub fn publish_wal_intact_from(&self, index: Option<u64>) {
        self.disk.wal_intact_from.store(index.unwrap_or(0), Ordering::Relaxed);
    }
}
