//! The table of prefix quotas.

use super::member::MemberStatus;
use super::table::{Cell, Table};
use crate::prefix_quota::{AUTOMATIC, PrefixNumbers, PrefixUsage, share, suspect, suspicion};
use serde_json::json;
use std::cmp::Reverse;

/// Rules without keys that the note names. It does, since their rows are the first to be cut off.
const UNUSED_RULES_NAMED_MAX: usize = 5;

type Row<'a> = (&'a (String, String), &'a PrefixNumbers);

/// Each member counts its own refusals, so those are added up. The usage is the same on all, apart
/// from their lag; the table has the highest, and the lowest limit.
pub fn table(members: &[MemberStatus]) -> Table {
    let mut merged = PrefixUsage::new();
    for report in members.iter().filter_map(MemberStatus::current) {
        for (prefix, numbers) in report.prefix_quotas.iter().flatten() {
            let sums = merged.entry(prefix.clone()).or_default();
            for (name, value) in numbers {
                let combine = |sum: &mut f64| match name {
                    _ if name.ends_with("_total") => *sum += value,
                    _ if name.starts_with("limit_") => *sum = sum.min(*value),
                    _ => *sum = sum.max(*value),
                };
                sums.entry(name.clone()).and_modify(combine).or_insert(*value);
            }
        }
    }
    let rows = ranked(&merged);
    let mut note =
        "Prefix quotas: rules by how full they are, others by growth and size".to_owned();
    note += &unused_rules(&rows);
    for member in members.iter().filter(|it| it.current().is_some_and(|it| it.lacks_metrics)) {
        note += &format!("; {} serves no /metrics at its client URL", member.name);
    }
    Table::new(
        &rows,
        &[
            ("PREFIX", "prefix", |((_, prefix), _)| Cell::escaped(prefix, json!(prefix))),
            ("FULL%", "percent_used", |(_, it)| {
                share(it).map_or(Cell::unknown(), |share| Cell::integer((share * 100.0) as i64))
            }),
            ("USED", "used_bytes", |row| bytes(row, "used_bytes")),
            ("LIMIT", "limit_bytes", |row| bytes(row, "limit_bytes")),
            ("GROWTH", "growth_bytes", |row| bytes(row, "growth_bytes")),
            ("REFUSED", "refusals", |row| counter(row, "refusals_total")),
            ("OLD", "old_bytes", |row| bytes(row, "old_bytes")),
            ("KEYS", "keys", |row| integer(row, "used_keys")),
            ("MODE", "mode", |((mode, _), _)| Cell::name(mode)),
            ("KEY LIMIT", "limit_keys", |row| integer(row, "limit_keys")),
            ("WARNED", "warnings", |row| counter(row, "warnings_total")),
        ],
        note,
    )
}

/// The rules and the automatic mode's first prefix by how full they are, and then its others.
fn ranked(usage: &PrefixUsage) -> Vec<Row<'_>> {
    let suspect = suspect(usage);
    let (mut first, mut others): (Vec<Row<'_>>, Vec<Row<'_>>) =
        usage.iter().partition(|(name, _)| name.0 != AUTOMATIC || Some(*name) == suspect);
    let order = |row: &Row<'_>| share(row.1).unwrap_or(0.0);
    first.sort_by(|a, b| order(b).total_cmp(&order(a)));
    others.sort_by_key(|(_, numbers)| Reverse(suspicion(numbers)));
    [first, others].concat()
}

/// The end of the note, if there are rules that match no key.
fn unused_rules(rows: &[Row<'_>]) -> String {
    let is_unused =
        |((mode, _), it): &&Row<'_>| mode != AUTOMATIC && it.get("used_bytes") == Some(&0.0);
    let unused = Vec::from_iter(rows.iter().filter(is_unused).map(|((_, prefix), _)| &prefix[..]));
    match unused.split_at(unused.len().min(UNUSED_RULES_NAMED_MAX)) {
        ([], _) => String::new(),
        (named, []) => format!("; no key begins with {}", named.join(", ")),
        (named, more) => {
            format!("; no key begins with {} and {} more", named.join(", "), more.len())
        }
    }
}

fn bytes((_, numbers): &Row<'_>, name: &str) -> Cell {
    numbers.get(name).map_or(Cell::unknown(), |bytes| Cell::bytes(*bytes))
}

fn integer((_, numbers): &Row<'_>, name: &str) -> Cell {
    numbers.get(name).map_or(Cell::unknown(), |number| Cell::integer(*number as i64))
}

fn counter((_, numbers): &Row<'_>, name: &str) -> Cell {
    Cell::integer(numbers.get(name).map_or(0, |number| *number as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_rank_by_their_share_and_other_prefixes_by_growth_and_size() {
        let row = |(mode, prefix, used, limit, growth): (&str, &str, f64, f64, f64)| {
            let numbers = [("used_bytes", used), ("limit_bytes", limit), ("growth_bytes", growth)];
            let numbers = numbers.map(|(name, number)| (name.to_owned(), number));
            ((mode.to_owned(), prefix.to_owned()), PrefixNumbers::from(numbers))
        };
        let in_order = [
            ("rule", "/over/", 11.0, 10.0, 0.0),
            ("auto", "/secrets/", 20.0, 20.0, 3.0),
            ("rule", "/half/", 5.0, 10.0, 0.0),
            ("rule", "/jobs/*", 0.0, 10.0, 0.0),
            ("auto", "/events/", 2.0, 3.0, 1.0),
            ("auto", "/pods/", 60.0, 61.0, 0.0),
            ("auto", "/roles/", 1.0, 0.0, 0.0),
        ];
        let usage = PrefixUsage::from(in_order.map(row));
        let rows = ranked(&usage);
        assert_eq!(Vec::from_iter(rows.iter().map(|row| &row.0.1[..])), in_order.map(|it| it.1));
        assert_eq!(unused_rules(&rows), "; no key begins with /jobs/*");
    }
}
