//! Bounds the storage that a long-lived read snapshot keeps from being reused.
//!
//! While a [`View`] lives, the tables written after it are not deleted, the pages freed after it
//! are not reused, and its memtables stay in memory. The engine only measures that. The holder
//! polls its [`PinMeter`] and drops the view when it is over the limit. An older view has always
//! pinned at least as much as a newer one, so the oldest holder goes first.

use super::{Memtable, View};
use crate::space;
use parking_lot::Mutex;
use rusd_mvcc::backend::{PinMeter, PinUsage};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// A backup must succeed when the quota is used up, so the limit is at least this many bytes ...
const LIMIT_BYTES_MIN: u64 = 16 << 20;
/// ... and at least the quota divided by this.
const LIMIT_MIN_DIVISOR: u64 = 8;
/// The limit is at most this many bytes, or the size of the store if that is larger.
const LIMIT_BYTES_MAX: u64 = 1 << 30;
/// A view that has pinned more bytes than this is over the limit when the disk is nearly full.
const NEGLIGIBLE_BYTES: u64 = 1 << 20;
/// Margins of free disk space that pins must leave, so that the disk never counts as full.
const DISK_MARGINS: u64 = 2 * space::RESERVE_MARGINS;

/// Counters of the engine from which a [`PinMeter`] derives its reading.
#[derive(Debug, Default)]
pub(super) struct PinCounters {
    /// Bytes of all rows submitted since the engine was opened.
    submitted_bytes: AtomicU64,
    /// `--quota-backend-bytes`; 0 if there is none.
    quota_bytes: AtomicU64,
    /// Sealed memtables that may still be in memory, each with `submitted_bytes` at that time.
    sealed: Mutex<Vec<(u64, Weak<Memtable>)>>,
}

impl PinCounters {
    pub(super) fn set_quota(&self, bytes: u64) {
        self.quota_bytes.store(bytes, Relaxed);
    }

    pub(super) fn record_submitted(&self, bytes: usize) {
        self.submitted_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn record_sealed(&self, memtable: &Arc<Memtable>) {
        let mut sealed = self.sealed.lock();
        sealed.retain(|(_, memtable)| memtable.strong_count() > 0);
        sealed.push((self.submitted_bytes.load(Relaxed), Arc::downgrade(memtable)));
    }

    /// Bytes of the memtables still in memory that were sealed after `submitted_bytes`.
    fn memtable_bytes_after(&self, submitted_bytes: u64) -> usize {
        let sealed = self.sealed.lock().clone();
        let later = sealed.iter().filter(|(sealed_at, _)| *sealed_at > submitted_bytes);
        later.filter_map(|(_, memtable)| memtable.upgrade()).map(|memtable| memtable.bytes()).sum()
    }
}

/// Bytes that one view may pin: half of what the quota has left, within the bounds above.
fn limit_bytes(quota_bytes: u64, size_bytes: u64) -> u64 {
    let ceiling = LIMIT_BYTES_MAX.max(size_bytes);
    if quota_bytes == 0 {
        return ceiling;
    }
    let floor = LIMIT_BYTES_MIN.max(quota_bytes / LIMIT_MIN_DIVISOR);
    (quota_bytes.saturating_sub(size_bytes) / 2).max(floor).min(ceiling)
}

/// Measures what `view` pins from now on. The meter keeps neither the view nor the engine alive.
pub(super) fn meter(view: &View) -> PinMeter {
    let engine = Arc::downgrade(&view.shared);
    let submitted_before = view.shared.pins.submitted_bytes.load(Relaxed);
    let file = view.snapshot.last_level.as_ref().map(|last_level| last_level.pins().clone());
    let file = file.map(|pins| (pins.churn(), pins));
    Arc::new(move || {
        let Some(engine) = engine.upgrade() else { return PinUsage::default() };
        let table_bytes = engine.pins.submitted_bytes.load(Relaxed) - submitted_before;
        let page_bytes = file.as_ref().map_or(0, |(before, pins)| pins.pinned_since(*before));
        let bytes = table_bytes.max(page_bytes);

        let size_bytes = engine.current.read().position.size_bytes;
        let fills_quota = bytes > limit_bytes(engine.pins.quota_bytes.load(Relaxed), size_bytes);
        let fills_disk =
            bytes > NEGLIGIBLE_BYTES && !space::has_room(&engine.dir, bytes, DISK_MARGINS);
        // One view alone stays within this: its own memtable, and the one being written.
        let fills_memory = engine.pins.memtable_bytes_after(submitted_before)
            > engine.memtables_max.load(Relaxed).saturating_mul(2);
        PinUsage { bytes, is_over_limit: fills_quota || fills_disk || fills_memory }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Engine;
    use crate::testing::new_engine;
    use rusd_mvcc::backend::{Backend as _, Batch, Bucket, RowReader as _};

    const MIB: u64 = 1 << 20;

    fn write_one_mib(engine: &Engine) {
        let index = engine.position().0 + 1;
        let row = (Bucket::Key, index.to_be_bytes().to_vec().into(), Some(vec![7; 1 << 20].into()));
        engine.submit(Batch { ops: vec![row], consistent_index: index, ..Batch::default() });
        engine.flush().unwrap();
    }

    #[test]
    fn limit_is_half_of_the_free_quota_within_bounds() {
        for (quota, size, limit) in
            [(100, 10, 45), (2048, 2048, 256), (1, 2, 16), (8192, 10, 1024), (0, 5000, 5000)]
        {
            assert_eq!(limit_bytes(quota * MIB, size * MIB), limit * MIB, "{quota} {size}");
        }
    }

    #[test]
    fn oldest_view_exceeds_the_limit_first() {
        let (_tmp, engine) = new_engine();
        engine.set_quota(40 * MIB);
        let oldest = engine.view().unwrap().pin_meter();
        (0..10).for_each(|_| write_one_mib(&engine));
        let newer = engine.view().unwrap().pin_meter();
        assert!(!oldest().is_over_limit);
        (0..11).for_each(|_| write_one_mib(&engine));
        let readings = [oldest(), newer()].map(|usage| (usage.bytes / MIB, usage.is_over_limit));
        assert_eq!(readings, [(21, true), (11, false)]);
    }

    #[test]
    fn memtables_pinned_by_many_views_are_bounded() {
        let (_tmp, engine) = new_engine();
        engine.set_memtables_max(2 << 20);
        let mut views = Vec::new();
        for _ in 0..5 {
            let view = engine.view().unwrap();
            views.push((view.pin_meter(), view));
            write_one_mib(&engine);
        }
        let over: Vec<bool> = views.iter().map(|(meter, _)| meter().is_over_limit).collect();
        assert_eq!(over, [true, true, false, false, false]);
    }
}
