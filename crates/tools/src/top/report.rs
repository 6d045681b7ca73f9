//! Prints tables once, as text or JSON, with all their columns and nothing shortened.

use super::table::{Cell, Table};
use super::views::View;
use serde_json::Value;

/// A longer cell shifts the rest of its own line, so that one long key does not widen every line.
const COLUMN_WIDTH_MAX: usize = 72;
const COLUMN_GAP: &str = "  ";

pub fn text(tables: &[(View, Table)]) -> String {
    let texts = tables.iter().map(|(_, table)| {
        let widths = Vec::from_iter(table.widths().into_iter().map(|it| it.min(COLUMN_WIDTH_MAX)));
        let mut lines = vec![table.note.clone()];
        lines.push(match table.rows.is_empty() {
            true => "(none)".to_owned(),
            false => table.line(&table.titles, &widths, COLUMN_GAP),
        });
        for row in &table.rows {
            lines.push(table.line(
                &Vec::from_iter(row.iter().map(Cell::text)),
                &widths,
                COLUMN_GAP,
            ));
        }
        lines.join("\n") + "\n"
    });
    Vec::from_iter(texts).join("\n")
}

/// An object with each view's rows. It always has all `members`, so that a script can tell whether
/// the numbers are complete.
pub fn json(tables: &[(View, Table)], members: &Table) -> Value {
    let tables = tables.iter().map(|(view, table)| (view, table));
    let tables = tables.chain([(&View::Members, members)]);
    tables.map(|(view, table)| (view.name(), table.json())).collect()
}
