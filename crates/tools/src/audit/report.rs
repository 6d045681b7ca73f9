//! Prints the matches of a search. Keys and names are untrusted, and are escaped.

use super::files;
use super::filter::{AuditFilter, MatchKind};
use super::record::AuditRecord;
use super::search::{AuditSearch, LineOrigin};
use crate::display::{client_name, key_range, printable};
use jiff::Timestamp;
use serde_json::json;
use std::io::{self, Write};

const TITLES: [&str; 6] = ["TIME", "REVISION", "CLIENT", "METHOD", "RESULT", "DETAILS"];
/// A longer cell shifts the rest of its own line, and does not widen the others.
const COLUMN_WIDTH_MAX: usize = 48;
/// Operations of a call that its row names. JSON has all.
const OPERATIONS_SHOWN_MAX: usize = 3;

/// The lines as they were logged, each with its file.
pub fn json(out: &mut impl Write, search: &AuditSearch<'_>) -> io::Result<()> {
    for ((_, line), origin) in &search.matches {
        let fields = line.strip_suffix('}').unwrap_or(line);
        let mark = if origin.kind == MatchKind::Possible { ",\"possible_match\":true" } else { "" };
        writeln!(out, "{fields},\"file\":{}{mark}}}", json!(files::name(origin.path)))?;
    }
    Ok(())
}

pub fn text(out: &mut impl Write, search: &AuditSearch<'_>) -> io::Result<()> {
    if search.matches.is_empty() {
        return Ok(());
    }
    let rows = search.matches.iter().filter_map(|((time, line), origin)| {
        Some(row(*time, &AuditRecord::parse(line)?, origin, search.filter))
    });
    let rows = [TITLES.map(str::to_owned)].into_iter().chain(rows);
    let mut widths = [0; TITLES.len()];
    for row in rows.clone() {
        widths = std::array::from_fn(|at| row[at].len().clamp(widths[at], COLUMN_WIDTH_MAX));
    }
    for row in rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  "));
        writeln!(out, "{}", String::from_iter(cells).trim_end())?;
    }
    Ok(())
}

fn row(
    time: Timestamp,
    record: &AuditRecord,
    origin: &LineOrigin<'_>,
    filter: &AuditFilter,
) -> [String; TITLES.len()] {
    let details = match record.dropped {
        0 => details(record, origin.kind, filter),
        count => {
            let since = origin.previous.map(|it| format!(" since {it:.3}")).unwrap_or_default();
            format!("GAP: {count} lines were dropped from {}{since}", files::name(origin.path))
        }
    };
    let cells = [
        format!("{time:.3}"),
        if record.revision == 0 { String::new() } else { record.revision.to_string() },
        client_name(&record.user, &record.common_name, &record.address),
        printable(record.method.as_bytes()),
        printable(record.outcome().as_bytes()),
        details,
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}

fn details(record: &AuditRecord, kind: MatchKind, filter: &AuditFilter) -> String {
    let shown = filter.operations(record).take(OPERATIONS_SHOWN_MAX).map(|it| {
        format!("{} {}", printable(it.op.as_bytes()), key_range(&it.key(), &it.range_end()))
    });
    let mut parts = Vec::from_iter(shown);
    let others = record.keys_omitted.saturating_add((record.keys.len() - parts.len()) as u64);
    if kind == MatchKind::Possible {
        parts.push("POSSIBLE MATCH: the line omits or cuts keys".to_owned());
    } else if others > 0 {
        parts.push(format!("{others} more"));
    }
    if record.deleted > 0 || record.result == "ok" && record.keys.iter().any(|it| it.op == "delete")
    {
        parts.push(format!("{} deleted", record.deleted));
    }
    let texts = [("lease ", &record.lease), ("", &record.target), ("", &record.error)];
    for (label, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
        parts.push(format!("{label}{}", printable(text.as_bytes())));
    }
    parts.join(", ")
}

/// Lines on what was searched, and what the result may lack.
pub fn summary(search: &AuditSearch<'_>, files: usize) -> Vec<String> {
    let files = if files == 1 { "1 file".to_owned() } else { format!("{files} files") };
    let verdict = if search.matches.is_empty() { "No line matches. " } else { "" };
    let mut lines = vec![match search.span {
        Some((first, last)) => format!("{verdict}Searched {files}, from {first:.0} to {last:.0}."),
        None => format!("Found no audit lines in {files}."),
    }];
    if let count @ 1.. = search.dropped {
        lines.push(format!("Warning: {count} lines were dropped, so calls may be missing"));
    }
    if let count @ 1.. = search.evicted {
        lines.push(format!("Warning: the oldest {count} matches are left out; use --until"));
    }
    lines
}
