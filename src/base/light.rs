//! Light calls, which are writes and small reads, and the rests that heavy work takes for them: on
//! processors that are all busy a put waits for the kernel at each of its threads.

use crate::base::clock::{Clock as _, SystemClock};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The rest behind a piece of work. The time of that is no measure for it, since a piece takes far
/// longer to send than to read.
const REST: Duration = Duration::from_micros(400);
/// For so long after a light call more are expected.
const EXPECTED_FOR: Duration = Duration::from_secs(1);

pub static LIGHT_CALLS: LightCalls = LightCalls::new();

/// They only raise a flag; heavy work looks at the clock.
pub struct LightCalls {
    came: AtomicBool,
    seen_at: Mutex<Option<Instant>>,
}

impl LightCalls {
    const fn new() -> LightCalls {
        LightCalls { came: AtomicBool::new(false), seen_at: Mutex::new(None) }
    }

    pub fn note(&self) {
        if !self.came.load(Relaxed) {
            self.came.store(true, Relaxed);
        }
    }

    /// Has this thread sleep for a moment, if there have been any of late.
    pub fn leave_room(&self) {
        if self.are_recent(SystemClock.now()) {
            std::thread::sleep(REST);
        }
    }

    fn are_recent(&self, now: Instant) -> bool {
        let mut seen_at = self.seen_at.lock();
        if self.came.swap(false, Relaxed) {
            *seen_at = Some(now);
        }
        seen_at.is_some_and(|at| now < at + EXPECTED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_that_disturbs_nobody_does_not_rest() {
        let (calls, now) = (LightCalls::new(), SystemClock.now());
        assert!(!calls.are_recent(now));
        calls.note();
        let later = [0, 1, 2].map(|halves| calls.are_recent(now + EXPECTED_FOR / 2 * halves));
        assert_eq!(later, [true, true, false]);
    }
}
