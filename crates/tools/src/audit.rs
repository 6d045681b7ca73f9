//! `rusd audit`: merges and searches the members' audit logs.
//!
//! `files` finds and opens them, and `search` reads each once. It keeps each `record` that passes
//! the `filter`, in order of time, and `report` prints them.

mod args;
mod files;
mod filter;
mod record;
mod report;
mod search;

pub use args::AuditOptions;
pub(crate) use args::parse;

use search::AuditSearch;
use std::io::{BufWriter, ErrorKind, Write as _, stderr, stdout};

/// Runs the command. Returns the exit code, which is 1 if a file could not be read to its end.
pub fn run(options: &AuditOptions) -> i32 {
    let Err(error) = try_run(options) else { return 0 };
    let _ = writeln!(stderr(), "Error: {error}");
    1
}

fn try_run(options: &AuditOptions) -> Result<(), String> {
    let paths = files::find(&options.paths)?;
    let mut search = AuditSearch::new(&options.filter);
    let (mut notes, mut errors) = (options.time_notes.clone(), Vec::new());
    let mut has_other_lines = false;
    for path in &paths {
        let name = files::name(path);
        match files::open(path).and_then(|input| search.read(path, input)) {
            Ok(0) => {}
            Ok(count) => {
                has_other_lines = true;
                notes.push(format!("Warning: {name}: skipped damaged or foreign lines: {count}"));
            }
            Err(error) => errors.push(format!("{name}: {error}")),
        }
    }
    if search.span.is_none() && has_other_lines {
        errors.push("no file is an audit log".to_owned());
    }
    let mut out = BufWriter::new(stdout().lock());
    let written = match options.is_json {
        true => report::json(&mut out, &search),
        false => report::text(&mut out, &search),
    };
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error.to_string()),
        _ => {}
    }
    notes.extend(report::summary(&search, paths.len()));
    let _ = writeln!(stderr(), "{}", notes.join("\n"));
    if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
}
