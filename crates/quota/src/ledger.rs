//! One member's account of usage and of writes in flight, and its decision about each write.
//!
//! Applied writes are added as they happen. After a compaction, another store or other rules, the
//! key index is counted again by a [`Count`], and the writes of that time are added to its result.

use crate::automatic::{self, Automatic, StoreSize};
use crate::explicit;
use crate::refusal::{Limit, Mode, Refusal};
use crate::rules::Rules;
use crate::table::{Account, HashMap, TableBuilder, UsageTable};
use crate::write::{Charge, Put};
use bytes::Bytes;
use rusd_mvcc::Reader;
use rusd_mvcc::usage::Usage;
use rusd_stats::prefix_of;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Stands for the prefixes that share the overflow of the automatic mode. No key has it as its
/// prefix, since those end with a slash.
pub const OTHER_PREFIXES: &[u8] = b"(other prefixes)";
/// The largest quota that is counted with. Multiples of it stay far from overflowing.
const QUOTA_BYTES_MAX: u64 = 1 << 50;

/// The usage by the prefixes of both modes.
#[derive(Default)]
struct Tables {
    rules: Arc<Rules>,
    by_rule: UsageTable,
    /// `None` without the automatic mode.
    by_directory: Option<UsageTable>,
    /// Changes up to this revision are included, or are not wanted.
    revision: i64,
    /// The compaction whose old revisions are left out.
    compacted: i64,
}

impl Tables {
    fn add(&mut self, revision: i64, key: &[u8], change: Usage) {
        if revision <= self.revision {
            return;
        }
        if let Some((rule, prefix)) = self.rules.find(key) {
            self.by_rule.add(prefix, prefix == rule.prefix, change);
        }
        if let Some(table) = &mut self.by_directory {
            let prefix = prefix_of(key);
            table.add(prefix, automatic::is_pinned(prefix), change);
        }
    }
}

/// A count of the key index, which runs while the ledger goes on.
pub struct Count(Tables);

/// What a [`Count`] has found.
pub struct CountResult(Tables);

impl Count {
    /// Visits every key, and reads no row.
    pub fn run(self, reader: &Reader) -> CountResult {
        let Count(mut tables) = self;
        let mut by_rule = TableBuilder::new(std::mem::take(&mut tables.by_rule));
        let mut by_directory = tables.by_directory.take().map(TableBuilder::new);
        reader.visit_usage(tables.revision, tables.compacted, |key, usage| {
            if let Some((rule, prefix)) = tables.rules.find(key) {
                by_rule.add(prefix, prefix == rule.prefix, usage);
            }
            if let Some(builder) = &mut by_directory {
                let prefix = prefix_of(key);
                builder.add(prefix, automatic::is_pinned(prefix), usage);
            }
        });
        tables.by_rule = by_rule.finish();
        tables.by_directory = by_directory.map(TableBuilder::finish);
        CountResult(tables)
    }
}

/// The charges of an admitted write, which count until [`Ledger::release`].
#[derive(Debug, Default)]
pub struct Reservation(Vec<((Mode, Bytes), Charge)>);

/// What is to become of a write.
#[derive(Debug)]
pub enum Decision {
    /// Propose it. It exceeds these rules, which only warn.
    Admit(Reservation, Vec<Refusal>),
    /// It depends on writes in flight for this prefix. Ask again when one of them has ended.
    Wait(Bytes),
    Refuse(Refusal),
}

/// A prefix with its limits for creations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixReport {
    pub mode: Mode,
    pub prefix: Bytes,
    pub usage: Usage,
    pub bytes_limit: Option<i64>,
    pub keys_limit: Option<i64>,
}

impl PrefixReport {
    /// The used part of the limit that is nearer.
    fn share(&self) -> f64 {
        let share = |used: i64, limit: Option<i64>| Some(used as f64 / limit?.max(1) as f64);
        let bytes = share(self.usage.bytes(), self.bytes_limit).unwrap_or(0.0);
        bytes.max(share(self.usage.keys, self.keys_limit).unwrap_or(0.0))
    }
}

/// See the module. Until the first count has finished, it admits everything.
pub struct Ledger {
    automatic: Option<Automatic>,
    tables: Tables,
    /// The changes since the running count began.
    since_count: Option<Tables>,
    /// The newest revision of the store.
    revision: i64,
    is_counted: bool,
    is_replaced: bool,
    /// Bounded by the calls in flight.
    in_flight: HashMap<(Mode, Bytes), Charge>,
    /// The sum of `file_bytes` for the automatic mode.
    in_flight_bytes: i64,
}

impl Ledger {
    /// For a store at `revision`. `automatic_quota` is `--quota-backend-bytes` in automatic mode.
    pub fn new(automatic_quota: Option<u64>, revision: i64) -> Ledger {
        Ledger {
            automatic: automatic_quota.map(|quota| Automatic(quota.min(QUOTA_BYTES_MAX) as i64)),
            tables: Tables::default(),
            since_count: None,
            revision,
            is_counted: false,
            is_replaced: false,
            in_flight: HashMap::default(),
            in_flight_bytes: 0,
        }
    }

