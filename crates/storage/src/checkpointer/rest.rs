//! How long nothing is written after a checkpoint: the disk and a core are others' meanwhile.

use std::time::{Duration, Instant};

/// After a checkpoint that took so long, so many times that pass before the next.
const REST_FACTOR: u32 = 10;
/// What the log may grow by during a rest, which is over then: what has not reached the database
/// file lies in the engine as well, and the directory's size would go up and down with it.
const REST_LOG_BYTES_MAX: u64 = 48 * 1024 * 1024;
/// A small one costs little, however long a busy disk kept it waiting: the longest rest after it,
/// and how many bytes it may have.
const REST_AFTER_SMALL_MAX: Duration = Duration::from_millis(300);
const SMALL_BYTES: u64 = 1024 * 1024;
/// Nobody is disturbed, and a rest need not be longer than after a small one, once the log has
/// grown by no more than this between two looks for so long.
const QUIET_LOG_BYTES: u64 = 16 * 1024;
const QUIET_AFTER: Duration = Duration::from_secs(1);
/// After [`IDLE_AFTER`] without a checkpoint, this many small ones have no pause. A short burst of
/// writes then reaches the file about as soon as in etcd, which commits every 100 ms (v3.5.17
/// `server/mvcc/backend/backend.go` defaultBatchInterval). A steady load gets no more checkpoints.
const BURST_CHECKPOINTS_MAX: u32 = 5;
const IDLE_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Rest {
    until: Instant,
    /// The same while little is written.
    until_if_quiet: Instant,
    /// Nothing is done before, whoever waits.
    insisted: Instant,
    /// Bytes of the log at the last look.
    log_bytes: u64,
    began_at_log_bytes: u64,
    /// When much was last written.
    busy_at: Instant,
    /// The newest compaction that has ended, as of the last look.
    compacted: i64,
    is_next_short: bool,
    /// When the last checkpoint ended.
    checkpointed_at: Instant,
    /// What is left of [`BURST_CHECKPOINTS_MAX`].
    burst_left: u32,
}

impl Rest {
    /// None.
    pub fn new(now: Instant) -> Rest {
        Rest {
            until: now,
            until_if_quiet: now,
            insisted: now,
            log_bytes: 0,
            began_at_log_bytes: 0,
            busy_at: now,
            compacted: 0,
            is_next_short: false,
            checkpointed_at: now,
            burst_left: BURST_CHECKPOINTS_MAX,
        }
    }

    /// Begins after a checkpoint of so many bytes.
    pub fn begin(&mut self, now: Instant, took: Duration, bytes: u64) {
        let previous = std::mem::replace(&mut self.checkpointed_at, now);
        if now.duration_since(previous) >= took + IDLE_AFTER {
            self.burst_left = BURST_CHECKPOINTS_MAX;
        }
        let is_in_burst = self.burst_left > 0 && bytes <= SMALL_BYTES;
        self.burst_left = self.burst_left.saturating_sub(1);
        let rest = if is_in_burst { Duration::ZERO } else { took * REST_FACTOR };
        let short = rest.min(REST_AFTER_SMALL_MAX);
        let is_short = std::mem::take(&mut self.is_next_short) || bytes <= SMALL_BYTES;
        self.until = now + if is_short { short } else { rest };
        self.until_if_quiet = now + short;
        self.began_at_log_bytes = self.log_bytes;
    }

    /// When a compaction has ended, this rest and the next are short. Its pages are used again from
    /// the third checkpoint on: what is written until then makes the file longer for good.
    pub fn note_compacted(&mut self, revision: i64) {
        if revision > self.compacted {
            (self.compacted, self.until, self.is_next_short) =
                (revision, self.until_if_quiet, true);
        }
    }

    /// Begins one that lasts so long whatever happens.
    pub fn insist(&mut self, now: Instant, rest: Duration) {
        (self.until, self.until_if_quiet, self.insisted) = (now + rest, now + rest, now + rest);
    }

