//! The usage of a bounded number of prefixes.

use bytes::Bytes;
use rusd_mvcc::usage::{Usage, put_file_bytes, tombstone_file_bytes};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::AddAssign;

pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// Stands for the prefixes that share the overflow of the automatic mode. No key has it as its
/// prefix, since those end with a slash.
pub const OTHER_PREFIXES: &[u8] = b"(other prefixes)";

/// The space that some keys take, or a change of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    pub usage: Usage,
    /// Bytes of their rows in etcd's database file, with the unused parts of pages.
    pub file_bytes: i64,
    /// Bytes that deleting the keys would add to that.
    pub tombstone_bytes: i64,
}

impl Footprint {
    pub fn new(key: &[u8], usage: Usage, file_bytes: i64) -> Footprint {
        Footprint {
            usage,
            file_bytes,
            tombstone_bytes: usage.keys * tombstone_file_bytes(key.len()),
        }
    }

    /// The footprint of one put or deletion, which adds one row.
    pub fn of_change(key: &[u8], change: Usage) -> Footprint {
        let file_bytes = match change.keys < 0 {
            true => tombstone_file_bytes(key.len()),
            false => put_file_bytes(change.bytes() as usize),
        };
        Footprint::new(key, change, file_bytes)
    }
}

impl AddAssign for Footprint {
    fn add_assign(&mut self, other: Footprint) {
        self.usage += other.usage;
        self.file_bytes += other.file_bytes;
        self.tombstone_bytes += other.tombstone_bytes;
    }
}

/// The footprint of one prefix, and what the automatic mode remembers of it. Sizes are in bytes,
/// as [`Account::size`] counts them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Account {
    pub footprint: Footprint,
    /// See [`AccountName`].
    pub is_pinned: bool,
    /// The size from which its growth is measured.
    pub baseline: i64,
    /// Its largest size since then, and what it was excused.
    pub record: i64,
    /// Its size before the latest compaction, unless it is not expected to return to that.
    pub peak: i64,
    /// Whether it has set a record or was refused since growth last faded.
    pub is_growing: bool,
    /// The part of its tombstones for which no space is kept.
    pub unreserved: i64,
}

impl Account {
    /// Bytes that the prefix takes in the database file once all its keys are deleted, and not yet
    /// compacted. So a deletion does not change it.
    pub fn size(&self) -> i64 {
        self.footprint.file_bytes + self.footprint.tombstone_bytes
    }

    pub fn growth(&self) -> i64 {
        (self.size() - self.baseline).max(0)
    }

    /// The space that is kept for its tombstones.
    pub fn reserve(&self) -> i64 {
        (self.footprint.tombstone_bytes - self.unreserved).max(0)
    }

    /// What the latest compaction has freed, and the prefix will probably fill again.
    pub fn regrowth(&self) -> i64 {
        (self.peak - self.size()).max(0)
    }
}

/// Sums over the accounts of a table, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub file_bytes: i64,
    pub reserve: i64,
    pub regrowth: i64,
}

impl Totals {
    fn add(&mut self, account: &Account, times: i64) {
        self.file_bytes += times * account.footprint.file_bytes;
        self.reserve += times * account.reserve();
        self.regrowth += times * account.regrowth();
    }
}

/// A prefix, and whether it is pinned. Pinned prefixes compete for accounts only with each other.
pub(crate) type AccountName<'a> = (&'a [u8], bool);

#[derive(Debug, Default)]
pub(crate) struct UsageTable {
    /// Accounts of each of the two kinds. Smaller prefixes share `overflow`.
    accounts_max: usize,
    /// How many more prefixes can get an account, unpinned and pinned.
    vacancies: [usize; 2],
    accounts: HashMap<Bytes, Account>,
    /// Of all prefixes that did not fit.
    overflow: Option<Account>,
    /// The size of the largest of them when the table was counted.
    pub overflow_size_max: i64,
    /// Bytes that `overflow` has gained since then.
    pub overflow_growth: i64,
    totals: Totals,
}

impl UsageTable {
    pub fn new(accounts_max: usize) -> UsageTable {
        UsageTable { accounts_max, vacancies: [accounts_max; 2], ..UsageTable::default() }
    }

    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// The account of a prefix, or the overflow for [`OTHER_PREFIXES`].
    pub fn get(&self, prefix: &[u8]) -> Option<&Account> {
        self.accounts.get(prefix).or(self.overflow.as_ref().filter(|_| prefix == OTHER_PREFIXES))
    }

