//! Times reads: etcd's warning about slow ones, and its histograms.

use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::release;
use rusd_obs::metrics::metrics;
use std::time::{Duration, Instant};
use tonic::Status;

/// Times one read, the wait for its index included, as etcd does
/// (etcd v3.5.17 `server/etcdserver/v3_server.go` Range, Txn).
pub(crate) struct SlowRead {
    begun: Instant,
    limit: Duration,
}

impl SlowRead {
    pub(crate) fn begin(limit: Duration) -> SlowRead {
        SlowRead { begun: SystemClock.now(), limit }
    }

    pub(crate) fn end<T>(
        self,
        (name, prefix): (&str, &'static str),
        request: impl FnOnce() -> String,
        result: &Result<T, Status>,
        response: impl FnOnce(&T) -> String,
    ) {
        let took = self.begun.elapsed();
        if release::minor().times_requests {
            let labels = [name, success(result)];
            metrics().request_duration.with_label_values(&labels).observe(took.as_secs_f64());
        }
        if took <= self.limit {
            return;
        }
        metrics().slow_apply.inc();
        tracing::warn!(
            took = ?took,
            "expected-duration" = ?self.limit,
            prefix,
            request = %request(),
            response = result.as_ref().map_or_else(|_| String::new(), response),
            error = result.as_ref().err().map(Status::message),
            "apply request took too long"
        );
    }
}

/// Reads a range, and times it if the emulated version has that metric (etcd v3.6.17
/// `etcdserver/txn/range.go` Range).
pub(crate) fn timed<T, E>(range: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    if !release::minor().times_ranges {
        return range();
    }
    let begun = SystemClock.now();
    let result = range();
    let seconds = begun.elapsed().as_secs_f64();
    metrics().range_duration.with_label_values(&[success(&result)]).observe(seconds);
    result
}

/// The value of the `success` label.
fn success<T, E>(result: &Result<T, E>) -> &'static str {
    if result.is_ok() { "true" } else { "false" }
}
