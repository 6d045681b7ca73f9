//! The limits of `--prefix-quota-auto`.
//!
//! Growth is measured from when the store passes a threshold. From there each prefix may take a
//! quarter of what was free below a ceiling, but at most half of what the others leave. So any
//! number of prefixes stays below the ceiling. This is the dynamic threshold of shared switch
//! buffers (Choudhury and Hahne, 1998).
//!
//! The limit depends on a prefix only by its growth, and falls with that. So a prefix that has not
//! grown is the last to be refused, whatever its size.
//!
//! All percentages are of `--quota-backend-bytes`. The store's *fill* is its size in use, and the
//! tombstones that deleting every key would add. Its *level* also has what steady prefixes will
//! write until the next compaction.

mod growth;

use crate::refusal::{FullStore, Limit};
use crate::table::{Account, UsageTable};
use crate::write::Charge;
use bytes::Bytes;

/// The level up to which creations pass, and from which growth is measured.
const CREATE_PERCENT: i64 = 80;
/// The level up to which updates pass.
const UPDATE_PERCENT: i64 = 85;
/// Only leases and the steps of a deletion take the fill beyond.
const CEILING_PERCENT: i64 = 95;
/// A prefix that is refused may still take the steps of a deletion, while its old revisions are
/// below the first percentage and the fill is below the second.
const DELETION_PERCENT: (i64, i64) = (2, 98);
/// The level exceeds the fill by no more than this.
const REGROWTH_PERCENT_MAX: i64 = 10;
/// Once the database file is above the ceiling, a prefix may grow by this much.
const FULL_FILE_GROWTH_PERCENT: i64 = 10;
/// A member has at most this much in flight, and one write more. It bounds what members admit
/// without knowing of each other, and so is also the least growth that is worth acting on.
const IN_FLIGHT_PERCENT: i64 = 1;
/// Prefixes with accounts of their own, and as many of Kubernetes' resources. They are few, so that
/// a client which invents prefixes soon writes to the one account of the others.
pub(crate) const PREFIXES_MAX: usize = 250;

/// Sizes of the store, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreSize {
    /// What rows take, as in `dbSizeInUse`.
    pub in_use: u64,
    /// The database file, with its free pages.
    pub file: u64,
}

/// The reason why growth is limited. Growth is measured from when it arises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pressure {
    None,
    /// The database file is at the ceiling, although the level is low.
    File,
    /// The level is at [`CREATE_PERCENT`].
    Level,
}

/// The automatic mode of one member. Sizes are in bytes.
#[derive(Debug)]
pub(crate) struct Automatic {
    quota: i64,
    pressure: Pressure,
    /// The size in use beside the rows of keys: etcd's leases, users and members.
    overhead: i64,
    file: i64,
    /// What was free below the ceiling when measuring began, less the growth that was excused.
    free_at_start: i64,
    /// By how much prefixes have beaten their records since growth last faded.
    gained: i64,
    /// The table still has what a compaction has freed, or is of another store. Until it is
    /// counted again no records are set, since steady prefixes would seem to set them.
    is_stale: bool,
}

impl Automatic {
    pub fn new(quota: i64) -> Automatic {
        Automatic {
            quota,
            pressure: Pressure::None,
            overhead: 0,
            file: 0,
            free_at_start: 0,
            gained: 0,
            is_stale: false,
        }
    }

    fn percent(&self, percent: i64) -> i64 {
        self.quota * percent / 100
    }

    fn in_percent(&self, bytes: i64) -> i64 {
        bytes * 100 / self.quota.max(1)
    }

    fn fill(&self, table: &UsageTable) -> i64 {
        self.overhead + table.totals().file_bytes + table.totals().reserve
    }

    fn level(&self, table: &UsageTable) -> i64 {
        let fill = self.fill(table);
        let regrowth = table.totals().regrowth.min(self.percent(REGROWTH_PERCENT_MAX));
        // A forecast must not make the store full.
        fill.max((fill + regrowth).min(self.percent(UPDATE_PERCENT)))
    }

    /// The bytes that a prefix may add, which may be negative, if the store has `more` bytes.
    fn room(&self, table: &UsageTable, growth: i64, more: i64, creates: bool) -> i64 {
        let level = self.level(table) + more;
        let below_threshold = self.percent(CREATE_PERCENT) - level;
        let (growth, free_at_start) = match self.pressure {
            Pressure::Level => (growth, self.free_at_start),
            Pressure::None | Pressure::File => (-below_threshold, 0),
        };
        let left_by_others = self.percent(CEILING_PERCENT) - level + growth;
        // With a quarter, a prefix that is at the threshold for updates stays below 88% after a
        // restart has erased its growth. It is of the space at the start, or a culprit would cut
        // the share in which other clients keep their old revisions until the next compaction.
        let share = (free_at_start.max(left_by_others) / 4).min(left_by_others / 2) - growth;
        if creates { share } else { share.max(self.percent(UPDATE_PERCENT) - level) }
    }

