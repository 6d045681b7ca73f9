//! Holds back a line that comes again and again, as zap does with etcd's settings: of those with
//! the same level and message in a second the first hundred are written, and then every hundredth
//! (etcd v3.5.17 `client/pkg/logutil/zap.go` DefaultZapLoggerConfig).

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

/// Lines that are written before any is held back, and of how many one is from then on.
const HUNDRED: u64 = 100;
/// Messages share so many counters; two that meet in one are counted together.
const COUNTERS: usize = 4096;

/// Counts lines by what they say.
pub(super) struct Sampler {
    /// The second, in the upper half, and how many came in it.
    counters: Vec<AtomicU64>,
    /// Nobody can choose messages that meet.
    hasher: RandomState,
}

impl Sampler {
    pub(super) fn new() -> Sampler {
        let counters = (0..COUNTERS).map(|_| AtomicU64::new(0)).collect();
        Sampler { counters, hasher: RandomState::new() }
    }

    /// Whether a line is written that is said in this second.
    pub(super) fn passes(&self, level: &str, message: &str, second: u64) -> bool {
        let hash = self.hasher.hash_one((level, message));
        let Some(counter) = self.counters.get(hash as usize % COUNTERS) else { return true };
        let second = second << 32;
        let next = |before: u64| match before & !u64::from(u32::MAX) == second {
            true => before + 1,
            false => second + 1,
        };
        let before = counter.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |n| Some(next(n)));
        let count = next(before.unwrap_or_default()) & u64::from(u32::MAX);
        count <= HUNDRED || count.is_multiple_of(HUNDRED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_equal_lines_the_first_hundred_and_every_hundredth_pass() {
        let sampler = Sampler::new();
        let passed = |message: &str, second| {
            (0..1000).filter(|_| sampler.passes("warn", message, second)).count()
        };
        assert_eq!(passed("rejected connection", 7), 109);
        assert_eq!(passed("rejected connection", 8), 109);
        assert!(sampler.passes("warn", "another", 8));
    }
}
