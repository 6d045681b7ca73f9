//! When a snapshot is wanted (etcd v3.5.17 `server/etcdserver/server.go` triggerSnapshot).

use super::{CheckpointerHandle, Replacement};
use crate::actors::store::messages::ToStore;
use actix::Recipient;
use rusd_base::limits::LOG_BYTES_PER_SNAPSHOT_MAX;
use rusd_base::release;
use rusd_state::replica::SnapshotState;
use rusd_storage::checkpointer::Urgency;
use std::time::{Duration, Instant};

/// A snapshot is due this long after a v2 entry was applied. etcd 3.6 exits on some v2 entries
/// after its newest snapshot, and 3.7.0 to 3.7.3 on any. A member since 3.6 writes none, and takes
/// a snapshot at once if it finds one.
const V2_ENTRY_AGE_MAX: Duration = Duration::from_secs(60);

/// StoreActor's side of snapshots: when the newest was taken, and when the next is due.
#[derive(Debug)]
pub struct Trigger {
    handle: CheckpointerHandle,
    /// Applied entries after which one is wanted.
    count: u64,
    /// Index of the newest.
    index: u64,
    log_bytes: u64,
    /// When the first v2 entry after it was applied.
    v2_since: Option<Instant>,
    /// Of the next one. Above [`Urgency::Routine`] it is due at once.
    urgency: Urgency,
}

impl Trigger {
    /// After a start from the snapshot at `index`.
    pub fn new(handle: CheckpointerHandle, count: u64, index: u64) -> Trigger {
        Trigger { handle, count, index, log_bytes: 0, v2_since: None, urgency: Urgency::Routine }
    }

    /// Applied entries after which one is wanted.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Index of the newest snapshot.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// An entry of the v2 store was applied.
    pub fn note_v2(&mut self, now: Instant) {
        self.v2_since.get_or_insert(now);
        if !release::minor().has_v2 {
            self.force();
        }
    }

    /// Makes a snapshot of what is applied due at once, whatever its checkpoint costs.
    pub fn force(&mut self) {
        self.urgency = Urgency::Snapshot;
    }

    /// Whether one is due after so many entries, or so much log, however few entries it holds, or
    /// because of what stands in the log.
    pub fn is_due(&self, applied: u64, log_bytes: u64, now: Instant) -> bool {
        let many = applied.saturating_sub(self.index) > self.count;
        let has_v2 = self.v2_since.is_some_and(|since| now - since >= V2_ENTRY_AGE_MAX);
        let wanted = self.urgency > Urgency::Routine || has_v2 || self.is_long(log_bytes);
        let due = many || (applied > self.index && wanted);
        due && !self.handle.is_snapping()
    }

    fn is_long(&self, log_bytes: u64) -> bool {
        log_bytes.saturating_sub(self.log_bytes) > LOG_BYTES_PER_SNAPSHOT_MAX
    }

    /// See [`CheckpointerHandle::install`].
    pub fn install(&self, replacement: Replacement, store: Recipient<ToStore>) {
        self.handle.install(replacement, store);
    }

    /// The newest snapshot is the one at `index`, when the WAL had grown by `log_bytes`.
    pub fn installed(&mut self, index: u64, log_bytes: u64) {
        (self.index, self.log_bytes, self.v2_since) = (index, log_bytes, None);
    }

    pub fn snap(&mut self, snap: SnapshotState, log_bytes: u64) {
        let forced = std::mem::take(&mut self.urgency);
        let urgency = if self.is_long(log_bytes) { Urgency::Snapshot } else { forced };
        self.installed(snap.index, log_bytes);
        self.handle.snap(snap, urgency > Urgency::Routine);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_base::clock::{Clock as _, SystemClock};
    use rusd_cluster::v2::Store;
    use rusd_pb::raftpb::ConfState;

    #[test]
    fn a_snapshot_is_due_after_entries_or_bytes_while_few_wait() {
        let handle = CheckpointerHandle::default();
        let mut trigger = Trigger::new(handle.clone(), 10, 100);
        let now = SystemClock.now();
        let long = LOG_BYTES_PER_SNAPSHOT_MAX + 1;
        assert!(!trigger.is_due(110, 5, now) && trigger.is_due(111, 5, now));
        assert!(trigger.is_due(101, long, now) && !trigger.is_due(100, long, now));
        let (conf_state, tree) = (ConfState::default(), Store::new().image());
        for index in 104..=111 {
            assert!(trigger.is_due(200, long, now), "{index}");
            let (conf_state, tree) = (conf_state.clone(), tree.clone());
            trigger.snap(SnapshotState { index, term: 2, conf_state, tree }, long);
        }
        assert!(!trigger.is_due(200, long, now), "enough are on their way");
        handle.recorded(104, Vec::new());
        assert!(trigger.is_due(122, long, now) && !trigger.is_due(121, 2 * long - 1, now));
        assert_eq!(trigger.index(), 111);
    }

    #[test]
    fn a_snapshot_soon_covers_v2_entries() {
        let handle = CheckpointerHandle::default();
        let mut trigger = Trigger::new(handle, 10, 100);
        let begun = SystemClock.now();
        let later = begun + V2_ENTRY_AGE_MAX;
        assert!(!trigger.is_due(101, 0, later));
        trigger.note_v2(begun);
        trigger.note_v2(later);
        assert!(!trigger.is_due(101, 0, begun) && trigger.is_due(101, 0, later));
        let (conf_state, tree) = (ConfState::default(), Store::new().image());
        trigger.snap(SnapshotState { index: 102, term: 2, conf_state, tree }, 0);
        assert!(!trigger.is_due(103, 0, later + V2_ENTRY_AGE_MAX));
        trigger.force();
        assert!(trigger.is_due(103, 0, later) && !trigger.is_due(102, 0, later));
    }
}
