//! Rows of typed cells, which become text or JSON. Keys and names are untrusted: a cell holds them
//! only as printable ASCII, so a cell's length is also its width.

use crate::display::{client_name, key_range, printable, unescape};
use rusd_pb::rusdpb::Client;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A value, as a person and as a program reads it.
#[derive(Clone, Debug)]
pub struct Cell {
    text: String,
    json: Value,
    is_number: bool,
}

impl Cell {
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn name(bytes: impl AsRef<[u8]>) -> Cell {
        let text = printable(bytes.as_ref());
        Cell::escaped(if text.is_empty() { "-" } else { &text }, json!(text))
    }

    /// Text that [`printable`] has escaped already.
    pub fn escaped(text: &str, json: Value) -> Cell {
        Cell { text: text.to_owned(), json, is_number: false }
    }

    pub fn range(key: &[u8], end: &[u8]) -> Cell {
        let json = json!({ "key": printable(key), "range_end": printable(end) });
        Cell::escaped(&key_range(key, end), json)
    }

    pub fn client(client: Option<&Client>) -> Cell {
        let names = client.map_or([""; 3], |it| [&it.user, &it.common_name, &it.address]);
        let text = client_name(names[0], names[1], names[2]);
        let [user, name, address] = names.map(|name| printable(name.as_bytes()));
        Cell::escaped(&text, json!({ "user": user, "common_name": name, "address": address }))
    }

    /// Calls per second by method, the most frequent first.
    pub fn methods(calls: &BTreeMap<String, f64>) -> Cell {
        let mut calls = Vec::from_iter(calls.iter().map(|it| (printable(it.0.as_bytes()), *it.1)));
        calls.sort_by(|a, b| b.1.total_cmp(&a.1));
        let words = calls.iter().map(|(method, rate)| format!("{method}:{}", scaled(*rate, 1e3)));
        let text = if calls.is_empty() { "-".into() } else { Vec::from_iter(words).join(" ") };
        Cell::escaped(&text, calls.into_iter().collect())
    }

    pub fn integer(number: impl Into<i128>) -> Cell {
        let number = number.into();
        Cell { text: number.to_string(), json: json!(number), is_number: true }
    }

    pub fn rate(per_second: f64) -> Cell {
        Cell { text: scaled(per_second, 1e3), json: json!(per_second), is_number: true }
    }

    /// Bytes, or bytes per second, with binary prefixes.
    pub fn bytes(bytes: f64) -> Cell {
        Cell { text: scaled(bytes.round(), 1024.0), json: json!(bytes), is_number: true }
    }

    pub fn seconds(seconds: f64) -> Cell {
        let units = [(86_400.0, "d"), (3600.0, "h"), (60.0, "m"), (1.0, "s"), (1e-3, "ms")];
        let unit = units.into_iter().find(|(length, _)| seconds >= *length);
        let (length, unit) = unit.unwrap_or((1e-6, "us"));
        let text = if seconds == 0.0 { "0".into() } else { digits(seconds / length) + unit };
        Cell { text, json: json!(seconds), is_number: true }
    }

    pub fn micros(micros: u64) -> Cell {
        Cell::seconds(micros as f64 / 1e6)
    }

    /// A number that is not known.
    pub fn unknown() -> Cell {
        Cell { text: "-".to_owned(), json: Value::Null, is_number: true }
    }
}

fn scaled(number: f64, base: f64) -> String {
    let units = [("T", 4), ("G", 3), ("M", 2), ("K", 1)].map(|(unit, it)| (unit, base.powi(it)));
    let (unit, size) = units.into_iter().find(|(_, size)| number >= *size).unwrap_or(("", 1.0));
    digits(number / size) + unit
}

/// With one decimal below 10, unless that is zero.
fn digits(number: f64) -> String {
    let text = format!("{number:.*}", usize::from(number < 9.95));
    text.strip_suffix(".0").unwrap_or(&text).to_owned()
}

/// A column's title, its field in JSON, and its cell for a row of type `R`.
pub type ColumnSpec<R> = (&'static str, &'static str, fn(&R) -> Cell);

