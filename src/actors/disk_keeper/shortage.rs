//! Decides how long a member goes on serving with less free space than its reserve.
//!
//! etcd goes on until a write fails, in its preallocated WAL and the free pages of its database.
//! rusd's checkpoints may fail sooner, but its WAL and memtable hold what they lack. So it goes on
//! for a part of that WAL, and keeps the rest for the time in which it stays full.

use std::time::{Duration, Instant};

/// How long a shortage goes unreported, and how long the deletion of surplus may take to end it.
const GRACE_TIME: Duration = Duration::from_secs(2);
/// The WAL that may be written during a shortage, unless surplus is being deleted. The rest is kept
/// for the deletions and elections of a member that stays full.
const GRACE_BYTES: u64 = 1024 * 1024;
/// With less unused WAL than this, none is written during a shortage. Each start on a full disk
/// begins a new shortage, so a member that keeps restarting would otherwise use all of it.
const GRACE_WAL_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// A time in which the disk has less than its reserve.
#[derive(Clone, Copy)]
pub(super) struct Shortage {
    pub since: Instant,
    /// The WAL's preallocated bytes that were unused then.
    pub wal_bytes: u64,
}

/// What DiskKeeper knows at one check during a [`Shortage`].
#[derive(Clone, Copy, Default)]
pub(super) struct Conditions {
    /// The WAL's preallocated bytes that are unused now.
    pub wal_bytes: u64,
    /// Surplus is being deleted.
    pub is_freeing: bool,
    /// A leader's snapshot did not fit on the disk.
    pub needs_space: bool,
}

impl Shortage {
    /// Whether it has lasted long enough to be reported.
    pub fn is_lasting(&self, now: Instant) -> bool {
        now - self.since >= GRACE_TIME
    }

    /// Whether the member goes on as if it had space.
    pub fn is_tolerated(&self, now: Instant, it: Conditions) -> bool {
        let written = self.wal_bytes.saturating_sub(it.wal_bytes);
        let has_wal = written < GRACE_BYTES && it.wal_bytes >= GRACE_WAL_BYTES_MIN;
        has_wal && !it.needs_space || it.is_freeing && !self.is_lasting(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_base::clock::{Clock as _, SystemClock};

    #[test]
    fn a_shortage_is_tolerated_until_its_part_of_the_wal_is_used() {
        let shortage = Shortage { since: SystemClock.now(), wal_bytes: 32 * GRACE_BYTES };
        let quiet = Conditions { wal_bytes: 31 * GRACE_BYTES + 1, ..Conditions::default() };
        let busy = Conditions { wal_bytes: 31 * GRACE_BYTES, ..quiet };
        // Whether it is tolerated just before the grace time ends, and from then on.
        let table = [
            (quiet, true, true),
            (Conditions { needs_space: true, ..quiet }, false, false),
            (busy, false, false),
            (Conditions { is_freeing: true, ..busy }, true, false),
        ];
        for (row, (conditions, early, late)) in table.into_iter().enumerate() {
            let after = |time| shortage.is_tolerated(shortage.since + time, conditions);
            assert_eq!(after(GRACE_TIME - Duration::from_millis(1)), early, "row {row}");
            assert_eq!([after(GRACE_TIME), after(1000 * GRACE_TIME)], [late; 2], "row {row}");
        }
    }

    #[test]
    fn a_shortage_that_begins_with_little_wal_is_not_tolerated() {
        let is_tolerated = |wal_bytes| {
            let shortage = Shortage { since: SystemClock.now(), wal_bytes };
            shortage.is_tolerated(shortage.since, Conditions { wal_bytes, ..Conditions::default() })
        };
        assert!(is_tolerated(GRACE_WAL_BYTES_MIN));
        assert!(!is_tolerated(GRACE_WAL_BYTES_MIN - 1));
    }
}