    /// Records a change that the store has committed.
    pub fn record(&mut self, revision: i64, key: &[u8], change: Usage) {
        self.revision = revision;
        self.tables.add(revision, key, change);
        if let Some(tables) = &mut self.since_count {
            tables.add(revision, key, change);
        }
    }

    /// Records that the store is another one. A running count is void.
    pub fn record_replacement(&mut self, revision: i64) {
        (self.revision, self.is_replaced, self.since_count) = (revision, true, None);
    }

    /// Whether the usage is that of this store, after the compaction at `compacted`.
    pub fn is_current(&self, compacted: i64) -> bool {
        self.is_counted && !self.is_replaced && self.tables.compacted >= compacted
    }

    /// Whether a prefix that shares the overflow may have become one of the largest.
    pub fn has_overflow_grown(&self) -> bool {
        let directories = self.automatic.zip(self.tables.by_directory.as_ref());
        self.tables.by_rule.overflow_growth > 0
            || directories.is_some_and(|(automatic, table)| automatic.has_overflow_grown(table))
    }

    /// Begins a count, with which `rules` take effect.
    pub fn begin_count(&mut self, rules: Arc<Rules>, compacted: i64) -> Count {
        let empty = || Tables {
            rules: rules.clone(),
            by_rule: UsageTable::new(explicit::CHILDREN_MAX),
            by_directory: self.automatic.map(|_| UsageTable::new(automatic::PREFIXES_MAX)),
            revision: self.revision,
            compacted,
        };
        let (count, since_count) = (empty(), empty());
        self.since_count = Some(since_count);
        Count(count)
    }

    /// Takes over the result of the count that was begun last, unless that is void.
    pub fn finish_count(&mut self, CountResult(mut tables): CountResult, size: StoreSize) {
        let Some(later) = self.since_count.take() else { return };
        let is_pinned = |prefix: &[u8]| {
            tables.rules.find(prefix).is_some_and(|(rule, _)| rule.prefix == prefix)
        };
        tables.by_rule.merge(later.by_rule, is_pinned);
        if let (Some(automatic), Some(table), Some(later)) =
            (self.automatic, &mut tables.by_directory, later.by_directory)
        {
            table.merge(later, automatic::is_pinned);
            // A new member's first store is empty, and the leader's is not growth.
            match self.tables.by_directory.as_ref().filter(|it| !it.accounts.is_empty()) {
                Some(before) => {
                    automatic.inherit(table, before, tables.compacted > self.tables.compacted);
                }
                None => automatic.start(table, size),
            }
        }
        (self.tables, self.is_counted, self.is_replaced) = (tables, true, false);
    }

    /// To be called every [`crate::GROWTH_INTERVAL`].
    pub fn sample_growth(&mut self, size: StoreSize) {
        if let Some((automatic, table)) = self.automatic.zip(self.tables.by_directory.as_mut()) {
            automatic.sample(table, size);
        }
    }

