//! Decides when a very busy watch stream waits, so that its events are joined.
//!
//! A client spends most of its time on each response, not on each event. HTTP/2's windows let the
//! server run far ahead of it, so a stream with many watchers would be sent one response for each
//! watcher and revision, and fall further behind than with fewer, larger responses.

use std::time::{Duration, Instant};

/// Time that a response counts for: a stream gets 2,500 a second without waiting.
const RESPONSE_TIME: Duration = Duration::from_micros(400);
/// How far a stream may be ahead of that rate: 1,000 responses.
const BURST: Duration = Duration::from_millis(400);
/// The longest wait, and so the most that this adds to an event's latency. etcd sends to a watcher
/// that has fallen behind every 100 ms (v3.5.17 `mvcc/watchable_store.go` syncWatchersLoop).
const WAIT_MAX: Duration = Duration::from_millis(40);

/// A token bucket of responses for one stream.
#[derive(Debug, Default)]
pub(super) struct ResponsePacer {
    /// When the responses so far would have been sent at the steady rate.
    busy_until: Option<Instant>,
}

impl ResponsePacer {
    /// Records `responses`, and returns until when the next events should gather, if at all.
    pub(super) fn record(&mut self, responses: usize, now: Instant) -> Option<Instant> {
        let time = RESPONSE_TIME.saturating_mul(u32::try_from(responses).unwrap_or(u32::MAX));
        let ahead = self.busy_until.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let ahead = (ahead + time).min(BURST + WAIT_MAX);
        self.busy_until = Some(now + ahead);
        (ahead > BURST).then(|| now + (ahead - BURST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_stream_within_the_rate_never_waits() {
        let (mut pacer, start) = (ResponsePacer::default(), Instant::now());
        assert!((0..10_000).all(|n| pacer.record(5, start + 2 * MS * n).is_none()));
    }

    #[test]
    fn a_stream_waits_after_its_burst_and_not_after_a_rest() {
        let (mut pacer, now) = (ResponsePacer::default(), Instant::now());
        assert_eq!(pacer.record(1000, now), None);
        assert_eq!(pacer.record(5, now), Some(now + 2 * MS));
        assert_eq!(pacer.record(usize::MAX, now), Some(now + WAIT_MAX));
        assert_eq!(pacer.record(1000, now + BURST + WAIT_MAX), None);
    }
}
