//! Limits how often a repeated event is logged.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Allows one log line per interval for each kind of event, and counts the others.
#[derive(Debug)]
pub struct LogLimiter {
    interval: Duration,
    /// For each kind, when it was last logged and how many lines were suppressed since.
    logged: Mutex<BTreeMap<&'static str, (Instant, u64)>>,
}

impl LogLimiter {
    pub fn new(interval: Duration) -> LogLimiter {
        LogLimiter { interval, logged: Mutex::default() }
    }

    /// If a line is due, returns how many of its kind were suppressed since the last one.
    pub fn allow(&self, kind: &'static str, now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock();
        match logged.get_mut(kind) {
            Some((at, suppressed)) if now < *at + self.interval => {
                *suppressed += 1;
                None
            }
            _ => Some(logged.insert(kind, (now, 0)).map_or(0, |(_, suppressed)| suppressed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_gets_one_line_per_interval_with_the_count_of_the_others() {
        let (start, limiter) = (Instant::now(), LogLimiter::new(Duration::from_secs(5)));
        let allow = |(kind, seconds)| limiter.allow(kind, start + Duration::from_secs(seconds));
        let events = [("a", 0), ("a", 1), ("b", 2), ("a", 4), ("a", 5), ("a", 10)];
        assert_eq!(events.map(allow), [Some(0), None, Some(0), None, Some(2), Some(0)]);
    }
}
