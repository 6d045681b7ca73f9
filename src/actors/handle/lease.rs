//! The keys that end with a lease, for the statistics and the audit log.

use bytes::Bytes;
use rusd_base::ids::LeaseId;
use rusd_state::lease::LeaseReader;
use std::sync::Arc;

/// Keys of a lease that are listed.
const LISTED_KEYS_MAX: usize = 1000;
/// Keys of a lease that are counted, which takes about 0.1 µs each.
const COUNTED_KEYS_MAX: usize = 100_000;

/// The keys of a lease at the time when its revocation is proposed.
#[derive(Clone, Debug, Default)]
pub struct LeaseKeys {
    /// Up to [`LISTED_KEYS_MAX`], in order.
    pub first: Vec<Bytes>,
    /// Up to [`COUNTED_KEYS_MAX`].
    pub count: u64,
}

impl LeaseKeys {
    pub fn of(leases: &LeaseReader, id: LeaseId) -> LeaseKeys {
        let first = leases.first_keys(id, LISTED_KEYS_MAX);
        let count = match first.len() {
            LISTED_KEYS_MAX => leases.count_keys(id, COUNTED_KEYS_MAX).max(LISTED_KEYS_MAX),
            all => all,
        };
        LeaseKeys { first, count: count as u64 }
    }

    /// The number of keys that are counted but not listed.
    pub fn omitted(&self) -> u64 {
        self.count - self.first.len() as u64
    }
}

/// A lease that this member, as leader, has revoked because its TTL was over.
#[derive(Debug)]
pub struct ExpiredLease {
    pub id: LeaseId,
    pub keys: LeaseKeys,
    /// The store's revision after the revocation.
    pub revision: i64,
}

/// Receives each [`ExpiredLease`] on LeaseKeeper's thread, and must not block.
pub type ExpiryListener = Arc<dyn Fn(ExpiredLease) + Send + Sync>;
