//! Reports a write stall: the time in which applying entries waits for the engine's memtables.

use crate::metrics::metrics;
use rusd_base::log_limiter::LogLimiter;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// A stall is logged once it is this long. The waiter reports at least at this interval.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(30);

static LOG: LazyLock<LogLimiter> = LazyLock::new(|| LogLimiter::new(LOG_INTERVAL));

/// One stall, which ends when this is dropped.
pub struct WriteStall {
    begun: Instant,
    reported: Instant,
}

impl WriteStall {
    pub fn begin(now: Instant) -> WriteStall {
        metrics().engine_write_stalled.inc();
        WriteStall { begun: now, reported: now }
    }

    /// Counts the time since the last report, so that a stall shows before it ends.
    pub fn report(&mut self, now: Instant, is_disk_full: bool) {
        let waited = now - std::mem::replace(&mut self.reported, now);
        metrics().engine_write_stall_seconds.inc_by(waited.as_secs_f64());
        let took = now - self.begun;
        if took >= REPORT_INTERVAL && LOG.allow("stall", now).is_some() {
            tracing::warn!(
                ?took,
                "disk-full" = is_disk_full,
                "applying is stalled until the engine has written its memtables"
            );
        }
    }
}

impl Drop for WriteStall {
    fn drop(&mut self) {
        metrics().engine_write_stalled.dec();
    }
}
