//! The usage of a bounded number of prefixes.

use bytes::Bytes;
use rusd_mvcc::usage::Usage;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// The usage of one prefix, and what the automatic mode remembers of it, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Account {
    pub usage: Usage,
    /// The usage before the latest compaction, while the prefix is being written.
    pub peak: i64,
    /// The usage from which its growth is measured.
    pub baseline: i64,
    /// The usage, and the expected usage, when growth was last sampled.
    pub sampled: (i64, i64),
}

impl Account {
    /// What the latest compaction has freed, and the prefix will probably fill again.
    pub fn regrowth(&self) -> i64 {
        (self.peak - self.usage.bytes()).max(0)
    }
}

#[derive(Debug, Default)]
pub(crate) struct UsageTable {
    /// Accounts, beside the pinned ones. Smaller prefixes share `overflow`.
    accounts_max: usize,
    pub accounts: HashMap<Bytes, Account>,
    /// Of all prefixes that did not fit. While there are any, no prefix is added, since it may be
    /// one of them.
    pub overflow: Option<Account>,
    /// Bytes that `overflow` has gained since the table was counted.
    pub overflow_growth: i64,
    /// The sum of the accounts' regrowth.
    pub regrowth: i64,
}

impl UsageTable {
    pub fn new(accounts_max: usize) -> UsageTable {
        UsageTable { accounts_max, ..UsageTable::default() }
    }

    /// Adds a change of usage. A pinned prefix always has an account of its own.
    pub fn add(&mut self, prefix: &[u8], is_pinned: bool, change: Usage) {
        let has_room =
            is_pinned || self.overflow.is_none() && self.accounts.len() < self.accounts_max;
        let account = match self.accounts.get_mut(prefix) {
            Some(account) => account,
            None if has_room => self.accounts.entry(Bytes::copy_from_slice(prefix)).or_default(),
            None => {
                self.overflow_growth += change.bytes();
                self.overflow.get_or_insert_default()
            }
        };
        self.regrowth -= account.regrowth();
        account.usage += change;
        self.regrowth += account.regrowth();
    }

    /// Adds the changes in `later`, which were made while this table was counted.
    pub fn merge(&mut self, later: UsageTable, is_pinned: impl Fn(&[u8]) -> bool) {
        for (prefix, account) in later.accounts {
            self.add(&prefix, is_pinned(&prefix), account.usage);
        }
        if let Some(account) = later.overflow {
            self.overflow.get_or_insert_default().usage += account.usage;
            self.overflow_growth += account.usage.bytes();
        }
    }

    /// Lets `change` edit each account, with its prefix; the overflow has none.
    pub fn update(&mut self, mut change: impl FnMut(Option<&[u8]>, &mut Account)) {
        let named = self.accounts.iter_mut().map(|(prefix, account)| (Some(&prefix[..]), account));
        self.regrowth = 0;
        for (prefix, account) in named.chain(self.overflow.iter_mut().map(|it| (None, it))) {
            change(prefix, account);
            self.regrowth += account.regrowth();
        }
    }
}

/// Makes a table from keys in ascending order, and keeps the largest prefixes.
pub(crate) struct TableBuilder {
    /// Prefixes that may get more keys, and whether they are pinned. Each begins with the one
    /// before it.
    open: Vec<(Bytes, bool, Usage)>,
    /// The complete prefixes that are not pinned, by their bytes.
    smallest: BinaryHeap<Reverse<(i64, Bytes)>>,
    table: UsageTable,
}

impl TableBuilder {
    /// Fills an empty table.
    pub fn new(table: UsageTable) -> TableBuilder {
        TableBuilder { open: Vec::new(), smallest: BinaryHeap::new(), table }
    }

    pub fn add(&mut self, prefix: &[u8], is_pinned: bool, usage: Usage) {
        while self.open.last().is_some_and(|(open, ..)| !prefix.starts_with(open)) {
            self.close_last();
        }
        match self.open.last_mut() {
            Some((open, _, sum)) if open.len() == prefix.len() => *sum += usage,
            _ => self.open.push((Bytes::copy_from_slice(prefix), is_pinned, usage)),
        }
    }

    pub fn finish(mut self) -> UsageTable {
        while !self.open.is_empty() {
            self.close_last();
        }
        self.table
    }

    fn close_last(&mut self) {
        let Some((prefix, is_pinned, usage)) = self.open.pop() else { return };
        if !is_pinned {
            self.smallest.push(Reverse((usage.bytes(), prefix.clone())));
        }
        self.table.accounts.insert(prefix, Account { usage, ..Account::default() });
        if self.smallest.len() > self.table.accounts_max
            && let Some(Reverse((_, prefix))) = self.smallest.pop()
            && let Some(evicted) = self.table.accounts.remove(&prefix)
        {
            self.table.overflow.get_or_insert_default().usage += evicted.usage;
        }
    }
}
