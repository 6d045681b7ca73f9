//! `rusd history show`: what is recorded, what happened to keys, what they were, and what differs.

use super::archive::{Archive, Stretch};
use super::format::{Block, Change};
use super::keys::{Keys, shown};
use super::read_ahead::Reading;
use super::restore_point::{Timeline, search};
use super::state::{key_value, values};
use super::time_spec::{View, When};
use super::{Console, Error, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rusd_pb::mvccpb::KeyValue;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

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
    /// Branches, stretches and gaps; with `verify` every file is read.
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
        Question::Overview { verify: false } => show.overview(reading.console),
        Question::Overview { verify: true } => {
            show.overview(reading.console)?;
            show.verify(reading)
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

impl Show<'_> {
    fn overview(&self, console: &mut dyn Console) -> Result<()> {
        let view = &self.options.view;
        let mut branch = None;
        for stretch @ Stretch { end, bases, .. } in self.timeline.stretches() {
            let (cluster, newest) = (format!("{:x}", end.cluster_id), stretch.newest());
            if self.options.is_json {
                let at = |revision, ms| json!({"revision": revision, "time": view.time(ms)});
                let bases: Vec<Value> = bases.iter().map(|b| at(b.revision, b.time_ms)).collect();
                let line = json!({
                    "branch": end.branch, "cluster_id": cluster, "cause": end.cause,
                    "first": bases.first(), "last": at(newest, end.time_ms), "snapshots": bases,
                });
                writeln!(console, "{line}")?;
                continue;
            }
            if branch.replace(end.branch) == Some(end.branch) {
                writeln!(console, "  gap: {}", end.cause)?;
            } else {
                writeln!(console, "branch {} of cluster {cluster}: {}", end.branch, end.cause)?;
            }
            let until = view.time(end.time_ms);
            let Some(first) = bases.first() else {
                writeln!(console, "  changes to revision {newest}, {until}, but no snapshot")?;
                continue;
            };
            let (oldest, since, count) = (first.revision, view.time(first.time_ms), bases.len());
            write!(console, "  revisions {oldest} to {newest}, {since} to {until}")?;
            writeln!(console, ", snapshots: {count}")?;
        }
        if self.timeline.all.is_empty() {
            console.note("nothing is recorded yet");
        }
        Ok(())
    }

    fn verify(&self, reading: &mut Reading) -> Result<()> {
        let mut names = Vec::new();
        for stretch in self.timeline.stretches() {
            for base in &stretch.bases {
                let parts = base.buckets.iter().flat_map(|bucket| bucket.start..bucket.end);
                names.extend(parts.map(|number| stretch.id.part(base, number)));
            }
            names.extend(stretch.pieces().map(|number| stretch.id.piece(number)));
        }
        let mut damaged: usize = self.timeline.all.iter().map(|it| it.damage.len()).sum();
        let read = |archive: &Archive, name: &String| match archive.block(name) {
            Err(error @ Error::Damaged { .. }) => Ok(Some(error)),
            block => block.map(|_| None),
        };
        reading.each("verifying", &names, read, |console, _, damage| {
            if let Some(damage) = damage {
                console.note(&damage.to_string());
                damaged += 1;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if damaged > 0 {
            return Err(Error::Refused(format!("files that are damaged or missing: {damaged}")));
        }
        reading.console.note(&format!("all {} files are whole", names.len()));
        Ok(())
    }

    fn changes(&self, reading: &mut Reading, since: Option<&When>, until: &When) -> Result<()> {
        let since = since.map(|since| self.timeline.decide(since)).transpose()?;
        let (since, until) = (since.as_ref(), &self.timeline.decide(until)?);
        let newest = self.timeline.stretches().map(Stretch::newest).max().unwrap_or(0);
        if matches!(since, Some(When::Revision(first)) if *first > newest) {
            reading.console.note(&format!("--since is after the newest revision, {newest}"));
        }
        let has_begun = |revision: i64, time_ms: i64| match since {
            Some(When::Revision(first)) => revision >= *first,
            Some(When::Time(first)) => time_ms >= *first,
            other => other.is_none(),
        };
        let is_over = |revision: i64, time_ms: i64| match until {
            When::Revision(last) => revision > *last,
            When::Time(last) => time_ms > *last,
            _ => false,
        };
        let is_wanted = |change: &Change| {
            has_begun(change.revision, change.time_ms)
                && !is_over(change.revision, change.time_ms)
                && self.options.keys.has(&change.key)
        };
        let mut before: Option<&Stretch> = None;
        for stretch in self.timeline.stretches() {
            let (archive, all, branch) = (reading.archive, stretch.pieces(), stretch.end.branch);
            let before = before.replace(stretch).map(|before| &before.end);
            let first =
                search(archive, stretch, all.clone(), |p| has_begun(p.revision, p.time_ms))?;
            let last =
                search(archive, stretch, first..all.end, |p| is_over(p.revision, p.time_ms))?;
            match before {
                Some(end) if first == all.start && !is_over(end.revision, end.time_ms) => {
                    let (time, cause) = (self.options.view.time(end.time_ms), &stretch.end.cause);
                    let gap = format!("gap after revision {}, {time}: {cause}", end.revision);
                    reading.console.note(&gap);
                }
                None if first == all.start && since.is_some() => {
                    reading.console.note("the history begins later than --since");
                }
                _ => {}
            }
            // Stretches overlap where one recorder went on while another had begun anew.
            let told = before.filter(|end| end.branch == branch).map_or(0, |end| end.revision);
            let numbers: Vec<u64> = (first..all.end.min(last + 1)).collect();
            let read = |archive: &Archive, number: &u64| {
                let name = stretch.id.piece(*number);
                let has_any = archive.index(&name)?.changes.iter().any(is_wanted);
                if has_any { archive.block(&name) } else { Ok(Block::default()) }
            };
            reading.each("reading changes", &numbers, read, |console, _, piece| {
                for (change, row) in piece.iter().filter(|(c, _)| c.revision > told && is_wanted(c))
                {
                    writeln!(console, "{}", self.change(branch, change, key_value(change, row)?))?;
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if let Some(Stretch { end, .. }) = before
            && !is_over(end.revision, end.time_ms)
        {
            let time = self.options.view.time(end.time_ms);
            reading.console.note(&format!("the history ends at {time}"));
        }
        Ok(())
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
        let moment = self.timeline.find(reading, at)?;
        let found = values(reading, &moment, &self.options.keys)?;
        let console = &mut *reading.console;
        console.note(&format!("{}, keys: {}", self.timeline.tell(&moment), found.len()));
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
            let moment = self.timeline.find(reading, when)?;
            reading.console.note(&format!("{sign} is {}", self.timeline.tell(&moment)));
            values(reading, &moment, &self.options.keys)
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
