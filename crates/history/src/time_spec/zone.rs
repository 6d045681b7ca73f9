//! The zone of a written time: an offset, an IANA name, an abbreviation, or the local zone.

use super::TimeError::{self, Rejected, Unrecognized};
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{self, AmbiguousOffset, Offset, TimeZone};
use jiff::{Span, Timestamp, ZonedDateTime};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Names of UTC, which need no zone database.
const UTC_NAMES: [&str; 2] = ["UTC", "GMT"];
/// The first parts of IANA names. An unknown name with one of them is a typo, and not a key.
const AREAS: &str =
    "Africa America Antarctica Asia Atlantic Australia Etc Europe Indian Pacific US";
/// Lengths of abbreviations such as `JST` and `AEDT`.
const ABBREVIATION_LETTERS: RangeInclusive<usize> = 3..=5;

type Result<T> = std::result::Result<T, TimeError>;

/// The words of a time that name its zone. Go prints both an offset and an abbreviation.
#[derive(Default)]
pub(super) struct ZoneWords {
    offset: Option<Offset>,
    name: Option<String>,
}

impl ZoneWords {
    pub fn add(&mut self, word: &str) -> Result<()> {
        if word == "Z" {
            return self.add_offset(Offset::UTC);
        }
        if word.starts_with(['+', '-']) {
            let (offset, annotation) = word.split_once('[').unwrap_or((word, ""));
            self.add_offset(parse_offset(offset)?)?;
            return if annotation.is_empty() { Ok(()) } else { self.add(annotation) };
        }
        let (name, rest) = word.split_at(word.find(['+', '-']).unwrap_or(word.len()));
        if is_utc(name) && !rest.is_empty() {
            let offset = parse_offset(rest)?;
            // JavaScript's `GMT+0100` is clear, but POSIX gives `UTC+1` the opposite sign.
            if rest.len() < "+0100".len() {
                return Err(Rejected(format!(
                    "{word} is ambiguous; write {} if it is that far {} UTC",
                    offset_text(offset),
                    if offset.seconds() < 0 { "behind" } else { "ahead of" }
                )));
            }
            return self.add_offset(offset);
        }
        set(&mut self.name, word.trim_matches(['[', ']']).to_owned())
    }

    pub fn add_iso(&mut self, pieces: &Pieces<'_>) -> Result<()> {
        match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
            (Some(offset), _) => self.add_offset(offset),
            (None, Some(annotation)) => {
                let zone = annotation.to_time_zone()?;
                match zone.iana_name() {
                    Some(name) => self.add(name),
                    None => self.add_offset(zone.to_fixed_offset()?),
                }
            }
            (None, None) => Ok(()),
        }
    }

    /// Go repeats the offset where a zone has no abbreviation: `+0400 +04`.
    fn add_offset(&mut self, offset: Offset) -> Result<()> {
        match self.offset.replace(offset) {
            Some(other) if other != offset => Err(Rejected("it has two offsets".to_owned())),
            _ => Ok(()),
        }
    }

    /// The zone in which `local` is meant.
    pub fn resolve(&self, local: DateTime, now: &ZonedDateTime) -> Result<TimeZone> {
        match (self.offset, self.name.as_deref()) {
            (Some(offset), None) => Ok(TimeZone::fixed(offset)),
            // The offset decides, as in Go.
            (Some(offset), Some(name)) if !is_utc(name) && is_abbreviation(name, local) => {
                Ok(TimeZone::fixed(offset))
            }
            (Some(offset), Some(name)) => {
                let zone = TimeZone::get(name).ok().or(is_utc(name).then_some(TimeZone::UTC));
                match zone.ok_or(Unrecognized)?.to_offset(offset.to_timestamp(local)?) == offset {
                    true => Ok(TimeZone::fixed(offset)),
                    false => Err(Rejected(format!("{name} is not at {}", offset_text(offset)))),
                }
            }
            (None, Some(name)) => named(name, local, now.time_zone()),
            (None, None) if now.time_zone().is_unknown() => Err(Rejected(
                "the zone in TZ is unknown here; add an offset such as +09:00, or UTC".to_owned(),
            )),
            (None, None) => Ok(now.time_zone().clone()),
        }
    }
}

