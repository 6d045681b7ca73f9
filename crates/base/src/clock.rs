//! Time as a parameter: the only place that reads a clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A source of time. The core takes `now` as a value; actors and edges hold a clock.
pub trait Clock: Send + Sync + 'static {
    /// Monotonic now.
    fn now(&self) -> Instant;
    /// Wall clock, since the Unix epoch.
    fn unix(&self) -> Duration;
    /// For how long the machine has been suspended in all, which [`Clock::now`] does not count.
    /// Only differences have a meaning. Setting the wall clock does not change it.
    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}

/// The machine's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn unix(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    #[cfg(target_os = "linux")]
    fn suspended(&self) -> Duration {
        use rustix::time::{ClockId, clock_gettime};
        use std::sync::LazyLock;
        fn since_boot() -> Duration {
            Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
        }
        // In a time namespace the two clocks begin anywhere.
        static FIRST: LazyLock<(Instant, Duration)> =
            LazyLock::new(|| (Instant::now(), since_boot()));
        let (awake_from, boot_from) = *FIRST;
        since_boot().saturating_sub(boot_from).saturating_sub(awake_from.elapsed())
    }
}