    /// The bytes that a prefix may add while the database file is full.
    fn file_room(&self, growth: i64) -> i64 {
        match self.pressure {
            Pressure::File => self.percent(FULL_FILE_GROWTH_PERCENT) - growth,
            Pressure::None | Pressure::Level => i64::MAX,
        }
    }

    /// The usage from which the prefix of `account` may create no key.
    pub fn limit(&self, table: &UsageTable, account: &Account) -> i64 {
        let (used, growth) = (account.footprint.usage.bytes(), account.growth());
        let room = self.room(table, growth, 0, true).min(self.file_room(growth)).max(0);
        // The room is in bytes of the database file, of which the usage is only a part.
        let part = if used == 0 { 1.0 } else { used as f64 / account.size() as f64 };
        used + (room as f64 * part) as i64
    }

    /// The limit that `charge` would exceed, if other puts came first: `own` bytes of its prefix,
    /// and `all` bytes in total.
    pub fn exceeded(
        &self,
        table: &UsageTable,
        account: &Account,
        (own, all): (i64, i64),
        charge: &Charge,
    ) -> Option<Limit> {
        let (growth, fill) = ((account.size() + own - account.baseline).max(0), self.fill(table));
        let may_be_deletion = charge.enlarging_puts == 0
            && account.footprint.usage.old_bytes + own < self.percent(DELETION_PERCENT.0)
            && fill + all + charge.size < self.percent(DELETION_PERCENT.1);
        let creates = charge.added_keys() > 0;
        let (room, used) =
            (self.room(table, growth, all, creates), account.footprint.usage.bytes());
        let is_too_large = charge.size > self.room(table, 0, all, creates);
        let passes_ceiling = fill + all + charge.size > self.percent(CEILING_PERCENT);
        if may_be_deletion {
            None
        } else if passes_ceiling || is_too_large && !self.has_grown(account) {
            Some(self.store_full(table))
        } else if charge.size > room {
            Some(Limit::Growth { limit: used + room.max(0), percent: self.in_percent(fill) })
        } else if charge.size > self.file_room(growth) {
            Some(Limit::FileSize { percent: self.in_percent(self.file) })
        } else {
            None
        }
    }

    /// The limit of a write that would raise NOSPACE.
    pub fn alarm_limit(&self, table: &UsageTable, charge: &Charge) -> Limit {
        match self.pressure == Pressure::Level || self.fill(table) + charge.size >= self.quota {
            true => self.store_full(table),
            false => Limit::FileSize { percent: self.in_percent(self.file) },
        }
    }

    fn store_full(&self, table: &UsageTable) -> Limit {
        let named = |(prefix, account): (&[u8], &Account)| {
            (Bytes::copy_from_slice(prefix), account.footprint.usage.bytes())
        };
        let largest = table.iter().max_by_key(|(prefix, account)| (account.size(), *prefix));
        let grown = table.iter().filter(|(_, account)| self.has_grown(account));
        let grown = grown.max_by_key(|(prefix, account)| (account.growth(), *prefix));
        Limit::StoreFull(Box::new(FullStore {
            percent: self.in_percent(self.fill(table)),
            reserve_percent: self.in_percent(table.totals().reserve),
            largest: largest.map(named),
            grown_most: grown.map(named),
        }))
    }

    fn has_grown(&self, account: &Account) -> bool {
        self.notable_growth(account) > 0
    }

    /// The growth in whole steps of [`IN_FLIGHT_PERCENT`], so that a few writes blame no prefix.
    pub fn notable_growth(&self, account: &Account) -> i64 {
        account.growth() - account.growth() % self.percent(IN_FLIGHT_PERCENT).max(1)
    }

    /// Whether a prefix in the overflow may have become large.
    pub fn has_overflow_grown(&self, table: &UsageTable) -> bool {
        table.overflow_growth > self.percent(IN_FLIGHT_PERCENT)
    }

    /// Whether a write must wait for some of the bytes in flight to be applied. Its prefix's `own`
    /// count twice, so that one prefix leaves half to the others.
    pub fn is_busy(&self, (own, all): (i64, i64)) -> bool {
        own + all > self.percent(IN_FLIGHT_PERCENT)
    }
}
