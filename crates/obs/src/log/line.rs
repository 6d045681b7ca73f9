//! A log line in zap's JSON shape, as text.

use super::level::Level;
use std::fmt::Write as _;
use time::OffsetDateTime;

/// Everything up to the fields.
pub(super) fn begin(line: &mut String, level: Level, caller: &str, msg: &str) {
    let now = OffsetDateTime::now_utc();
    let (date, clock) = (now.date(), now.time());
    let _ = write!(
        line,
        "{{\"level\":\"{}\",\"ts\":\"{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:06}Z\"",
        level.as_str(),
        date.year(),
        u8::from(date.month()),
        date.day(),
        clock.hour(),
        clock.minute(),
        clock.second(),
        clock.microsecond()
    );
    push_name(line, "caller");
    push_text(line, caller);
    push_name(line, "msg");
    push_text(line, msg);
}

/// Appends the last directory, the file and the line. A crate's `src` is skipped, so that the
/// directory names the crate.
pub(super) fn push_caller(out: &mut String, file: &str, line: u32) {
    let mut parts = file.rsplit('/');
    let name = parts.next().unwrap_or_default();
    let last = parts.next();
    let directory = if last == Some("src") { parts.next().or(last) } else { last };
    let _ = match directory {
        Some(directory) => write!(out, "{directory}/{name}:{line}"),
        None => write!(out, "{name}:{line}"),
    };
}

pub(super) fn push_name(line: &mut String, name: &str) {
    line.push(',');
    push_text(line, name);
    line.push(':');
}

/// A JSON text; zap escapes the same characters.
pub(super) fn push_text(line: &mut String, text: &str) {
    line.push('"');
    for c in text.chars() {
        match c {
            '"' => line.push_str("\\\""),
            '\\' => line.push_str("\\\\"),
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '\t' => line.push_str("\\t"),
            c if c < ' ' || c == '\u{7f}' || c == '\u{2028}' || c == '\u{2029}' => {
                let _ = write!(line, "\\u{:04x}", c as u32);
            }
            c => line.push(c),
        }
    }
    line.push('"');
}

#[cfg(test)]
mod tests {
    #[test]
    fn caller_names_the_crate_instead_of_src() {
        for (file, want) in [
            ("crates/mvcc/src/store.rs", "mvcc/store.rs:7"),
            ("crates/storage/src/wal/scan.rs", "wal/scan.rs:7"),
            ("src/main.rs", "src/main.rs:7"),
            ("main.rs", "main.rs:7"),
        ] {
            let mut caller = String::new();
            super::push_caller(&mut caller, file, 7);
            assert_eq!(caller, want);
        }
    }
}
