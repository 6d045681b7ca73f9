//! Decides when watchers are told of new revisions without a request for each. A stream is *eager*
//! for a short time after it has requested progress. docs/decisions/low-latency-reads.md has the
//! reasons.
//!
//! DEVIATION: etcd sends progress notifications only on request, and every ten minutes.

use rusd_mvcc::watch::StreamId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// For how long a progress request makes its stream eager. Kubernetes sends one in 100 ms at most
/// (k8s.io/apiserver v0.38 `cacher/progress` progressRequestPeriod), and must be free to send the
/// next when this ends.
pub(crate) const EAGER_PERIOD: Duration = Duration::from_millis(120);
/// The least time between two rounds of notifications.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(3);
/// The time until the next round, for each watcher in a large one. It bounds the member's rate.
const INTERVAL_PER_WATCHER: Duration = Duration::from_micros(200);

struct EagerStream {
    until: Instant,
    /// The revision of its last round, or of its request.
    revision: i64,
}

/// The watchers that have `progress_notify`, and the eager ones among their streams.
#[derive(Default)]
pub(super) struct EagerProgress {
    /// No set is empty.
    watchers: BTreeMap<StreamId, BTreeSet<i64>>,
    /// Only these cost anything for a new revision. Each is in `watchers`.
    eager: BTreeMap<StreamId, EagerStream>,
    next_round: Option<Instant>,
}

impl EagerProgress {
    pub fn add_watcher(&mut self, stream: StreamId, id: i64) {
        self.watchers.entry(stream).or_default().insert(id);
    }

    pub fn remove_watcher(&mut self, stream: StreamId, id: i64) {
        if self.watchers.get_mut(&stream).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.remove_stream(stream);
        }
    }

    pub fn remove_stream(&mut self, stream: StreamId) {
        self.watchers.remove(&stream);
        self.eager.remove(&stream);
    }

    /// Records a progress request, whose own response covers `revision`.
    pub fn requested(&mut self, stream: StreamId, revision: i64, now: Instant) {
        if self.watchers.contains_key(&stream) {
            self.eager.insert(stream, EagerStream { until: now + EAGER_PERIOD, revision });
        }
    }

    /// Whether no stream is eager, so that [`EagerProgress::run_round`] would do nothing.
    pub fn is_idle(&self) -> bool {
        self.eager.is_empty()
    }

    /// If a round is due, calls `notify` for the watchers of each eager stream that has not had one
    /// at `revision`. That returns false if the stream has no room. Returns when to call again for
    /// a revision that was held back.
    pub fn run_round(
        &mut self,
        revision: i64,
        now: Instant,
        mut notify: impl FnMut(StreamId, &BTreeSet<i64>) -> bool,
    ) -> Option<Instant> {
        if self.next_round.is_some_and(|next| now < next) {
            return self.next_round;
        }
        self.eager.retain(|_, stream| now < stream.until);
        let (mut count, mut is_held_back) = (0u32, false);
        for (id, stream) in self.eager.iter_mut().filter(|(_, it)| it.revision < revision) {
            let watchers = &self.watchers[id];
            if notify(*id, watchers) {
                stream.revision = revision;
                count = count.saturating_add(watchers.len().try_into().unwrap_or(u32::MAX));
            } else {
                (count, is_held_back) = (count.saturating_add(1), true);
            }
        }
        if count > 0 {
            self.next_round = Some(now + ROUND_INTERVAL_MIN.max(INTERVAL_PER_WATCHER * count));
        }
        self.next_round.filter(|_| is_held_back)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: StreamId = StreamId(1);
    const MILLISECOND: Duration = Duration::from_millis(1);

    /// A stream with so many watchers, which has requested progress at revision 1.
    fn eager(watchers: i64, now: Instant) -> EagerProgress {
        let mut progress = EagerProgress::default();
        (0..watchers).for_each(|id| progress.add_watcher(STREAM, id));
        progress.requested(STREAM, 1, now);
        progress
    }

    /// The watchers that are notified, and when to call again.
    fn round(it: &mut EagerProgress, revision: i64, now: Instant) -> (usize, Option<Instant>) {
        let mut count = 0;
        let next = it.run_round(revision, now, |_, ids| {
            count += ids.len();
            true
        });
        (count, next)
    }

    #[test]
    fn a_revision_that_is_held_back_goes_with_the_next_round() {
        let start = Instant::now();
        let (mut progress, next) = (eager(1, start), start + ROUND_INTERVAL_MIN);
        assert_eq!(round(&mut progress, 1, start), (0, None), "the request's response has it");
        assert_eq!(round(&mut progress, 2, start), (1, None));
        assert_eq!(round(&mut progress, 3, start + MILLISECOND), (0, Some(next)));
        assert_eq!(round(&mut progress, 3, next), (1, None));
        assert_eq!(round(&mut progress, 3, next + ROUND_INTERVAL_MIN), (0, None));
    }

    #[test]
    fn a_stream_is_eager_for_a_period_after_each_request_while_it_has_such_watchers() {
        let start = Instant::now();
        let (mut progress, end) = (eager(1, start), start + EAGER_PERIOD);
        assert_eq!(round(&mut progress, 2, end - 5 * MILLISECOND).0, 1);
        assert_eq!(round(&mut progress, 3, end).0, 0);
        assert!(progress.is_idle());
        progress.requested(STREAM, 3, end);
        assert_eq!(round(&mut progress, 4, end).0, 1);
        progress.remove_watcher(STREAM, 0);
        progress.requested(STREAM, 4, end);
        assert!(progress.is_idle() && progress.watchers.is_empty());
    }

    #[test]
    fn the_rate_is_bounded_for_any_number_of_watchers() {
        for watchers in [1, 15, 16, 1_000, 100_000] {
            let start = Instant::now();
            let (mut progress, mut count) = (eager(watchers, start), 0);
            for step in 0..10_000 {
                let now = start + MILLISECOND / 10 * step;
                progress.requested(STREAM, 0, now);
                count += round(&mut progress, i64::from(step) + 1, now).0 as i64;
            }
            assert!(
                count >= watchers && count <= (334 * watchers).min(5_000 + watchers),
                "{count}"
            );
        }
    }

    #[test]
    fn a_stream_without_room_is_tried_again_until_its_period_ends() {
        let start = Instant::now();
        let (mut progress, mut now) = (eager(1, start), start);
        while let Some(next) = progress.run_round(2, now, |_, _| false) {
            assert_eq!(next, now + ROUND_INTERVAL_MIN);
            now = next;
        }
        assert_eq!(now, start + EAGER_PERIOD);
    }
}
