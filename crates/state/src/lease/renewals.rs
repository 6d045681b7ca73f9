//! Renewals without a message. While a lease lives under this member's leadership and nothing of it
//! is on its way through the log, whoever renews it moves its end here; the schedule looks when the
//! end that it knows has come. A lease is opened for that by its first renewal.

use parking_lot::{Mutex, RwLock};
use rusd_base::ids::LeaseId;
use std::collections::HashMap;
use std::time::{Duration, Instant};

#[derive(Debug)]
struct Open {
    ttl: i64,
    end: Mutex<Instant>,
}

/// See the module. Only the schedule opens and closes.
#[derive(Debug, Default)]
pub struct Renewals(RwLock<HashMap<LeaseId, Open>>);

impl Renewals {
    /// Starts the time of a lease anew; `ttl` in seconds is what the lease table says of it now.
    /// False if that is the schedule's to do.
    pub fn renew(&self, id: LeaseId, ttl: i64, now: Instant) -> bool {
        let leases = self.0.read();
        let Some(open) = leases.get(&id).filter(|open| open.ttl == ttl) else { return false };
        let mut end = open.end.lock();
        *end = (*end).max(now + Duration::from_secs(ttl.unsigned_abs()));
        true
    }

    pub(super) fn open(&self, id: LeaseId, ttl: i64, end: Instant) {
        self.0.write().insert(id, Open { ttl, end: Mutex::new(end) });
    }

    /// When the lease ends, if it is open.
    pub(super) fn end(&self, id: LeaseId) -> Option<Instant> {
        self.0.read().get(&id).map(|open| *open.end.lock())
    }

    /// Nobody renews it here any more; when it ends.
    pub(super) fn close(&self, id: LeaseId) -> Option<Instant> {
        self.0.write().remove(&id).map(|open| open.end.into_inner())
    }

    /// When the lease ends, if it is open. Closes it unless that is after `now`.
    pub(super) fn end_closing_if_over(&self, id: LeaseId, now: Instant) -> Option<Instant> {
        // IMPORTANT: both in one step, or a renewal that was granted in between would be lost.
        let mut leases = self.0.write();
        let end = leases.get(&id).map(|open| *open.end.lock())?;
        if end <= now {
            leases.remove(&id);
        }
        Some(end)
    }

    pub(super) fn clear(&self) {
        self.0.write().clear();
    }
}
