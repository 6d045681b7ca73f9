//! QuotaKeeper: counts the usage of prefixes after a start, a compaction, a new store or new rules,
//! releases the reservations of abandoned writes, and reloads `--prefix-quota-file`. It runs only
//! with prefix quotas, on a thread of its own.
//!
//! A write that fits never waits for it. `crates/quota` has the decisions.

mod barriers;
pub mod handle;
mod metrics;
mod rules_file;

pub use handle::PrefixQuotas;
pub use rules_file::RulesFile;

use crate::actors::raft::handle::RaftHandle;
use crate::actors::rt::{Life, Restartable};
use barriers::BarrierProposer;
use rusd_base::clock::Clock;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often it checks whether a count or a barrier is due.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RELOAD_INTERVAL: Duration = Duration::from_millis(500);
/// With more prefixes than a table holds, it finds the largest ones again after at least this long,
/// and after this many times as long as the last count took.
const OVERFLOW_PAUSE: (Duration, u32) = (Duration::from_secs(1), 50);

/// See the module.
pub struct QuotaKeeper {
    quotas: Arc<PrefixQuotas>,
    file: RulesFile,
    clock: Arc<dyn Clock>,
    barriers: BarrierProposer,
    /// When each is next due.
    reload_at: Instant,
    overflow_count_at: Instant,
}

impl QuotaKeeper {
    pub fn new(quotas: Arc<PrefixQuotas>, file: RulesFile, raft: RaftHandle) -> QuotaKeeper {
        let (clock, barriers) = (raft.clock().clone(), BarrierProposer::new(raft));
        let now = clock.now();
        let reload_at = now + RELOAD_INTERVAL;
        QuotaKeeper { quotas, file, clock, barriers, reload_at, overflow_count_at: now }
    }

    fn poll(&mut self, life: &mut Life<'_, Self>) {
        let now = self.clock.now();
        if now >= self.reload_at {
            self.reload_at = now + RELOAD_INTERVAL;
            if self.file.reload() {
                self.count();
            }
        }
        let compacted = self.quotas.reader.compact_revision();
        let is_due = {
            let ledger = self.quotas.ledger.lock();
            !ledger.is_current(compacted)
                || ledger.has_overflow_grown() && now >= self.overflow_count_at
        };
        if is_due {
            self.count();
        }
        let size = self.quotas.store_size();
        self.quotas.ledger.lock().observe(size);
        self.barriers.poll(&self.quotas, self.clock.now());
        life.later(POLL_INTERVAL, Self::poll);
    }

    fn count(&mut self) {
        let (quotas, begun) = (&self.quotas, self.clock.now());
        let (rules, compacted) = (self.file.rules.clone(), quotas.reader.compact_revision());
        let count = quotas.ledger.lock().begin_count(rules, compacted);
        let (result, size) = (count.run(&quotas.reader), quotas.store_size());
        quotas.ledger.lock().finish_count(result, size);
        quotas.changed.notify_waiters();
        metrics::set_rules(&self.file.rules, quotas.is_automatic, self.file.has_failed);
        let took = self.clock.now() - begun;
        self.overflow_count_at = begun + OVERFLOW_PAUSE.0.max(took * OVERFLOW_PAUSE.1);
        tracing::debug!(?took, "counted the usage of prefixes");
    }
}

impl Restartable for QuotaKeeper {
    const NAME: &'static str = "QuotaKeeper";

    fn inherit(&mut self, panicked: Self) {
        self.file = panicked.file;
    }

    fn started(&mut self, life: &mut Life<'_, Self>) {
        self.file.log_warnings();
        self.count();
        self.poll(life);
    }
}
