//! The table of prefix quotas.

use super::member::MemberStatus;
use super::table::{Cell, Table};
use crate::prefix_quota::{PrefixNumbers, share};
use serde_json::json;
use std::collections::BTreeMap;

type Row<'a> = (&'a (String, String), PrefixNumbers);

/// Each member counts its own refusals, so those are added up. The usage is the same on all, apart
/// from their lag; the table has the highest, and the lowest limit.
pub fn table(members: &[MemberStatus]) -> Table {
    let mut merged = BTreeMap::<_, PrefixNumbers>::new();
    for report in members.iter().filter_map(MemberStatus::current) {
        for (prefix, numbers) in report.prefix_quotas.iter().flatten() {
            let sums = merged.entry(prefix).or_default();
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
    let mut rows: Vec<Row<'_>> = merged.into_iter().collect();
    let order = |row: &Row<'_>| share(&row.1).unwrap_or(0.0);
    rows.sort_by(|a, b| order(b).total_cmp(&order(a)));
    let mut note = "Prefix quotas, the fullest first".to_owned();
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

fn bytes((_, numbers): &Row<'_>, name: &str) -> Cell {
    numbers.get(name).map_or(Cell::unknown(), |bytes| Cell::bytes(*bytes))
}

fn integer((_, numbers): &Row<'_>, name: &str) -> Cell {
    numbers.get(name).map_or(Cell::unknown(), |number| Cell::integer(*number as i64))
}

fn counter((_, numbers): &Row<'_>, name: &str) -> Cell {
    Cell::integer(numbers.get(name).map_or(0, |number| *number as i64))
}