    /// All accounts, with the overflow as [`OTHER_PREFIXES`].
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Account)> {
        let named = self.accounts.iter().map(|(prefix, account)| (&prefix[..], account));
        named.chain(self.overflow.iter().map(|account| (OTHER_PREFIXES, account)))
    }

    /// The prefix itself if it has or can get an account, otherwise [`OTHER_PREFIXES`].
    pub fn resolve<'a>(&self, (prefix, is_pinned): AccountName<'a>) -> &'a [u8] {
        let fits = self.vacancies[usize::from(is_pinned)] > 0 || self.accounts.contains_key(prefix);
        if fits { prefix } else { OTHER_PREFIXES }
    }

    /// Adds a change, and then lets `edit` see the account that has taken it.
    pub fn add(
        &mut self,
        (prefix, is_pinned): AccountName<'_>,
        change: Footprint,
        edit: impl FnOnce(&mut Account),
    ) {
        let vacancies = &mut self.vacancies[usize::from(is_pinned)];
        let account = match self.accounts.get_mut(prefix) {
            Some(account) => account,
            None if *vacancies > 0 && prefix != OTHER_PREFIXES => {
                *vacancies -= 1;
                let account = Account { is_pinned, ..Account::default() };
                self.accounts.entry(Bytes::copy_from_slice(prefix)).or_insert(account)
            }
            None => {
                self.overflow_growth += change.file_bytes;
                self.overflow.get_or_insert_default()
            }
        };
        self.totals.add(account, -1);
        account.footprint += change;
        edit(account);
        self.totals.add(account, 1);
    }

    /// Adds the changes in `later`, which were made while this table was counted.
    pub fn merge(&mut self, later: &UsageTable) {
        for (prefix, account) in later.iter() {
            self.add((prefix, account.is_pinned), account.footprint, |_| {});
        }
    }

    /// Lets `edit` change the account that [`UsageTable::get`] finds, if there is one.
    pub fn update(&mut self, prefix: &[u8], edit: impl FnOnce(&mut Account)) {
        let overflow = self.overflow.as_mut().filter(|_| prefix == OTHER_PREFIXES);
        if let Some(account) = self.accounts.get_mut(prefix).or(overflow) {
            self.totals.add(account, -1);
            edit(account);
            self.totals.add(account, 1);
        }
    }

    /// Lets `edit` change each account of [`UsageTable::iter`].
    pub fn update_all(&mut self, mut edit: impl FnMut(&[u8], &mut Account)) {
        let named = self.accounts.iter_mut().map(|(prefix, account)| (&prefix[..], account));
        self.totals = Totals::default();
        for (prefix, account) in
            named.chain(self.overflow.iter_mut().map(|it| (OTHER_PREFIXES, it)))
        {
            edit(prefix, account);
            self.totals.add(account, 1);
        }
    }
}

/// Makes a table from keys in ascending order, and keeps the largest prefixes.
pub(crate) struct TableBuilder {
    /// Prefixes that may get more keys, and whether they are pinned. Each begins with the one
    /// before it.
    open: Vec<(Bytes, bool, Footprint)>,
    /// The complete prefixes by their size, unpinned and pinned.
    smallest: [BinaryHeap<Reverse<(i64, Bytes)>>; 2],
    table: UsageTable,
}

impl TableBuilder {
    /// Fills an empty table.
    pub fn new(table: UsageTable) -> TableBuilder {
        TableBuilder { open: Vec::new(), smallest: Default::default(), table }
    }

    pub fn add(&mut self, key: &[u8], (prefix, is_pinned): AccountName<'_>, footprint: Footprint) {
        while self.open.last().is_some_and(|(open, ..)| !key.starts_with(open)) {
            self.close_last();
        }
        match self.open.binary_search_by_key(&prefix.len(), |(open, ..)| open.len()) {
            Ok(at) => self.open[at].2 += footprint,
            Err(at) => self.open.insert(at, (Bytes::copy_from_slice(prefix), is_pinned, footprint)),
        }
    }

    pub fn finish(mut self) -> UsageTable {
        while !self.open.is_empty() {
            self.close_last();
        }
        // A kind with prefixes in the overflow has no vacancy, so none of those is counted twice.
        self.table.vacancies = self.smallest.map(|kept| self.table.accounts_max - kept.len());
        self.table.update_all(|_, _| {});
        self.table
    }

    fn close_last(&mut self) {
        let Some((prefix, is_pinned, footprint)) = self.open.pop() else { return };
        let account = Account { footprint, is_pinned, ..Account::default() };
        let (smallest, table) = (&mut self.smallest[usize::from(is_pinned)], &mut self.table);
        smallest.push(Reverse((account.size(), prefix.clone())));
        table.accounts.insert(prefix, account);
        if smallest.len() > table.accounts_max
            && let Some(Reverse((size, prefix))) = smallest.pop()
            && let Some(evicted) = table.accounts.remove(&prefix)
        {
            table.overflow.get_or_insert_default().footprint += evicted.footprint;
            table.overflow_size_max = table.overflow_size_max.max(size);
        }
    }
}
