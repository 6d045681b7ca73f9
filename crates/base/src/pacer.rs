//! Makes bulk work pause briefly while writes or small reads are arriving. When all CPUs are busy,
//! a put is otherwise delayed by the kernel's scheduler each time it moves to another thread.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The least length of a pause. tokio's timers extend it to their next tick, about 1 ms later.
const PAUSE: Duration = Duration::from_micros(100);
/// Chunks of bulk work between two pauses. About 0.4 ms for each holds the p99 of puts.
const CHUNKS_PER_PAUSE: u32 = 3;
/// Time after a foreground request during which more are expected.
pub const FOREGROUND_WINDOW: Duration = Duration::from_secs(1);

/// Shared by admission control and WatchHub. It only advises: the caller sets a timer.
#[derive(Debug, Default)]
pub struct BulkPacer {
    /// Foreground requests only set this flag, so that they need no lock and no clock.
    foreground_arrived: AtomicBool,
    /// When bulk work last found the flag set, and the chunks since the last pause.
    state: Mutex<(Option<Instant>, u32)>,
}

impl BulkPacer {
    /// Records a write or a small read.
    pub fn record_foreground(&self) {
        if !self.foreground_arrived.load(Relaxed) {
            self.foreground_arrived.store(true, Relaxed);
        }
    }

    /// Records a chunk of bulk work, and returns the pause that is due before the next, if any.
    pub fn after_chunk(&self, now: Instant) -> Option<Duration> {
        let (foreground_at, chunks) = &mut *self.state.lock();
        if self.foreground_arrived.swap(false, Relaxed) {
            *foreground_at = Some(now);
        }
        *chunks = (*chunks + 1) % CHUNKS_PER_PAUSE;
        let is_active = foreground_at.is_some_and(|at| now < at + FOREGROUND_WINDOW);
        (is_active && *chunks == 0).then_some(PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_work_pauses_only_after_recent_foreground_requests() {
        let (pacer, start) = (BulkPacer::default(), Instant::now());
        let pauses = |now| (0..2 * CHUNKS_PER_PAUSE).filter_map(|_| pacer.after_chunk(now)).count();
        assert_eq!(pauses(start), 0);
        pacer.record_foreground();
        assert_eq!([0, 1, 2].map(|n| pauses(start + FOREGROUND_WINDOW / 2 * n)), [2, 2, 0]);
    }
}
