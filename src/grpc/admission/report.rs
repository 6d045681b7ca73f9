//! The metrics and log lines of admission control.

use super::policy::{Pool, ResetReason, Usage};
use super::{AdmissionError, Flow};
use rusd_base::backpressure::WatchPool;
use rusd_base::log_limiter::LogLimiter;
use rusd_obs::metrics::metrics;
use std::time::{Duration, Instant};

/// Least time between two log lines with the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Labels in the order of [`Pool::ALL`], and of [`ResetReason`].
const POOLS: [&str; 7] =
    ["small_read", "large_read", "write", "snapshot", "upload", "proposal", "worker"];
const RESET_REASONS: [&str; 3] = ["deadline", "stalled", "pinned"];

pub struct Reporter(LogLimiter);

impl Reporter {
    /// Creates the counters at zero, so that `increase()` sees their first event.
    pub fn new() -> Reporter {
        drop(["busy", "too_much"].map(|why| metrics().memory_refusals.with_label_values(&[why])));
        drop(RESET_REASONS.map(|why| metrics().admission_resets.with_label_values(&[why])));
        Reporter(LogLimiter::new(LOG_INTERVAL))
    }

    pub fn waited(&self, pool: Pool, wait: Duration) {
        if !wait.is_zero() {
            let histogram = metrics().admission_wait.with_label_values(&[POOLS[pool as usize]]);
            histogram.observe(wait.as_secs_f64());
        }
    }

    pub fn rejected(&self, flow: &Flow, error: AdmissionError, now: Instant) {
        let reason = if error == AdmissionError::Busy { "busy" } else { "too_much" };
        metrics().memory_refusals.with_label_values(&[reason]).inc();
        self.log("admission control rejected a request", reason, flow, now);
    }

    pub fn reset(&self, flow: &Flow, reason: ResetReason, now: Instant) {
        let reason = RESET_REASONS[reason as usize];
        metrics().admission_resets.with_label_values(&[reason]).inc();
        self.log("admission control reset a response or an upload", reason, flow, now);
    }

    pub fn usage(&self, pools: &[(Pool, Usage)], watch: &WatchPool) {
        let metrics = metrics();
        for (pool, usage) in pools {
            let label = [POOLS[*pool as usize]];
            metrics.admission_queued.with_label_values(&label).set(usage.queued_requests as f64);
            if *pool != Pool::Worker {
                metrics.admission_used.with_label_values(&label).set(usage.used as f64);
            }
            if ![Pool::Worker, Pool::Proposal].contains(pool) {
                metrics.admission_limit.with_label_values(&label).set(usage.capacity as f64);
            }
        }
        metrics.admission_used.with_label_values(&["watch"]).set(watch.used_bytes() as f64);
        metrics.admission_limit.with_label_values(&["watch"]).set(watch.capacity_bytes() as f64);
    }

    fn log(&self, message: &str, reason: &'static str, flow: &Flow, now: Instant) {
        let Some(suppressed) = self.0.allow(reason, now) else { return };
        let (client, remote) = (flow.client.as_deref(), flow.address.as_deref());
        let prefix = &*String::from_utf8_lossy(&flow.prefix);
        tracing::warn!(reason, client, remote, prefix, suppressed, "{message}");
    }
}
