//! The rows of one revision, for an answer that is read as its client takes it, however long that
//! may be and whatever comes after it.

use crate::backend::{BackendError, PinMeter, PinUsage, RowReader};
use crate::contents::{Contents, Slot};
use crate::version_chain::KeyVersion;
use bytes::Bytes;
use std::sync::Arc;

pub(super) struct ReadSnapshot {
    /// Where readers have the store.
    slot: Arc<Slot>,
    shared: Arc<Contents>,
    rows: Box<dyn RowReader>,
    pin_meter: PinMeter,
    at: i64,
    /// Rows of the whole answer.
    len: usize,
}

impl ReadSnapshot {
    /// That of revision `at`, which `shared` still has, for so many rows.
    pub(super) fn new(
        slot: &Arc<Slot>,
        shared: &Arc<Contents>,
        at: i64,
        len: usize,
    ) -> Result<Self, BackendError> {
        let (slot, shared) = (Arc::clone(slot), Arc::clone(shared));
        let rows = shared.backend.moment()?;
        Ok(Self { pin_meter: rows.pin_meter(), rows, slot, shared, at, len })
    }

    /// Rows of the whole answer.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The rows of these versions. Reads the disk.
    pub(super) fn rows(&self, versions: &[KeyVersion]) -> Result<Vec<Bytes>, BackendError> {
        let rows = self.shared.rows(&*self.rows, versions, self.len, |_| None)?;
        crate::unverified::reject(&rows).map(|()| rows)
    }

    /// Has the rows read as they are now, so that the disk need not keep what they were when the
    /// answer began. That cannot be once a compaction has passed them, or the member has got
    /// another store: then it gives false and changes nothing.
    pub(super) fn renew(&mut self) -> Result<bool, BackendError> {
        let rows = self.shared.backend.moment()?;
        // In this order: a compaction says where it goes before it takes anything out.
        let is_kept = self.shared.compact_revision() <= self.at
            && Arc::ptr_eq(&self.slot.load(), &self.shared);
        if is_kept {
            (self.pin_meter, self.rows) = (rows.pin_meter(), rows);
        }
        Ok(is_kept)
    }

    /// Renews if that is still possible, and returns the storage pinned since the last renewal.
    pub(super) fn refresh(&mut self) -> PinUsage {
        // An engine that has failed is reported by the next read.
        let _ = self.renew();
        (self.pin_meter)()
    }
}
