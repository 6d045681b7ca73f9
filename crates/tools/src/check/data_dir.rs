//! `rusd check PATH`: the report of `storage::check` as lines, and its exit code.
//!
//! A line of the report is the word `ok`, `repair` or `damaged`, the file or directory, and what
//! was found. Progress goes to the error stream, if that is a terminal.

use crate::check::args::UNCHECKED;
use rusd_base::clock::{Clock, SystemClock};
use rusd_obs::progress::Bar;
use rusd_storage::check::{Finding, Report, Verdict, check, check_snapshot};
use std::io::{Write, stdout};
use std::path::Path;

/// Checks a data directory or a snapshot file, prints the findings, and returns the exit code.
pub fn run(root: &Path, wal: Option<&Path>) -> i32 {
    let mut lines = Lines { root, out: stdout(), bar: Bar::new(SystemClock.now()) };
    let is_file = root.is_file();
    let verdict =
        if is_file { check_snapshot(root, &mut lines) } else { check(root, wal, &mut lines) };
    let (last, code) = match verdict {
        Ok(Verdict::Sound) => ("sound".to_owned(), 0),
        Ok(Verdict::Repairable) if is_file => ("readable, but without a checksum".to_owned(), 1),
        Ok(Verdict::Repairable) => ("to be repaired by the next start".to_owned(), 1),
        Ok(Verdict::Damaged) => ("damaged".to_owned(), 2),
        Err(error) => (format!("unknown: {error}"), UNCHECKED),
    };
    lines.line(&format!("verdict: {last}"));
    code
}

struct Lines<'a, W> {
    root: &'a Path,
    out: W,
    bar: Bar,
}

impl<W: Write> Lines<'_, W> {
    /// Who does not read on has the exit code.
    fn line(&mut self, text: &str) {
        self.bar.clear();
        let _ = writeln!(self.out, "{text}");
    }
}

impl<W: Write> Report for Lines<'_, W> {
    fn finding(&mut self, finding: Finding) {
        let word = match finding.verdict {
            Verdict::Sound => "ok",
            Verdict::Repairable => "repair",
            Verdict::Damaged => "damaged",
        };
        let relative = finding.path.strip_prefix(self.root).ok();
        let path = relative.filter(|path| *path != Path::new("")).unwrap_or(&finding.path);
        self.line(&format!("{word:<8} {}: {}", path.display(), finding.text));
    }

    fn progress(&mut self, part: &str, done: u64, total: u64) {
        self.bar.show(SystemClock.now(), &format!("checking the {part}"), done, total);
    }
}
