//! `rusd history show`: what is recorded, what happened to keys, what they were, and what differs.

mod overview;

use super::archive::Archive;
use super::clock_period::ClockPeriod;
use super::format::{Block, Change, Index, Position};
use super::keys::{Keys, shown};
use super::reading::Reading;
use super::rebuild::{key_value, values};
use super::run::Run;
use super::time_spec::{View, When};
use super::timeline::Timeline;
use super::{Console, Error, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rusd_pb::mvccpb::KeyValue;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

/// Bytes of a value that a line of changes shows.
const GLIMPSE_BYTES_MAX: usize = 80;

#[derive(Clone, Debug)]
pub struct Options {
    pub question: Question,
    pub keys: Keys,
    pub view: View,
    /// An object a line, keys and values in base64.
    pub is_json: bool,
    pub keys_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Branches, runs and gaps; with `verify` every file is read.
    Overview { verify: bool },
    /// Every change from one moment to another, both included.
    Changes { since: Option<When>, until: When },
    /// The keys at a moment; `raw` prints nothing but the bytes of their values.
    Values { at: When, raw: bool },
    /// The keys that are new, gone, or have another value.
    Difference { since: When, until: When },
}

/// Prints the answer. What it lacks is noted; a damaged file that it needs is an error.
pub fn run(archive: &Archive, options: &Options, console: &mut dyn Console) -> Result<()> {
    let reading = &mut Reading { archive, console };
    let show = Show { options, timeline: Timeline::read(reading, &options.view)? };
    match &options.question {
        Question::Overview { verify } => {
            overview::print(reading, &show.timeline, options.is_json)?;
            if *verify { overview::check_files(reading, &show.timeline) } else { Ok(()) }
        }
        Question::Changes { since, until } => show.changes(reading, since.as_ref(), until),
        Question::Values { at, raw } => show.values(reading, at, *raw),
        Question::Difference { since, until } => show.difference(reading, since, until),
    }
}

struct Show<'a> {
    options: &'a Options,
    timeline: Timeline<'a>,
}

/// `--since` and `--until`, to be compared with a revision and its time.
struct Span {
    since: Option<When>,
    until: When,
}

impl Span {
    fn has_begun(&self, (revision, time_ms): (i64, i64)) -> bool {
        match &self.since {
            Some(When::Revision(first)) => revision >= *first,
            Some(When::Time(first)) => time_ms >= *first,
            other => other.is_none(),
        }
    }

    fn is_over(&self, (revision, time_ms): (i64, i64)) -> bool {
        match self.until {
            When::Revision(last) => revision > last,
            When::Time(last) => time_ms > last,
            _ => false,
        }
    }
}

