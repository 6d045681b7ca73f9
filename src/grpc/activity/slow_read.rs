//! Times reads: etcd's warning about slow ones, and its histograms.

use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Result;
use rusd_base::release;
use rusd_obs::metrics::metrics;
use std::time::{Duration, Instant};
use tonic::Status;

/// Watches over the time of one read, the wait for its index included, as etcd does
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
        answer: &std::result::Result<T, Status>,
        response: impl FnOnce(&T) -> String,
    ) {
        let took = SystemClock.now().duration_since(self.begun);
        if release::minor().times_requests {
            let labels = [name, success(answer)];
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
            response = answer.as_ref().map_or_else(|_| String::new(), response),
            error = answer.as_ref().err().map(Status::message),
            "apply request took too long"
        );
    }
}

/// Makes a range, and notes how long it takes where metrics tell that (etcd v3.6.17
/// `etcdserver/txn/range.go` Range).
pub(crate) fn timed<T>(range: impl FnOnce() -> Result<T>) -> Result<T> {
    if !release::minor().times_ranges {
        return range();
    }
    let begun = SystemClock.now();
    let answer = range();
    let took = SystemClock.now().duration_since(begun);
    let labels = [success(&answer)];
    metrics().range_duration.with_label_values(&labels).observe(took.as_secs_f64());
    answer
}

/// As metrics name it.
fn success<T, E>(answer: &std::result::Result<T, E>) -> &'static str {
    if answer.is_ok() { "true" } else { "false" }
}