    /// Whether it is over, at a look with so many bytes in the log. Who is waited for rests only as
    /// long as was insisted on.
    pub fn is_over(&mut self, now: Instant, log_bytes: u64, is_awaited: bool) -> bool {
        if log_bytes.saturating_sub(self.log_bytes) > QUIET_LOG_BYTES {
            self.busy_at = now;
        }
        self.log_bytes = log_bytes;
        if is_awaited {
            return now >= self.insisted;
        }
        let is_quiet = now.duration_since(self.busy_at) >= QUIET_AFTER;
        let is_full = log_bytes.saturating_sub(self.began_at_log_bytes) >= REST_LOG_BYTES_MAX;
        now >= if is_quiet || is_full { self.until_if_quiet } else { self.until }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const LARGE: u64 = 64 * 1024 * 1024;

    #[test]
    fn a_small_checkpoint_that_a_busy_disk_delays_is_followed_by_the_next_one_soon() {
        let start = Instant::now();
        for (took, bytes, rest) in
            [(5 * MS, 24_576, 50 * MS), (400 * MS, 24_576, 300 * MS), (400 * MS, LARGE, 4_000 * MS)]
        {
            let mut resting = Rest { burst_left: 0, ..Rest::new(start) };
            resting.begin(start, took, bytes);
            let mut log_bytes = 0;
            let mut is_over = |at| {
                // Much is written all the time.
                log_bytes += 2 * QUIET_LOG_BYTES;
                resting.is_over(start + at, log_bytes, false)
            };
            assert!(!is_over(rest - MS) && is_over(rest));
        }
    }

    #[test]
    fn only_the_first_small_checkpoints_after_an_idle_time_have_no_pause() {
        let mut now = Instant::now();
        let mut rest = Rest::new(now);
        let mut has_pause = |after: Duration, bytes| {
            now += after;
            rest.begin(now, 30 * MS, bytes);
            !rest.is_over(now + 100 * MS, 0, false)
        };
        // After a start, and again after an idle time.
        for idle in [Duration::ZERO, 1_100 * MS] {
            assert!(!has_pause(idle, 24_576));
            let pauses = [(); 7].map(|()| has_pause(400 * MS, 24_576));
            assert_eq!(pauses, [false, false, false, false, true, true, true]);
        }
        assert!(has_pause(1_100 * MS, LARGE));
    }

    #[test]
    fn a_rest_ends_when_the_log_has_grown_by_much() {
        let start = Instant::now();
        let mut rest = Rest::new(start);
        assert!(rest.is_over(start, LARGE, false));
        rest.begin(start, 10_000 * MS, LARGE);
        assert!(!rest.is_over(start + 900 * MS, LARGE + REST_LOG_BYTES_MAX - 1, false));
        assert!(rest.is_over(start + 900 * MS, LARGE + REST_LOG_BYTES_MAX, false));
        rest.insist(start, 10_000 * MS);
        assert!(!rest.is_over(start + 900 * MS, 3 * LARGE, false), "an error comes before it");
    }

    #[test]
    fn two_rests_are_short_after_a_compaction() {
        let start = Instant::now();
        let (mut rest, mut log_bytes) = (Rest::new(start), 0);
        let short = [0, 5, 5, 5].map(|compacted| {
            rest.begin(start, 1_000 * MS, LARGE);
            rest.note_compacted(compacted);
            log_bytes += 2 * QUIET_LOG_BYTES;
            rest.is_over(start + REST_AFTER_SMALL_MAX, log_bytes, false)
        });
        assert_eq!(short, [false, true, true, false]);
        rest.insist(start, 10_000 * MS);
        rest.note_compacted(6);
        assert!(!rest.is_over(start + 9_999 * MS, log_bytes, false), "an error comes before it");
    }

    #[test]
    fn a_rest_is_short_when_nothing_is_written() {
        let start = Instant::now();
        let mut rest = Rest::new(start);
        assert!(rest.is_over(start, LARGE, false));
        rest.begin(start, 10_000 * MS, LARGE);
        assert!(!rest.is_over(start + 999 * MS, LARGE + QUIET_LOG_BYTES, false));
        assert!(rest.is_over(start + 1_000 * MS, LARGE + 2 * QUIET_LOG_BYTES, false));
        assert!(!rest.is_over(start + 1_100 * MS, LARGE + LARGE / 2, false), "they write again");
        assert!(rest.is_over(start + 1_100 * MS, 2 * LARGE, true), "somebody waits");
        rest.insist(start, 10_000 * MS);
        for is_awaited in [false, true] {
            assert!(!rest.is_over(start + 9_999 * MS, 2 * LARGE, is_awaited));
            assert!(rest.is_over(start + 10_000 * MS, 2 * LARGE, is_awaited));
        }
    }
}
