//! Reads audit logs, and keeps the matching lines in order of time.
//!
//! Matches are sorted in memory. So only one file is open at a time, and no file has to be in
//! order, which it is not after its member's clock was set back.

use super::filter::{AuditFilter, MatchKind};
use super::record::AuditRecord;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read as _};
use std::path::Path;

/// Longer lines are skipped. A member's have little more than half of this.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// Bytes of matching lines, about a million usual ones. Beyond it the oldest are left out.
const MATCH_BYTES_MAX: usize = 256 << 20;

/// The source of a matching line.
pub struct LineOrigin<'a> {
    pub path: &'a Path,
    pub kind: MatchKind,
    /// The time of the line before it in its file, where a gap begins.
    pub previous: Option<Timestamp>,
}

pub struct AuditSearch<'a> {
    pub filter: &'a AuditFilter,
    /// By time and JSON text, so that a line counts once if a file and its copy are both read.
    pub matches: BTreeMap<(Timestamp, Box<str>), LineOrigin<'a>>,
    match_bytes: usize,
    /// Matches that were left out for [`MATCH_BYTES_MAX`].
    pub evicted: u64,
    /// Lines that the members dropped in the period of the search.
    pub dropped: u64,
    /// The earliest and the latest time of all lines.
    pub span: Option<(Timestamp, Timestamp)>,
}

impl<'a> AuditSearch<'a> {
    pub fn new(filter: &'a AuditFilter) -> AuditSearch<'a> {
        let matches = BTreeMap::new();
        AuditSearch { filter, matches, match_bytes: 0, evicted: 0, dropped: 0, span: None }
    }

    /// Reads one file, and returns the number of lines that are no audit lines. After an error,
    /// the matches up to it are kept.
    pub fn read(&mut self, path: &'a Path, mut input: impl BufRead) -> io::Result<u64> {
        let (mut buffer, mut skipped, mut previous) = (Vec::new(), 0, None);
        while input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut buffer)? > 0 {
            let line = String::from_utf8_lossy(&buffer);
            let (before, json) = AuditRecord::split_line(line.trim());
            skipped += u64::from(before.starts_with('{'));
            match self.add(path, json, previous) {
                Some(time) => previous = Some(time),
                None => skipped += u64::from(!json.is_empty()),
            }
            buffer.clear();
        }
        Ok(skipped)
    }

    /// Returns the time of an audit line, whether or not it matches.
    fn add(
        &mut self,
        path: &'a Path,
        json: &str,
        previous: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let record = AuditRecord::parse(json)?;
        let time: Timestamp = record.time.parse().ok()?;
        let (first, last) = self.span.unwrap_or((time, time));
        self.span = Some((first.min(time), last.max(time)));
        // A gap may hide any call.
        let (from, kind) = match record.dropped {
            0 => (time, self.filter.check(&record)),
            _ => (previous.unwrap_or(Timestamp::MIN), Some(MatchKind::Certain)),
        };
        if let Some(kind) = kind.filter(|_| self.filter.overlaps_period(from, time))
            && self
                .matches
                .insert((time, json.into()), LineOrigin { path, kind, previous })
                .is_none()
        {
            self.match_bytes += json.len();
            self.dropped = self.dropped.saturating_add(record.dropped);
        }
        while self.match_bytes > MATCH_BYTES_MAX
            && let Some(((_, oldest), _)) = self.matches.pop_first()
        {
            self.match_bytes -= oldest.len();
            self.evicted += 1;
        }
        Some(time)
    }
}
