//! Clocks that run only while a component works. A request reads one before and after it waits,
//! and so learns how much of the wait went to that component, without being tracked through it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

/// Runs while the WAL is being fsynced.
pub static WAL_FSYNC: BusyClock = BusyClock::new();
/// Runs while committed entries are being applied.
pub static APPLY: BusyClock = BusyClock::new();

/// The total time that a component has worked. One thread at a time may start it.
#[derive(Default)]
pub struct BusyClock {
    first_start: OnceLock<Instant>,
    /// The lowest bit is set while it runs. The other bits are the total in microseconds, less the
    /// time of the latest start while it runs. One word, so that readers need no lock.
    state: AtomicI64,
}

/// One period of work, which ends when this is dropped.
pub struct BusyPeriod<'a> {
    clock: &'a BusyClock,
    start: Instant,
}

impl BusyClock {
    pub const fn new() -> BusyClock {
        BusyClock { first_start: OnceLock::new(), state: AtomicI64::new(0) }
    }

    pub fn start(&self, now: Instant) -> BusyPeriod<'_> {
        self.first_start.get_or_init(|| now);
        let offset = self.micros(now) as i64 - self.since_first_start(now);
        self.state.store(offset << 1 | 1, Ordering::Release);
        BusyPeriod { clock: self, start: now }
    }

    /// Microseconds of work until `now`, including a period that has not ended.
    pub fn micros(&self, now: Instant) -> u64 {
        let state = self.state.load(Ordering::Acquire);
        let running = if state & 1 == 1 { self.since_first_start(now) } else { 0 };
        ((state >> 1) + running).max(0) as u64
    }

    fn since_first_start(&self, now: Instant) -> i64 {
        let first = self.first_start.get();
        first.map_or(0, |first| now.saturating_duration_since(*first).as_micros() as i64)
    }
}

impl Drop for BusyPeriod<'_> {
    fn drop(&mut self) {
        let total = self.clock.micros(self.start + self.start.elapsed());
        self.clock.state.store((total as i64) << 1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_base::clock::{Clock as _, SystemClock};
    use std::time::Duration;

    #[test]
    fn busy_clock_counts_an_unfinished_period_and_no_idle_time() {
        let (clock, start, hour) = (BusyClock::new(), SystemClock.now(), Duration::from_secs(3600));
        let period = clock.start(start);
        assert_eq!(clock.micros(start + hour), 3_600_000_000);
        drop(period);
        let total = clock.micros(start + hour);
        assert!(total < 60_000_000, "{total}");
        let _period = clock.start(start + hour);
        assert_eq!(clock.micros(start + 2 * hour), total + 3_600_000_000);
    }
}
