//! The way to the prefix quotas, for handlers, for the store and for QuotaKeeper.

use super::metrics::RefusalCounter;
use bytes::Bytes;
use parking_lot::Mutex;
use rusd_base::error::Error;
use rusd_mvcc::Reader;
use rusd_mvcc::usage::{Usage, UsageObserver};
use rusd_quota::{Decision, Ledger, Put, Refusal, Reservation, StoreSize};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Queues for writes that wait. A prefix always has the same one, so that few wait behind a
/// runaway client.
const QUEUES: usize = 64;
/// How long a write that is about to be refused waits for a count after a compaction.
const COUNT_WAIT_MAX: Duration = Duration::from_secs(2);

/// A member's prefix quotas.
pub struct PrefixQuotas {
    pub(super) ledger: Mutex<Ledger>,
    pub(super) reader: Reader,
    /// Signalled when a reservation or a count ends.
    pub(super) changed: Notify,
    pub(super) is_automatic: bool,
    /// Only the first write of each queue asks the ledger again.
    queues: [tokio::sync::Mutex<()>; QUEUES],
    refusals: Mutex<RefusalCounter>,
    request_timeout: Duration,
}

/// Counts a write against its prefixes' limits until it is dropped.
pub struct QuotaPermit<'a> {
    quotas: &'a PrefixQuotas,
    reservation: Reservation,
}

impl Drop for QuotaPermit<'_> {
    fn drop(&mut self) {
        self.quotas.ledger.lock().release(std::mem::take(&mut self.reservation));
        self.quotas.changed.notify_waiters();
    }
}

impl PrefixQuotas {
    /// `automatic_quota` is `--quota-backend-bytes` in automatic mode. The store must report to the
    /// result before it applies another entry.
    pub fn new(
        automatic_quota: Option<u64>,
        reader: Reader,
        request_timeout: Duration,
    ) -> Arc<Self> {
        Arc::new(PrefixQuotas {
            ledger: Mutex::new(Ledger::new(automatic_quota, reader.revision())),
            reader,
            changed: Notify::new(),
            is_automatic: automatic_quota.is_some(),
            queues: std::array::from_fn(|_| tokio::sync::Mutex::default()),
            refusals: Mutex::default(),
            request_timeout,
        })
    }

    pub fn is_automatic(&self) -> bool {
        self.is_automatic
    }

    /// Decides about a write by this member's usage, which may be stale. Each put is a key with the
    /// length of its value, or `None` if it keeps the value.
    ///
    /// # Errors
    /// [`Error::Timeout`] if it has waited for other writes of its prefix for the request timeout.
    pub async fn reserve(
        &self,
        puts: &[(&[u8], Option<usize>)],
    ) -> Result<Result<QuotaPermit<'_>, Refusal>, Error> {
        let prefix = match self.try_reserve(puts) {
            Ok(result) => return Ok(result),
            Err(prefix) => prefix,
        };
        let queue = foldhash::fast::FixedState::default().hash_one(&prefix) as usize % QUEUES;
        let waiting = async {
            let _first = self.queues[queue].lock().await;
            loop {
                let changed = self.changed.notified();
                if let Ok(result) = self.try_reserve(puts) {
                    return result;
                }
                changed.await;
            }
        };
        Box::pin(timeout(self.request_timeout, waiting)).await.map_err(|_| Error::Timeout)
    }

    /// The error is the prefix for which the write must wait.
    fn try_reserve(
        &self,
        puts: &[(&[u8], Option<usize>)],
    ) -> Result<Result<QuotaPermit<'_>, Refusal>, Bytes> {
        let put = |&(key, value_bytes)| Put {
            key,
            value_bytes,
            replaced_bytes: self.reader.row_bytes(key),
        };
        let (puts, size) = (Vec::from_iter(puts.iter().map(put)), self.store_size());
        let decision = self.ledger.lock().admit(&puts, size);
        match decision {
            Decision::Admit(reservation, warnings) => {
                warnings.iter().for_each(|warning| self.refusals.lock().warned(warning));
                Ok(Ok(QuotaPermit { quotas: self, reservation }))
            }
            Decision::Refuse(refusal) => Ok(Err(refusal)),
            Decision::Wait(prefix) => Err(prefix),
        }
    }

    /// Waits until the usage reflects every compaction that is applied, or for [`COUNT_WAIT_MAX`].
    pub async fn wait_for_count(&self) {
        let compacted = self.reader.compact_revision();
        let counted = async {
            loop {
                let changed = self.changed.notified();
                if self.ledger.lock().is_current(compacted) {
                    return;
                }
                changed.await;
            }
        };
        let _ = timeout(COUNT_WAIT_MAX, counted).await;
    }

    /// Counts and logs a refusal that a client gets.
    pub fn report_refusal(&self, refusal: &Refusal) {
        self.refusals.lock().refused(refusal);
    }

    /// Brings the metrics of usage up to date.
    pub fn update_metrics(&self) {
        let size = self.store_size();
        let (report, untracked_bytes) = {
            let ledger = self.ledger.lock();
            (ledger.report(size, super::metrics::PREFIXES_MAX), ledger.untracked_bytes())
        };
        super::metrics::set_usage(&report, untracked_bytes);
    }

    pub(super) fn store_size(&self) -> StoreSize {
        StoreSize { in_use: self.reader.estimated_in_use_bytes(), file: self.reader.quota_bytes() }
    }
}

impl UsageObserver for PrefixQuotas {
    fn changed(&self, revision: i64, key: &[u8], change: Usage) {
        self.ledger.lock().record(revision, key, change);
    }

    fn replaced(&self, revision: i64) {
        self.ledger.lock().record_replacement(revision);
    }
}
