//! The limits of `--prefix-quota-auto`.
//!
//! Below a threshold every write passes. Above it, a prefix may have grown by no more than what is
//! still free below a ceiling; by twice that for updates. So a prefix that grows fast stops at the
//! threshold, one that grows slowly stops halfway to the ceiling, and the others keep the rest.
//! This is the dynamic threshold of shared switch buffers (Choudhury and Hahne, 1998).
//!
//! All percentages are of `--quota-backend-bytes`.

use crate::refusal::Limit;
use crate::table::{Account, UsageTable};
use crate::write::Charge;
use std::time::Duration;

/// The thresholds for creations and for updates. Between them is the reserve for updates.
const CREATE_PERCENT: i64 = 80;
const UPDATE_PERCENT: i64 = 85;
/// Only leases, deletions and the steps of a deletion go beyond.
const CEILING_PERCENT: i64 = 95;
/// A prefix that is refused may still take the steps of a deletion, while its old revisions are
/// below the first percentage and the store is below the second.
const DELETION_PERCENT: (i64, i64) = (2, 98);
/// The thresholds are lower by what other prefixes will write until the next compaction, but by no
/// more than this.
const REGROWTH_PERCENT_MAX: i64 = 10;
/// While the database file is above the ceiling, a prefix may have grown by this much.
const FULL_FILE_GROWTH_PERCENT: i64 = 10;
/// A member has at most this much in flight for a prefix, and one write more. It bounds what
/// members admit without knowing of each other.
const IN_FLIGHT_PERCENT: i64 = 1;
/// How often growth is sampled.
pub const GROWTH_INTERVAL: Duration = Duration::from_secs(10);
/// A prefix that gains less than this fraction of the quota in an interval is steady. Its growth is
/// then forgotten, while the store is below the percentage.
const STEADY_DIVISOR: i64 = 500;
const FORGET_PERCENT: i64 = 75;
/// Prefixes with accounts of their own. They are few, so that a client which invents prefixes soon
/// writes to the one account of the others.
pub(crate) const PREFIXES_MAX: usize = 250;
/// When that account has gained this fraction of the quota, the largest prefixes are found again.
const OVERFLOW_DIVISOR: i64 = 200;
/// Below `/registry/`, these never share an account with such a client, however small they are.
const PINNED_RESOURCES: [&[u8]; 8] = [
    b"configmaps/",
    b"deployments/",
    b"endpointslices/",
    b"minions/",
    b"pods/",
    b"replicasets/",
    b"secrets/",
    b"services/",
];

pub(crate) fn is_pinned(prefix: &[u8]) -> bool {
    prefix.strip_prefix(b"/registry/").is_some_and(|name| PINNED_RESOURCES.contains(&name))
}

/// Sizes of the store, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreSize {
    /// What rows take, as in `dbSizeInUse`.
    pub in_use: u64,
    /// The database file, with its free pages.
    pub file: u64,
}

/// The automatic mode, for a quota of so many bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Automatic(pub i64);

impl Automatic {
    fn percent(self, percent: i64) -> i64 {
        self.0 / 100 * percent
    }

    /// The usage of a prefix when the next compaction comes, if it goes on as before.
    fn expected(self, account: &Account) -> i64 {
        account.usage.bytes() + account.regrowth().min(self.percent(REGROWTH_PERCENT_MAX))
    }