/// One view's rows. The columns are in order of importance.
#[derive(Clone, Debug, Default)]
pub struct Table {
    pub titles: Vec<&'static str>,
    fields: Vec<&'static str>,
    pub rows: Vec<Vec<Cell>>,
    /// One line on what the rows are, and what they leave out.
    pub note: String,
}

impl Table {
    pub fn new<R>(rows: &[R], columns: &[ColumnSpec<R>], note: String) -> Table {
        Table {
            titles: columns.iter().map(|column| column.0).collect(),
            fields: columns.iter().map(|column| column.1).collect(),
            rows: rows.iter().map(|row| columns.iter().map(|it| it.2(row)).collect()).collect(),
            note,
        }
    }

    /// Renames the columns of rates, for cells that hold totals.
    pub fn label_as_totals(&mut self) {
        self.titles.iter_mut().for_each(|title| *title = title.trim_end_matches("/S"));
        self.fields.iter_mut().for_each(|field| *field = field.trim_end_matches("_per_second"));
        self.note = format!("Totals since each member's start: {}", self.note);
    }

    /// Keeps the rows with a key or name that contains `text`, whatever the case of its letters.
    pub fn filter(&mut self, text: &str) {
        let text = printable(&unescape(text));
        let lower = text.to_ascii_lowercase();
        let matches =
            |cell: &Cell| !cell.is_number && cell.text.to_ascii_lowercase().contains(&lower);
        self.rows.retain(|row| row.iter().any(matches));
        self.note = format!("[filter: {text}] {}", self.note);
    }

    pub fn truncate(&mut self, rows: usize) {
        self.rows.truncate(rows);
    }

    pub fn is_numeric(&self, column: usize) -> bool {
        self.rows.first().is_some_and(|row| row[column].is_number)
    }

    /// The width that each column needs for its title and all its cells.
    pub fn widths(&self) -> Vec<usize> {
        let cells = |column: usize| self.rows.iter().map(move |row| row[column].text.len());
        let titles = self.titles.iter().enumerate();
        titles.map(|(column, title)| cells(column).fold(title.len(), usize::max)).collect()
    }

    /// Pads `texts` to `widths` and joins them, with numbers aligned to the right.
    pub fn line(&self, texts: &[impl AsRef<str>], widths: &[usize], gap: &str) -> String {
        let cells = texts.iter().zip(widths).enumerate().map(|(column, (text, width))| {
            let padding = " ".repeat(width.saturating_sub(text.as_ref().len()));
            match self.is_numeric(column) {
                true => padding + text.as_ref(),
                false => text.as_ref().to_owned() + &padding,
            }
        });
        Vec::from_iter(cells).join(gap).trim_end().to_owned()
    }

    /// An array with an object for each row.
    pub fn json(&self) -> Value {
        let object = |row: &Vec<Cell>| -> Value {
            self.fields.iter().zip(row).map(|(field, cell)| (*field, cell.json.clone())).collect()
        };
        self.rows.iter().map(object).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        let cells = [0.0, 0.44, 9.96, 1234.0, 2.5e7].map(Cell::rate);
        assert_eq!(cells.each_ref().map(Cell::text), ["0", "0.4", "10", "1.2K", "25M"]);
        let cells = [0.0, 45e-6, 0.0016, 0.25, 1.0, 5400.0].map(Cell::seconds);
        assert_eq!(cells.each_ref().map(Cell::text), ["0", "45us", "1.6ms", "250ms", "1s", "1.5h"]);
        assert_eq!(Cell::bytes(3.0 * 1024.0 * 1024.0).text(), "3M");
    }

    #[test]
    fn ranges_show_their_kind() {
        let cells = [("a", ""), ("/a/", "/a0"), ("a", "c"), ("a", "\0"), ("\0", "\0")]
            .map(|(key, end)| Cell::range(key.as_bytes(), end.as_bytes()));
        assert_eq!(cells.each_ref().map(Cell::text), ["a", "/a/*", "a..c", "a..", "*"]);
    }
}
