//! Measures how much each prefix has grown, across compactions, restarts and new stores.

use super::{
    Automatic, CEILING_PERCENT, CREATE_PERCENT, IN_FLIGHT_PERCENT, Pressure, REGROWTH_PERCENT_MAX,
    StoreSize,
};
use crate::layout::Content;
use crate::table::{Account, Footprint, OTHER_PREFIXES, UsageTable};

impl Automatic {
    /// Adds an applied change to `table`.
    pub fn record(
        &mut self,
        table: &mut UsageTable,
        (prefix, content): (&[u8], Content),
        change: Footprint,
    ) {
        let name = (prefix, content != Content::Other);
        table.add(name, change, |account| {
            let gain = if self.is_stale { 0 } else { (account.size() - account.record).max(0) };
            account.record += gain;
            account.is_growing |= gain > 0;
            // Leases are never refused, so excusing a culprit for them would only take their space.
            self.gained += if content == Content::Leases { 0 } else { gain };
        });
        if self.gained >= self.percent(IN_FLIGHT_PERCENT) {
            self.fade(table);
        }
        if self.update_pressure(table) && self.pressure == Pressure::Level {
            let excess = self.level(table) - self.percent(CREATE_PERCENT);
            let grown = excess.min(change.file_bytes + change.tombstone_bytes);
            table.update(table.resolve(name), |account| account.baseline -= grown);
        }
    }

    /// Excuses each prefix that has stopped growing by as much as the others have grown. Time
    /// excuses none, or a culprit that backs off would reach the ceiling.
    fn fade(&mut self, table: &mut UsageTable) {
        let gained = std::mem::take(&mut self.gained);
        table.update_all(|_, account| {
            if !std::mem::take(&mut account.is_growing) {
                let excused = gained.min(account.growth());
                account.baseline += excused;
                self.free_at_start -= excused;
                // Using that up sets no record, or culprits would excuse each other in turns.
                account.record += excused;
            }
        });
    }

    /// Takes note of a compaction, before `table` shows it.
    pub fn record_compaction(&mut self, table: &mut UsageTable) {
        if std::mem::replace(&mut self.is_stale, true) {
            return;
        }
        let free = self.percent(CEILING_PERCENT) - self.level(table);
        table.update_all(|_, account| {
            // Nothing is kept free for a prefix at its limit, which would take all there is.
            let is_culprit = self.pressure == Pressure::Level && 4 * account.growth() > free;
            account.peak = if is_culprit { 0 } else { account.size() };
        });
    }

    /// Takes note that the store is another one.
    pub fn record_replacement(&mut self) {
        self.is_stale = true;
    }

    /// Takes note of the store's size.
    pub fn observe(&mut self, table: &mut UsageTable, size: StoreSize) {
        self.overhead = (size.in_use as i64 - table.totals().file_bytes).max(0);
        self.file = size.file as i64;
        self.update_pressure(table);
    }

    /// Returns whether a new measurement has begun.
    fn update_pressure(&mut self, table: &mut UsageTable) -> bool {
        let pressure = if self.level(table) >= self.percent(CREATE_PERCENT) {
            Pressure::Level
        } else if self.file >= self.percent(CEILING_PERCENT) {
            Pressure::File
        } else {
            Pressure::None
        };
        let has_changed = std::mem::replace(&mut self.pressure, pressure) != pressure;
        let begins = has_changed && pressure != Pressure::None;
        if begins {
            self.erase_growth(table);
        }
        begins
    }

    /// Measures from now on. What the level has for a prefix's regrowth will not count as growth.
    fn erase_growth(&mut self, table: &mut UsageTable) {
        let expected = self.level(table) - self.fill(table);
        let part = expected as f64 / table.totals().regrowth.max(1) as f64;
        table.update_all(|_, account| {
            account.baseline = account.size() + (account.regrowth() as f64 * part) as i64;
            (account.record, account.is_growing) = (account.baseline, false);
        });
        self.free_at_start = self.percent(CEILING_PERCENT) - self.level(table);
        self.gained = 0;
    }

    /// Forgets all growth, for a member that cannot know what has grown.
    pub fn start(&mut self, table: &mut UsageTable, size: StoreSize) {
        self.limit_reserve(table, size);
        self.observe(table, size);
        self.erase_growth(table);
    }

    /// Gives up the space for the tombstones of the prefixes that have most, if a store has more
    /// keys than can be deleted at once. Quotas did not admit those, and refusing every write would
    /// not make them fit.
    fn limit_reserve(&mut self, table: &mut UsageTable, size: StoreSize) {
        table.update_all(|_, account| account.unreserved = 0);
        let fill = |table: &UsageTable| size.in_use as i64 + table.totals().reserve;
        if fill(table) <= self.quota {
            return;
        }
        let mut prefixes = Vec::from_iter(table.iter().map(|(it, of)| (of.reserve(), it.to_vec())));
        prefixes.sort();
        while fill(table) >= self.percent(CEILING_PERCENT)
            && let Some((reserve, prefix)) = prefixes.pop()
        {
            table.update(&prefix, |account| account.unreserved = reserve);
        }
    }

    /// Carries what is known of growth over from `before` to a table that was counted again.
    /// If the store `is_replaced`, it is not known what grew meanwhile, so that does not count.
    pub fn inherit(
        &mut self,
        table: &mut UsageTable,
        before: &UsageTable,
        is_replaced: bool,
        size: StoreSize,
    ) {
        table.update_all(|prefix, account| {
            let size = account.size();
            let Some(known) = before.get(prefix) else {
                (account.baseline, account.record) = (size, size);
                return;
            };
            *account = Account { footprint: account.footprint, ..*known };
            account.unreserved = known.unreserved.min(account.footprint.tombstone_bytes);
            let regrowth = account.regrowth().min(self.percent(REGROWTH_PERCENT_MAX));
            account.baseline = known.baseline.min(size + regrowth);
            if is_replaced {
                account.baseline = account.baseline.max(size - known.growth());
                account.record = known.record.max(size);
            }
        });
        match is_replaced {
            true => self.limit_reserve(table, size),
            false => divide_overflow_growth(table, before),
        }
    }

    /// Takes note of a new table, which is stale if a compaction came while it was counted.
    pub fn record_count(&mut self, is_stale: bool) {
        self.is_stale = is_stale;
    }
}

/// Divides the growth of the overflow between that and the prefixes that a count has taken out of
/// it. Prefixes that only enter or leave it are no growth.
fn divide_overflow_growth(table: &mut UsageTable, before: &UsageTable) {
    let shared = before.get(OTHER_PREFIXES).copied().unwrap_or_default();
    let mut baseline = shared.baseline;
    table.update_all(|prefix, account| {
        if prefix != OTHER_PREFIXES && before.get(prefix).is_none() {
            // It has grown by at least what it has beyond the largest prefix of the overflow.
            let growth = account.size() - before.overflow_size_max;
            account.baseline -= growth.clamp(0, shared.growth());
            baseline -= account.baseline;
        }
    });
    let entered = before.iter().filter(|(prefix, _)| table.get(prefix).is_none());
    baseline += entered.map(|(_, account)| account.size()).sum::<i64>();
    table.update(OTHER_PREFIXES, |account| {
        let size = account.size();
        account.baseline = baseline.max(size - shared.growth()).min(size);
        account.record = size;
    });
}
