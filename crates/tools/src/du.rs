//! `rusd du`: shows what fills the store of any etcd, by key prefix.
//!
//! Every source comes down to one database file, which `scan` reads once. `tree` adds its keys up
//! by prefix, `report` prints the result, and `page` makes the treemap.

mod args;
mod page;
mod report;
mod scan;
mod source;
mod tree;

pub use args::DuOptions;
pub(crate) use args::parse;

use rusd_base::clock::{Clock, SystemClock};
use rusd_obs::progress::Bar;
use std::io::{ErrorKind, Write as _, stderr, stdout};
use std::os::unix::fs::OpenOptionsExt as _;

/// Runs the command. Returns the exit code, which is 0 or 1.
pub fn run(options: &DuOptions) -> i32 {
    let Err(error) = try_run(options) else { return 0 };
    let _ = writeln!(stderr(), "Error: {error}");
    1
}

fn try_run(options: &DuOptions) -> Result<(), String> {
    let mut bar = Bar::new(SystemClock.now());
    let progress = |done, total| bar.show(SystemClock.now(), "downloading", done, total);
    let database = source::open(&options.source, progress)?;
    if let Some(warning) = &database.warning {
        let _ = writeln!(stderr(), "Warning: {warning}");
    }
    let progress = |done, total| bar.show(SystemClock.now(), "reading", done, total);
    let mut usage = scan::scan(&database.file, options.prefix.as_bytes(), progress)
        .map_err(|error| format!("{}: {error}", database.name))?;
    drop(bar);
    // A member reports its size before the snapshot, and etcd's lacks writes that it has buffered.
    let in_use = usage.size.total.saturating_sub(usage.size.free);
    usage.size = database.size.filter(|size| size.total >= in_use).unwrap_or(usage.size);
    if let Some(path) = &options.html {
        // The page names keys, which may be secret.
        let mut file = std::fs::OpenOptions::new();
        let file = file.write(true).create(true).truncate(true).mode(0o600).open(path);
        file.and_then(|mut file| file.write_all(page::html(&usage, options).as_bytes()))
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let text = match options.is_json {
        true => format!("{}\n", report::json(&usage, options)),
        false => report::text(&usage, options),
    };
    match stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.to_string()),
        _ => Ok(()),
    }
}
