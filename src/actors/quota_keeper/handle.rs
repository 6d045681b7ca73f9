//! The way to the prefix quotas, for handlers, for the store and for QuotaKeeper.

use super::metrics::RefusalCounter;
use bytes::Bytes;
use parking_lot::Mutex;
use rusd_base::error::Error;
use rusd_mvcc::Reader;
use rusd_mvcc::usage::{Usage, UsageObserver};
use rusd_quota::{Decision, Ledger, Refusal, Reservation, Rules, StoreSize, Write};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Queues for writes that wait. A prefix always has the same one, so that few wait behind a
/// runaway client.
const QUEUES: usize = 64;
/// How long a start, or a write that is about to be refused, waits for a count.
const COUNT_WAIT_MAX: Duration = Duration::from_secs(2);

/// A member's prefix quotas.
pub struct PrefixQuotas {
    pub(super) ledger: Mutex<Ledger>,
    pub(super) reader: Reader,
    /// Signalled when a reservation or a count ends.
    pub(super) changed: Notify,
    pub(super) is_automatic: bool,
    /// The writes in `queues`.
    pub(super) waiting_writes: AtomicUsize,
    /// Whether a call has left its reservation behind since the last barrier was proposed.
    pub(super) has_abandoned_write: AtomicBool,
    /// Only the first write of each queue asks the ledger again.
    queues: [tokio::sync::Mutex<()>; QUEUES],
    refusals: Mutex<RefusalCounter>,
    request_timeout: Duration,
}

/// The result of [`PrefixQuotas::try_reserve`].
pub enum QuotaAttempt<'a> {
    Decided(Result<QuotaPermit<'a>, Refusal>),
    /// Writes in flight must end first. This is the prefix that waits for them.
    Waits(Bytes),
}

/// Counts a write against its prefixes' limits. If it is dropped while the write's entry may still
/// be applied, QuotaKeeper releases the reservation later.
pub struct QuotaPermit<'a> {
    quotas: &'a PrefixQuotas,
    reservation: Reservation,
    /// The limits that it exceeds and that only warn. They are reported once it has succeeded.
    pub warnings: Vec<Refusal>,
    /// Whether its entry is proposed, and has no result yet.
    is_pending: bool,
}

impl QuotaPermit<'_> {
    /// Records that the write's entry is in Raft's queue.
    pub fn record_proposal(&mut self) {
        if !std::mem::replace(&mut self.is_pending, true) {
            self.quotas.ledger.lock().record_proposal(&mut self.reservation);
        }
    }

    /// Ends the reservation of a write that was applied, or that never will be.
    pub fn finish(mut self, has_succeeded: bool) {
        self.is_pending = false;
        for warning in self.warnings.iter().filter(|_| has_succeeded) {
            self.quotas.refusals.lock().warned(warning);
        }
    }
}

impl Drop for QuotaPermit<'_> {
    fn drop(&mut self) {
        if self.is_pending {
            return self.quotas.has_abandoned_write.store(true, Ordering::Relaxed);
        }
        self.quotas.ledger.lock().release(std::mem::take(&mut self.reservation));
        self.quotas.changed.notify_waiters();
    }
}

/// Counts a write in [`PrefixQuotas::waiting_writes`] until it is dropped.
struct WaitingWrite<'a>(&'a AtomicUsize);

impl Drop for WaitingWrite<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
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
            waiting_writes: AtomicUsize::new(0),
            has_abandoned_write: AtomicBool::new(false),
            queues: std::array::from_fn(|_| tokio::sync::Mutex::default()),
            refusals: Mutex::default(),
            request_timeout,
        })
    }

    pub fn is_automatic(&self) -> bool {
        self.is_automatic
    }

    /// The rules that are in force.
    pub fn rules(&self) -> Arc<Rules> {
        self.ledger.lock().rules()
    }

    /// To be called when the member has caught up after its start, before it serves writes. Waits
    /// for the first count, so that a restart lets no write pass unchecked.
    pub async fn start_measuring(&self) {
        self.wait_for_count().await;
        let size = self.store_size();
        self.ledger.lock().start_measuring(size);
    }

    /// Repeats `attempt` until it has a decision, each time after writes in flight have ended.
    ///
    /// # Errors
    /// Those of `attempt`, and [`Error::Timeout`] after waiting for the request timeout.
    pub async fn reserve<'a, E: From<Error>, F: Future<Output = Result<QuotaAttempt<'a>, E>>>(
        &'a self,
        attempt: impl Fn() -> F,
    ) -> Result<Result<QuotaPermit<'a>, Refusal>, E> {
        let prefix = match attempt().await? {
            QuotaAttempt::Decided(result) => return Ok(result),
            QuotaAttempt::Waits(prefix) => prefix,
        };
        let queue = foldhash::fast::FixedState::default().hash_one(&prefix) as usize % QUEUES;
        let waiting = async move {
            self.waiting_writes.fetch_add(1, Ordering::Relaxed);
            let _waiting = WaitingWrite(&self.waiting_writes);
            let _first = self.queues[queue].lock().await;
            loop {
                let changed = self.changed.notified();
                if let QuotaAttempt::Decided(result) = attempt().await? {
                    return Ok(result);
                }
                changed.await;
            }
        };
        let result = Box::pin(timeout(self.request_timeout, waiting)).await;
        result.unwrap_or_else(|_| Err(Error::Timeout.into()))
    }

    /// Decides about a write by this member's usage, which may be stale.
    pub fn try_reserve(&self, write: &Write<'_>) -> QuotaAttempt<'_> {
        let size = self.store_size();
        let decision = self.ledger.lock().admit(write, size);
        match decision {
            Decision::Admit(reservation, warnings) => {
                let permit = QuotaPermit { quotas: self, reservation, warnings, is_pending: false };
                QuotaAttempt::Decided(Ok(permit))
            }
            Decision::Refuse(refusal) => QuotaAttempt::Decided(Err(refusal)),
            Decision::Wait(prefix) => QuotaAttempt::Waits(prefix),
        }
    }

    /// The limits that `write` would exceed and that only warn.
    pub fn warnings(&self, write: &Write<'_>) -> Vec<Refusal> {
        self.ledger.lock().warnings(write)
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
        self.ledger.lock().record_refusal(refusal);
        self.refusals.lock().refused(refusal);
    }

    /// Brings the metrics of usage up to date.
    pub fn update_metrics(&self) {
        let (report, untracked_bytes) = {
            let ledger = self.ledger.lock();
            (ledger.report(super::metrics::PREFIXES_MAX), ledger.untracked_bytes())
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

    fn compacted(&self, revision: i64) {
        self.ledger.lock().record_compaction(revision);
    }

    fn replaced(&self, revision: i64) {
        self.ledger.lock().record_replacement(revision);
    }
}
