//! When the key index is saved, so that a start finds one.

use super::budget::Budget;
use rusd_mvcc::Reader;
use std::time::{Duration, Instant};

/// How old the newest part may become before changes that are few are saved as well: a compaction
/// that passes its beginning makes all parts useless, and those of Kubernetes are five minutes
/// behind.
const PART_AGE_MAX: Duration = Duration::from_secs(60);

pub struct IndexSaver {
    reader: Reader,
    /// It may cost the disk as much again as the checkpoints.
    budget: Budget,
    /// When the newest part was begun, or tried.
    begun: Instant,
}

impl IndexSaver {
    pub fn new(reader: Reader, now: Instant) -> IndexSaver {
        IndexSaver { reader, budget: Budget::new(now), begun: now }
    }

    /// Saves a part if one is due and the budget has room for it.
    pub fn look(&mut self, now: Instant, log_bytes: u64, pace: impl FnMut() -> bool) {
        let is_late = now.duration_since(self.begun) >= PART_AGE_MAX;
        let due = self.reader.index_due(is_late);
        self.budget.earn(now, log_bytes, due.map_or(0, |due| due.bytes));
        let Some(due) = due.filter(|due| self.budget.affords(due.bytes)) else { return };
        self.begun = now;
        match self.reader.save_index(due, pace) {
            Ok(bytes) => {
                self.budget.spend(bytes);
                tracing::debug!(bytes, "saved a part of the key index");
            }
            // A start then looks at all rows, which takes longer.
            Err(error) => {
                self.budget.spend(due.bytes);
                tracing::warn!(%error, "failed to save the key index");
            }
        }
    }
}
