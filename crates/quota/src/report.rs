//! The usage and limits that a member shows in its metrics.

use crate::automatic::Automatic;
use crate::refusal::Mode;
use crate::rules::{Rule, Rules};
use crate::table::{OTHER_PREFIXES, UsageTable};
use bytes::Bytes;
use rusd_mvcc::usage::Usage;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A prefix with its limits for creations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixReport {
    pub mode: Mode,
    pub prefix: Bytes,
    pub usage: Usage,
    pub bytes_limit: Option<i64>,
    pub keys_limit: Option<i64>,
    /// In the automatic mode: bytes of the database file, in whole percents of the quota.
    pub growth: Option<i64>,
}

/// The `rows` prefixes that are nearest to their limits, and one for each other rule: its fullest
/// child, or its own prefix if it matches no key.
pub(crate) fn of_rules(rules: &Rules, table: &UsageTable, rows: usize) -> Vec<PrefixReport> {
    let accounts = table.iter().filter(|(prefix, _)| *prefix != OTHER_PREFIXES);
    let mut used = Vec::from_iter(accounts.filter_map(|(prefix, account)| {
        Some((rules.find(prefix)?.0, prefix, account.footprint.usage))
    }));
    used.sort_unstable_by(|a, b| share(b.0, b.2).total_cmp(&share(a.0, a.2)).then(a.1.cmp(b.1)));
    let unused = rules.iter().map(|rule| (rule, &rule.prefix[..], Usage::default()));
    let (mut report, mut shown) = (Vec::new(), BTreeSet::new());
    let nearest = rows.min(used.len());
    for (rank, (rule, prefix, usage)) in used.into_iter().chain(unused).enumerate() {
        if shown.insert(&rule.prefix) || rank < nearest {
            let (mode, prefix, growth) = (Mode::Rule, Bytes::copy_from_slice(prefix), None);
            let (bytes_limit, keys_limit) = (rule.bytes, rule.keys);
            report.push(PrefixReport { mode, prefix, usage, bytes_limit, keys_limit, growth });
        }
    }
    report
}

/// The used part of the limit that is nearer.
fn share(rule: &Rule, usage: Usage) -> f64 {
    let share =
        |used: i64, limit: Option<i64>| limit.map_or(0.0, |it| used as f64 / it.max(1) as f64);
    share(usage.bytes(), rule.bytes).max(share(usage.keys, rule.keys))
}

/// The first `rows` prefixes by their growth, and then by their size.
pub(crate) fn of_automatic(mode: &Automatic, table: &UsageTable, rows: usize) -> Vec<PrefixReport> {
    let mut report = Vec::from_iter(table.iter().map(|(prefix, account)| PrefixReport {
        mode: Mode::Automatic,
        prefix: Bytes::copy_from_slice(prefix),
        usage: account.footprint.usage,
        bytes_limit: Some(mode.limit(table, account)),
        keys_limit: None,
        growth: Some(mode.notable_growth(account)),
    }));
    report.sort_by_key(|row| (Reverse((row.growth, row.usage.bytes())), row.prefix.clone()));
    report.truncate(rows);
    report
}