/// Converts a local time. One that a change of the clocks repeats or skips is rejected.
pub(super) fn timestamp(local: DateTime, zone: &TimeZone) -> Result<Timestamp> {
    let (what, before, after) = match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => return Ok(offset.to_timestamp(local)?),
        AmbiguousOffset::Fold { before, after } => ("occurs twice", before, after),
        AmbiguousOffset::Gap { before, after } => ("does not occur", before, after),
    };
    let [before, after] = [before, after].map(offset_text);
    Err(Rejected(format!("{local} {what}, because the clocks change; add {before} or {after}")))
}

fn named(name: &str, local: DateTime, own: &TimeZone) -> Result<TimeZone> {
    if is_utc(name) {
        return Ok(TimeZone::UTC);
    }
    if let Some(offset) = offset_called(name, own, local) {
        return Ok(TimeZone::fixed(offset));
    }
    if let Ok(zone) = TimeZone::get(name) {
        return Ok(zone);
    }
    let examples = zones_called(name, local);
    let meanings = examples.iter().map(|(offset, id)| format!("{} ({id})", offset_text(*offset)));
    let meanings = meanings.collect::<Vec<_>>().join(" or ");
    match examples.into_keys().collect::<Vec<_>>()[..] {
        [offset] => Ok(TimeZone::fixed(offset)),
        [] if has_area(name) || is_abbreviation(name, local) => Err(Rejected(format!(
            "no zone is called {name} on that day; write an offset such as +09:00"
        ))),
        [] => Err(Unrecognized),
        _ => Err(Rejected(format!("{name} is ambiguous; write {meanings}"))),
    }
}

/// Each offset that has the abbreviation `name` at `local`, with an example of its zones.
fn zones_called(name: &str, local: DateTime) -> BTreeMap<Offset, String> {
    let mut examples = BTreeMap::new();
    if ABBREVIATION_LETTERS.contains(&name.len()) && name.bytes().all(|c| c.is_ascii_alphabetic()) {
        for id in tz::db().available().filter(|id| has_area(id.as_str())) {
            let zone = TimeZone::get(id.as_str()).ok();
            if let Some(offset) = zone.and_then(|zone| offset_called(name, &zone, local)) {
                examples.entry(offset).or_insert_with(|| id.as_str().to_owned());
            }
        }
    }
    examples
}

/// The offset of `zone` at `local`, if its abbreviation then is `name`.
fn offset_called(name: &str, zone: &TimeZone, local: DateTime) -> Option<Offset> {
    let ambiguous = zone.to_ambiguous_timestamp(local);
    let readings = [ambiguous.earlier(), ambiguous.later()].into_iter().flatten();
    let mut infos = readings.map(|time| zone.to_offset_info(time));
    infos.find(|info| info.abbreviation().eq_ignore_ascii_case(name)).map(|info| info.offset())
}

/// Parses `+09`, `+0900` or `+09:00`.
fn parse_offset(word: &str) -> Result<Offset> {
    let is_one_digit = word.len() == 2 && word.is_ascii();
    let padded = if is_one_digit { format!("{}0{}", &word[..1], &word[1..]) } else { word.into() };
    let iso = format!("2000-01-01T00:00{padded}");
    Pieces::parse(&iso).ok().and_then(|pieces| pieces.to_numeric_offset()).ok_or(Unrecognized)
}

fn offset_text(offset: Offset) -> String {
    Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::fixed(offset)).strftime("%:z").to_string()
}

fn is_utc(name: &str) -> bool {
    UTC_NAMES.iter().any(|utc| name.eq_ignore_ascii_case(utc))
}

/// Whether some zone is called `name` at `local` or in the other half of the year, unlike a key
/// such as `PORT`. Without a zone database, any few capital letters may be.
fn is_abbreviation(name: &str, local: DateTime) -> bool {
    let seasons = [local, local.saturating_sub(Span::new().months(6))];
    let is_used = || seasons.iter().any(|day| !zones_called(name, *day).is_empty());
    ABBREVIATION_LETTERS.contains(&name.len())
        && name.bytes().all(|c| c.is_ascii_uppercase())
        && (tz::db().available().next().is_none() || is_used())
}

fn has_area(name: &str) -> bool {
    name.split_once('/').is_some_and(|(area, _)| AREAS.split(' ').any(|known| known == area))
}

/// Fills a field. A second value means that the text is more than a time.
pub(super) fn set<T>(field: &mut Option<T>, value: T) -> Result<()> {
    match field.replace(value) {
        None => Ok(()),
        Some(_) => Err(Unrecognized),
    }
}