    /// Decides about a write with these puts. It is never refused because of writes in flight,
    /// which may fail, or be counted twice for a moment.
    pub fn admit(&mut self, puts: &[Put<'_>], size: StoreSize) -> Decision {
        let charges = self.charges(puts);
        let (mut waits_for, mut warnings) = (None, Vec::new());
        let charges = Vec::from_iter(
            charges.into_iter().map(|((mode, it), sum)| ((mode, Bytes::copy_from_slice(it)), sum)),
        );
        for (name @ (mode, prefix), charge) in &charges {
            let in_flight = self.in_flight.get(name).copied().unwrap_or_default();
            let Some(check) = self.check(*mode, prefix, (&in_flight, charge), size) else {
                continue;
            };
            if let Some(limit) = check.exceeded {
                let (mode, prefix, usage) = (*mode, prefix.clone(), check.usage);
                let refusal = Refusal { mode, prefix, usage, limit, bytes: charge.bytes };
                match check.is_enforced {
                    true => return Decision::Refuse(refusal),
                    false => warnings.push(refusal),
                }
            } else if check.is_enforced && check.must_wait {
                waits_for = Some(prefix.clone());
            }
        }
        if let Some(prefix) = waits_for {
            return Decision::Wait(prefix);
        }
        self.add_in_flight(&charges, 1);
        Decision::Admit(Reservation(charges), warnings)
    }

    /// Ends a reservation, when its write was applied or has failed.
    pub fn release(&mut self, reservation: Reservation) {
        self.add_in_flight(&reservation.0, -1);
    }

    fn add_in_flight(&mut self, charges: &[((Mode, Bytes), Charge)], times: i64) {
        for (name, charge) in charges {
            let sum = self.in_flight.entry(name.clone()).or_default();
            sum.add(charge, times);
            if sum.puts == 0 {
                self.in_flight.remove(name);
            }
            if name.0 == Mode::Automatic {
                self.in_flight_bytes += times * charge.file_bytes;
            }
        }
    }

    fn charges<'a>(&self, puts: &[Put<'a>]) -> BTreeMap<(Mode, &'a [u8]), Charge> {
        let mut charges = BTreeMap::<_, Charge>::new();
        for put in puts.iter().filter(|put| !put.precedes_compaction()) {
            if let Some((_, prefix)) = self.tables.rules.find(put.key) {
                let charge = Charge::of(put, put.is_lease(prefix.len()));
                charges.entry((Mode::Rule, prefix)).or_default().add(&charge, 1);
            }
            if let Some(table) = self.tables.by_directory.as_ref().filter(|_| !put.is_lease(0)) {
                let prefix = prefix_of(put.key);
                let is_shared = table.overflow.is_some()
                    && !table.accounts.contains_key(prefix)
                    && !automatic::is_pinned(prefix);
                let prefix = if is_shared { OTHER_PREFIXES } else { prefix };
                let sum = charges.entry((Mode::Automatic, prefix)).or_default();
                sum.add(&Charge::of(put, false), 1);
            }
        }
        charges
    }

    fn check(
        &self,
        mode: Mode,
        prefix: &[u8],
        (in_flight, charge): (&Charge, &Charge),
        size: StoreSize,
    ) -> Option<Check> {
        let none = &Charge::default();
        if mode == Mode::Rule {
            let rule = self.tables.rules.find(prefix)?.0;
            let usage = self.tables.by_rule.accounts.get(prefix).map(|it| it.usage);
            let usage = usage.unwrap_or_default();
            return Some(Check {
                usage,
                is_enforced: rule.is_enforced,
                exceeded: explicit::exceeded(rule, usage, none, charge),
                must_wait: explicit::is_busy(rule, in_flight, charge)
                    || explicit::exceeded(rule, usage, in_flight, charge).is_some(),
            });
        }
        let (automatic, table) = self.automatic.zip(self.tables.by_directory.as_ref())?;
        let shared = table.overflow.filter(|_| prefix == OTHER_PREFIXES);
        let account = table.accounts.get(prefix).copied().or(shared).unwrap_or_default();
        let later = StoreSize { in_use: size.in_use + self.in_flight_bytes as u64, ..size };
        Some(Check {
            usage: account.usage,
            is_enforced: true,
            exceeded: automatic.exceeded(table, (account, none), size, charge),
            must_wait: automatic.is_busy(in_flight)
                || automatic.exceeded(table, (account, in_flight), later, charge).is_some(),
        })
    }

    /// For each mode, the `rows` prefixes that are nearest to their limits.
    pub fn report(&self, size: StoreSize, rows: usize) -> Vec<PrefixReport> {
        let Tables { rules, by_rule, by_directory, .. } = &self.tables;
        let of_rule = |(prefix, account): (&Bytes, &Account)| {
            let rule = rules.find(prefix)?.0;
            let (prefix, usage, mode) = (prefix.clone(), account.usage, Mode::Rule);
            Some(PrefixReport {
                mode,
                prefix,
                usage,
                bytes_limit: rule.bytes,
                keys_limit: rule.keys,
            })
        };
        let mut report = nearest(by_rule.accounts.iter().filter_map(of_rule).collect(), rows);
        if let Some((automatic, table)) = self.automatic.zip(by_directory.as_ref()) {
            let other = Bytes::from_static(OTHER_PREFIXES);
            let accounts =
                table.accounts.iter().chain(table.overflow.iter().map(|it| (&other, it)));
            let all = accounts.map(|(prefix, account)| {
                let (room, _) = automatic.room(table, account, size, true);
                let (prefix, usage, mode) = (prefix.clone(), account.usage, Mode::Automatic);
                let bytes_limit = Some((usage.bytes() + room).max(0));
                PrefixReport { mode, prefix, usage, bytes_limit, keys_limit: None }
            });
            report.extend(nearest(all.collect(), rows));
        }
        report
    }

    /// Bytes of the children that are too many to be counted one by one. They have no limit.
    pub fn untracked_bytes(&self) -> i64 {
        self.tables.by_rule.overflow.map_or(0, |account| account.usage.bytes())
    }
}

/// What one limit says about a write.
struct Check {
    usage: Usage,
    is_enforced: bool,
    exceeded: Option<Limit>,
    must_wait: bool,
}

fn nearest(mut all: Vec<PrefixReport>, rows: usize) -> Vec<PrefixReport> {
    if all.len() > rows {
        all.select_nth_unstable_by(rows, |a, b| b.share().total_cmp(&a.share()));
        all.truncate(rows);
    }
    all
}
