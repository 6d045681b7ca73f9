//! The space quota: whether an entry still fits.

use rusd_base::limits::CHECKPOINT_LAG_BYTES;
use rusd_mvcc::Reader;

/// etcd's default quota, 2 GiB (v3.5.17 `quota.go` DefaultQuotaBytes).
pub const DEFAULT: u64 = 2 * 1024 * 1024 * 1024;
/// Freed pages are reused from the third checkpoint on, and each may add the bytes of its lag.
const FILE_EXCESS_BYTES_MAX: u64 = 4 * CHECKPOINT_LAG_BYTES;

#[derive(Clone, Copy, Debug)]
pub(super) struct Quota {
    /// Below zero: unlimited.
    bytes_max: i64,
}

impl Quota {
    pub(super) fn new(bytes: i64) -> Self {
        Self { bytes_max: if bytes == 0 { DEFAULT as i64 } else { bytes } }
    }

    /// Whether an entry that costs so much fits beside what the file has. One that costs nothing
    /// always does.
    pub(super) fn fits(&self, size_bytes: u64, cost: u64) -> bool {
        cost == 0 || u64::try_from(self.bytes_max).map_or(true, |max| size_bytes + cost < max)
    }

    /// The quota in bytes; 0 if there is none.
    pub(super) fn bytes_or_zero(&self) -> u64 {
        u64::try_from(self.bytes_max).unwrap_or(0)
    }

    pub(super) fn reader(&self, reader: Reader) -> QuotaReader {
        QuotaReader { quota: *self, reader }
    }
}

/// The quota as edges see it, from any thread.
#[derive(Clone)]
pub struct QuotaReader {
    quota: Quota,
    reader: Reader,
}

impl QuotaReader {
    /// Whether a request that costs so much fits. One that costs nothing always does.
    pub fn fits(&self, cost: u64) -> bool {
        self.quota.fits(self.reader.quota_bytes(), cost)
    }

    /// Whether a request would fit into etcd's file. rusd's reuses freed pages later, so it can be
    /// larger until it is defragmented; beyond [`FILE_EXCESS_BYTES_MAX`] nothing fits.
    #[doc(hidden)]
    pub fn fits_estimate(&self, cost: u64) -> bool {
        let file = self.reader.quota_bytes().saturating_sub(FILE_EXCESS_BYTES_MAX);
        self.quota.fits(file.max(self.reader.estimated_size_bytes()), cost)
    }

    /// In bytes; below zero: none.
    pub fn bytes_max(&self) -> i64 {
        self.quota.bytes_max
    }
}
