//! The brake on writes. What the database file lacks lies in the log and in the engine's tables,
//! and a start reads both. A load that is quicker than checkpoints would fill the disk with them,
//! so each party gets the less through the further the file is behind. A party that writes
//! little does not wait, unless it meets a flood in its lane.

use crate::base::limits::CHECKPOINT_LAG_BYTES;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// What a party may write when the brake sets in.
const BYTES_PER_SECOND_MAX: u64 = 64 << 20;
/// That is halved with so many more bytes of lag, down to 1 MiB: a member goes on although it
/// cannot write its file, or defragments it for an hour.
const HALVING_BYTES: u64 = 64 << 20;
const HALVINGS_MAX: u64 = 6;
/// A party may be so far ahead of its rate.
const BURST: Duration = Duration::from_millis(100);

/// One party's.
#[derive(Default)]
pub(super) struct Brake {
    /// When it will have paid for what it has written, in nanoseconds.
    paid_at: AtomicU64,
}

impl Brake {
    /// How long a write waits, which is no longer than `most`. `now` counts from any one moment.
    pub(super) fn wait(&self, bytes: u64, lag: u64, now: Duration, most: Duration) -> Duration {
        let Some(excess) = lag.checked_sub(CHECKPOINT_LAG_BYTES) else { return Duration::ZERO };
        let rate = BYTES_PER_SECOND_MAX >> (excess / HALVING_BYTES).min(HALVINGS_MAX);
        let price = bytes.saturating_mul(1_000_000_000) / rate;
        let [earliest, latest] = [now, now + BURST + most].map(|at| at.as_nanos() as u64);
        // What others have left unpaid, because they waited their longest, is forgiven.
        let later = |at: u64| Some(at.clamp(earliest, latest) + price);
        let (Ok(before) | Err(before)) = self.paid_at.fetch_update(Relaxed, Relaxed, later);
        Duration::from_nanos(before).saturating_sub(now + BURST).min(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_further_behind_the_less_goes_through() {
        let seconds_for_a_gibibyte = |lag| {
            let brake = Brake::default();
            let write = |now, _| now + brake.wait(1 << 20, lag, now, SECOND);
            (0..=1024).fold(Duration::ZERO, write).as_secs_f64().round()
        };
        let begins = CHECKPOINT_LAG_BYTES;
        let lags = [begins - 1, begins, begins + 2 * HALVING_BYTES, u64::MAX];
        assert_eq!(lags.map(seconds_for_a_gibibyte), [0.0, 16.0, 64.0, 1024.0]);
    }

    #[test]
    fn a_flood_leaves_no_debt_and_little_passes_at_once() {
        let brake = Brake::default();
        let longest =
            |bytes, now| (0..100).map(|_| brake.wait(bytes, u64::MAX, now, SECOND)).max().unwrap();
        assert_eq!(longest(1 << 20, Duration::ZERO), SECOND);
        assert_eq!(longest(1000, 2 * SECOND + BURST), Duration::ZERO);
    }
}