    /// The bytes that the prefix of `account` may add, which may be negative, and the limit that
    /// follows.
    pub fn room(
        self,
        table: &UsageTable,
        account: &Account,
        size: StoreSize,
        creates: bool,
    ) -> (i64, Limit) {
        let (used, in_use, file) = (account.usage.bytes(), size.in_use as i64, size.file as i64);
        let (growth, free) = (used - account.baseline, self.percent(CEILING_PERCENT) - in_use);
        let regrowth =
            (table.regrowth - account.regrowth()).min(self.percent(REGROWTH_PERCENT_MAX));
        // A write adds to the growth, and takes from what is free.
        let (threshold, share) = match creates {
            true => (CREATE_PERCENT, (free - growth) / 2),
            false => (UPDATE_PERCENT, (2 * free - growth) / 3),
        };
        let room = (self.percent(threshold) - in_use - regrowth).max(share.min(free));
        let file_room = self.percent(FULL_FILE_GROWTH_PERCENT) - growth;
        let percent = |bytes: i64| bytes / self.percent(1).max(1);
        let is_file_full = file >= self.percent(CEILING_PERCENT) && room > 0 && file_room < room;
        match is_file_full {
            true => (file_room, Limit::FileSize(used + file_room, percent(file))),
            false => (room, Limit::Growth(used + room, percent(in_use))),
        }
    }

    /// The limit that `charge` would exceed. `in_flight` is that of the prefix, and `size` includes
    /// that of all.
    pub fn exceeded(
        self,
        table: &UsageTable,
        (mut account, in_flight): (Account, &Charge),
        size: StoreSize,
        charge: &Charge,
    ) -> Option<Limit> {
        let regrowth = account.regrowth();
        account.usage.old_bytes += in_flight.bytes;
        // The table's sum has the regrowth without what is in flight.
        account.peak = account.usage.bytes() + regrowth;
        let (room, limit) = self.room(table, &account, size, charge.created_keys > 0);
        let may_be_deletion = charge.enlarging_puts == 0
            && account.usage.old_bytes < self.percent(DELETION_PERCENT.0)
            && size.in_use as i64 + charge.file_bytes < self.percent(DELETION_PERCENT.1);
        (charge.file_bytes > room && !may_be_deletion).then_some(limit)
    }

    /// Whether a prefix in the overflow may have become large.
    pub fn has_overflow_grown(self, table: &UsageTable) -> bool {
        table.overflow_growth > self.0 / OVERFLOW_DIVISOR
    }

    /// Whether a write must wait for some of its prefix's `in_flight` to be applied.
    pub fn is_busy(self, in_flight: &Charge) -> bool {
        in_flight.file_bytes > self.percent(IN_FLIGHT_PERCENT)
    }

    /// Begins to measure growth. What grew before is not known, so the part of the store above the
    /// threshold is attributed by size. Otherwise each restart would give a culprit more.
    pub fn start(self, table: &mut UsageTable, size: StoreSize) {
        let in_use = size.in_use.max(1) as f64;
        let excess = (1.0 - self.percent(CREATE_PERCENT) as f64 / in_use).max(0.0);
        table.update(|_, account| {
            let used = account.usage.bytes();
            account.baseline = used - (used as f64 * excess) as i64;
            account.sampled = (used, used);
        });
    }

    /// Carries what is known of growth over to a table that was counted again.
    pub fn inherit(self, table: &mut UsageTable, before: &UsageTable, was_compacted: bool) {
        table.update(|prefix, account| {
            let known = prefix.map_or(before.overflow.as_ref(), |it| before.accounts.get(it));
            let Some(known) = known else { return };
            let peak = if was_compacted { known.usage.bytes() } else { known.peak };
            *account = Account { usage: account.usage, peak, ..*known };
            account.baseline = account.baseline.min(self.expected(account));
        });
    }

    /// Forgets the growth of steady prefixes. To be called every [`GROWTH_INTERVAL`].
    pub fn sample(self, table: &mut UsageTable, size: StoreSize) {
        let regrowth = table.regrowth.min(self.percent(REGROWTH_PERCENT_MAX));
        let forgets = size.in_use as i64 + regrowth < self.percent(FORGET_PERCENT);
        table.update(|_, account| {
            if account.usage.bytes() == account.sampled.0 {
                account.peak = 0;
            }
            let expected = self.expected(account);
            if forgets && expected - account.sampled.1 < self.0 / STEADY_DIVISOR {
                account.baseline = expected;
            }
            account.sampled = (account.usage.bytes(), expected);
        });
    }
}
