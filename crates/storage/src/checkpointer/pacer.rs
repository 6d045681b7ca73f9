//! Decides the pause after each chunk of a long write, so that the WAL's fsyncs come in between.
//! Nothing here sleeps or reads a clock.

use super::schedule::Urgency;
use crate::checkpoint::SyncPolicy;
use rusd_base::pacer::FOREGROUND_WINDOW;
use std::time::{Duration, Instant};

/// The pause after a chunk, as a multiple of its duration, and the longest one.
const PAUSE_FACTOR: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Once the WAL has grown by so much during the write, there are no more pauses: the pages that a
/// compaction frees are needed for those rows, or the file gets longer.
const PAUSED_LOG_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Paces one write.
pub(super) struct Pacer {
    first_log_bytes: u64,
    last_log_bytes: u64,
    /// From then on no client counts as writing.
    idle_at: Instant,
    chunk_begun: Instant,
}

impl Pacer {
    pub(super) fn new(log_bytes: u64, now: Instant) -> Pacer {
        let (first_log_bytes, last_log_bytes) = (log_bytes, log_bytes);
        Pacer { first_log_bytes, last_log_bytes, idle_at: now, chunk_begun: now }
    }

    /// Returns the pause after a chunk that has ended `now`, and when the next ones are fsynced.
    pub(super) fn after_chunk(
        &mut self,
        log_bytes: u64,
        urgency: Urgency,
        now: Instant,
    ) -> (Duration, SyncPolicy) {
        if std::mem::replace(&mut self.last_log_bytes, log_bytes) != log_bytes {
            self.idle_at = now + FOREGROUND_WINDOW;
        }
        let (pause, policy) = if now >= self.idle_at {
            (Duration::ZERO, SyncPolicy::Rarely)
        } else if urgency == Urgency::Client {
            (Duration::ZERO, SyncPolicy::ByTime)
        } else if log_bytes.saturating_sub(self.first_log_bytes) >= PAUSED_LOG_BYTES_MAX {
            (Duration::ZERO, SyncPolicy::EveryChunk)
        } else {
            (((now - self.chunk_begun) * PAUSE_FACTOR).min(PAUSE_MAX), SyncPolicy::EveryChunk)
        };
        self.chunk_begun = now + pause;
        (pause, policy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SyncPolicy::{ByTime, EveryChunk, Rarely};
    use Urgency::{Client, Maintenance, Routine};

    #[test]
    fn only_clients_that_write_and_do_not_wait_cause_pauses() {
        let mut now = Instant::now();
        let mut pacer = Pacer::new(7, now);
        let window = FOREGROUND_WINDOW.as_millis() as u64;
        // The chunk's milliseconds, the WAL's bytes and the urgency; the pause and the policy.
        for (took, log_bytes, urgency, expected) in [
            (10, 7, Routine, (0, Rarely)),
            (10, 8, Routine, (20, EveryChunk)),
            (5, 8, Maintenance, (10, EveryChunk)),
            (500, 9, Routine, (200, EveryChunk)),
            (10, 10, Client, (0, ByTime)),
            (window, 10, Client, (0, Rarely)),
            (10, 6 + PAUSED_LOG_BYTES_MAX, Routine, (20, EveryChunk)),
            (10, 7 + PAUSED_LOG_BYTES_MAX, Routine, (0, EveryChunk)),
        ] {
            now += Duration::from_millis(took);
            let (pause, policy) = pacer.after_chunk(log_bytes, urgency, now);
            assert_eq!((pause.as_millis(), policy), expected, "{took} ms at {log_bytes} bytes");
            now += pause;
        }
    }
}