impl Show<'_> {
    fn changes(&self, reading: &mut Reading, since: Option<&When>, until: &When) -> Result<()> {
        let (archive, view) = (reading.archive, &self.options.view);
        let since = since.map(|since| self.timeline.decide(archive, since)).transpose()?;
        let span = Span { since, until: self.timeline.decide(archive, until)? };
        let newest = self.timeline.runs().map(Run::newest).max().unwrap_or(0);
        if matches!(span.since, Some(When::Revision(first)) if first > newest) {
            reading.console.note(&format!("--since is after the newest revision, {newest}"));
        }
        let mut before: Option<ClockPeriod> = None;
        for run in self.timeline.runs() {
            // Runs overlap where one recorder went on while another had begun a new one.
            let same_branch = before.as_ref().filter(|it| it.run.end.branch == run.end.branch);
            let listed = same_branch.map_or(0, |it| it.run.end.revision);
            for period in ClockPeriod::all_of(archive, run)? {
                let all = period.segments.clone();
                let has_begun = |at: &Position| span.has_begun((at.revision, at.time_ms));
                let first = archive.search(run.id, all.clone(), has_begun)?.before;
                let first = first.map_or(all.start, |before| before.segment + 1);
                let is_over = |at: &Position| span.is_over((at.revision, at.time_ms));
                let end = archive.search(run.id, first..all.end, is_over)?.after;
                let end = end.map_or(all.end, |after| after.segment + 1);
                match &before {
                    Some(before) if first == all.start && !span.is_over(before.end) => {
                        let (revision, time) = (before.end.0, view.time(before.end.1));
                        reading.console.note(&match before.run.id == run.id {
                            true => overview::clock_step(view, before, &period),
                            false => {
                                format!("gap after revision {revision}, {time}: {}", run.end.cause)
                            }
                        });
                    }
                    None if first == all.start && span.since.is_some() => {
                        reading.console.note("the history begins later than --since");
                    }
                    _ => {}
                }
                self.list(reading, run, first..end, |change| {
                    let at = (change.revision, change.time_ms);
                    change.revision > listed && span.has_begun(at) && !span.is_over(at)
                })?;
                before = Some(period);
            }
        }
        if let Some(last) = before.filter(|last| !span.is_over(last.end)) {
            reading.console.note(&format!("the history ends at {}", view.time(last.end.1)));
        }
        Ok(())
    }

    /// Prints the changes to the selected keys in these segments.
    fn list(
        &self,
        reading: &mut Reading,
        run: &Run,
        segments: Range<u64>,
        is_in_span: impl Fn(&Change) -> bool + Sync,
    ) -> Result<()> {
        let (archive, keys) = (reading.archive, &self.options.keys);
        let names: Vec<String> = segments.map(|number| run.id.segment(number)).collect();
        let is_wanted = |change: &Change| is_in_span(change) && keys.has(&change.key);
        let decode = |name: &str, index: Index, rows| match index.changes.iter().any(is_wanted) {
            true => Ok(Block { rows: archive.rows(name, &index, rows)?, index }),
            false => Ok(Block::default()),
        };
        reading.each_index("reading changes", &names, true, decode, |console, _, segment| {
            for (change, row) in segment?.iter().filter(|(change, _)| is_wanted(change)) {
                let line = self.change(run.end.branch, change, key_value(change, row)?);
                writeln!(console, "{line}")?;
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    fn change(&self, branch: u64, change: &Change, mut kv: KeyValue) -> String {
        let time = self.options.view.time(change.time_ms);
        let kind = if change.is_deletion { "DELETE" } else { "PUT" };
        if self.options.is_json {
            let (late, kv) = (change.is_late, self.json(&kv));
            return json!({"branch": branch, "time": time, "late": late, "type": kind, "kv": kv})
                .to_string();
        }
        let bytes = kv.value.len();
        kv.value.truncate(GLIMPSE_BYTES_MAX);
        let text = if change.is_deletion { shown(&kv.key) } else { self.text(&kv) };
        let is_cut = bytes > GLIMPSE_BYTES_MAX && !self.options.keys_only;
        let cut = if is_cut { format!(" … ({bytes} bytes)") } else { String::new() };
        let late = if change.is_late { " (recorded late)" } else { "" };
        format!("{time} {} {kind} {text}{cut}{late}", change.revision)
    }

    fn values(&self, reading: &mut Reading, at: &When, raw: bool) -> Result<()> {
        let point = self.timeline.find(reading, at)?;
        let found = values(reading, &point, &self.options.keys)?;
        let console = &mut *reading.console;
        console.note(&format!("{}, keys: {}", self.timeline.describe(&point), found.len()));
        if raw && found.is_empty() {
            // Printing nothing would be the empty value.
            return Err(Error::Refused("there was no such key then".to_owned()));
        }
        for kv in found.values() {
            match (raw, self.options.is_json) {
                (true, _) => console.write_all(&kv.value)?,
                (false, true) => writeln!(console, "{}", self.json(kv))?,
                (false, false) => writeln!(console, "{}", self.text(kv))?,
            }
        }
        Ok(())
    }

    fn difference(&self, reading: &mut Reading, since: &When, until: &When) -> Result<()> {
        let mut side = |sign: char, when: &When| {
            let point = self.timeline.find(reading, when)?;
            reading.console.note(&format!("{sign} is {}", self.timeline.describe(&point)));
            values(reading, &point, &self.options.keys)
        };
        let (old, new) = (side('-', since)?, side('+', until)?);
        for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let (old, new) = (old.get(key), new.get(key));
            if old.map(|kv| &kv.value) == new.map(|kv| &kv.value) {
                continue;
            }
            if self.options.is_json {
                let [old, new] = [old, new].map(|kv| kv.map(|kv| self.json(kv)));
                writeln!(reading.console, "{}", json!({"prev_kv": old, "kv": new}))?;
                continue;
            }
            for (sign, kv) in [('-', old), ('+', new)] {
                if let Some(kv) = kv {
                    writeln!(reading.console, "{sign} {}", self.text(kv))?;
                }
            }
        }
        Ok(())
    }

    fn text(&self, kv: &KeyValue) -> String {
        match self.options.keys_only {
            true => shown(&kv.key),
            false => format!("{} {}", shown(&kv.key), shown(&kv.value)),
        }
    }

    /// With the names that etcdctl gives the fields.
    fn json(&self, kv: &KeyValue) -> Value {
        let mut object = json!({
            "key": BASE64_STANDARD.encode(&kv.key), "create_revision": kv.create_revision,
            "mod_revision": kv.mod_revision, "version": kv.version, "lease": kv.lease,
        });
        if !self.options.keys_only {
            object["value"] = BASE64_STANDARD.encode(&kv.value).into();
        }
        object
    }
}
