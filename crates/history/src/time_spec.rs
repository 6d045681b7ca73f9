//! Points in a history as people name and read them. A time is milliseconds since the Unix epoch.

mod calendar;
#[cfg(test)]
mod tests;
mod zone;

pub use rusd_base::units::duration;

use bytes::Bytes;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime, civil};
use rusd_base::units;
use std::ops::Range;
use std::time::Duration;

/// The Unix times, in seconds, that a pasted number may stand for: the years 2015 to 2099.
const PLAUSIBLE_SECONDS: Range<i64> = 1_420_070_400..4_102_444_800;
/// Decimal places of Unix times in seconds, milliseconds, microseconds and nanoseconds.
const UNIX_PLACES: [u32; 4] = [0, 3, 6, 9];

/// A requested point in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum When {
    Time(i64),
    Revision(i64),
    /// A bare number that is also a Unix time or a date. Only the history can tell which it is:
    /// a restore raises revisions by a billion.
    RevisionOrTime {
        revision: i64,
        time_ms: i64,
    },
    /// The revision before the one that last deleted this key.
    BeforeDelete(Bytes),
    /// The newest recorded revision.
    Latest,
}

/// The branch to search, and the zone in which times are printed.
#[derive(Clone, Debug)]
pub struct View {
    /// Only this branch, if one is named.
    pub branch: Option<u64>,
    pub zone: TimeZone,
}

/// The reason why a text names no time.
#[derive(Debug)]
enum TimeError {
    /// It is something else, such as a key.
    Unrecognized,
    /// It is meant as a time, but is ambiguous or impossible.
    Rejected(String),
}

impl From<jiff::Error> for TimeError {
    fn from(error: jiff::Error) -> TimeError {
        TimeError::Rejected(error.to_string())
    }
}

impl When {
    /// Parses `latest`, a revision, or a time. A time without a zone is in the zone of `now`, and
    /// one without a day or a year is its latest occurrence up to `now`.
    pub fn parse(text: &str, now: &ZonedDateTime) -> Result<When, String> {
        parse(text.trim(), now).map_err(|error| match error {
            TimeError::Unrecognized => format!(
                "{text:?} is not a time like '2026-12-20 03:12:05', '03:12 UTC', \
                 'yesterday 23:54', '10m ago' or @SECONDS"
            ),
            TimeError::Rejected(why) => format!("{text:?}: {why}"),
        })
    }

    /// Whether `rest` continues `text` as a time, even as an ambiguous or impossible one.
    pub fn is_continued_by(text: &str, rest: &str, now: &ZonedDateTime) -> bool {
        match (parse(text.trim(), now), parse(&format!("{} {rest}", text.trim()), now)) {
            (_, Err(TimeError::Unrecognized)) => false,
            (Err(TimeError::Rejected(alone)), Err(TimeError::Rejected(joined))) => alone != joined,
            _ => true,
        }
    }
}

impl View {
    /// Formats a time so that [`When::parse`] reads it back in any zone.
    pub fn time(&self, time_ms: i64) -> String {
        let time = Timestamp::from_millisecond(time_ms).unwrap_or(Timestamp::MAX);
        time.to_zoned_datetime(self.zone.clone()).strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string()
    }

    /// [`View::time`] with the name of the zone, and with the time in UTC if that differs.
    pub fn time_with_zone(&self, time_ms: i64) -> String {
        let time = Timestamp::from_millisecond(time_ms).unwrap_or(Timestamp::MAX);
        let (local, info) = (self.time(time_ms), self.zone.to_offset_info(time));
        if info.offset().seconds() == 0 {
            return format!("{local} (UTC)");
        }
        let name = self.zone.iana_name().unwrap_or("local time");
        format!("{local} ({name}; {} UTC)", time.strftime("%Y-%m-%d %H:%M:%S"))
    }
}

/// A duration in the unit of times.
pub(super) fn millis(length: Duration) -> i64 {
    length.as_millis().try_into().unwrap_or(i64::MAX)
}

fn parse(text: &str, now: &ZonedDateTime) -> Result<When, TimeError> {
    let lower = text.to_ascii_lowercase();
    if matches!(lower.as_str(), "latest" | "now") {
        return Ok(When::Latest);
    }
    if let Some(digits) = lower.strip_prefix("rev:") {
        return digits.parse().map(When::Revision).map_err(|_| TimeError::Unrecognized);
    }
    if let Ok(number) = text.parse() {
        return bare_number(text, number, now);
    }
    let time = match text.strip_prefix('@') {
        Some(number) => unix_time(number).ok_or(TimeError::Unrecognized)?,
        // As `journalctl -o short-unix` and Prometheus print it.
        None => {
            match unix_time(text).filter(|time| PLAUSIBLE_SECONDS.contains(&time.as_second())) {
                Some(time) => time,
                None => relative(text, now).unwrap_or_else(|| calendar::parse(text, now))?,
            }
        }
    };
    Ok(When::Time(time.as_millisecond()))
}

fn bare_number(text: &str, number: i64, now: &ZonedDateTime) -> Result<When, TimeError> {
    if number < 0 || (text.len() > 1 && text.starts_with('0')) {
        let why = "write a time of day with a colon, as in 03:12, a time ago with a unit, as in \
                   '5m ago', and a revision as plain digits";
        return Err(TimeError::Rejected(why.to_owned()));
    }
    let midnight = || {
        let date: civil::Date = text.parse().ok().filter(|_| text.len() == "YYYYMMDD".len())?;
        now.time_zone().to_timestamp(date.to_datetime(civil::Time::midnight())).ok()
    };
    let mut times = unix_time(text).into_iter().chain(midnight());
    Ok(match times.find(|time| PLAUSIBLE_SECONDS.contains(&time.as_second())) {
        Some(time) => When::RevisionOrTime { revision: number, time_ms: time.as_millisecond() },
        None => When::Revision(number),
    })
}

/// Parses seconds since 1970 with an optional fraction. An integer that is only plausible in a
/// smaller unit, such as Grafana's milliseconds, is read in that unit.
fn unix_time(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let whole: i64 = whole.parse().ok()?;
    let is_plausible = |places: &u32| PLAUSIBLE_SECONDS.contains(&(whole / 10_i64.pow(*places)));
    let places = UNIX_PLACES.into_iter().find(is_plausible).filter(|_| fraction.is_empty());
    let unit = 10_i64.pow(places.unwrap_or(0));
    let fraction_nanos: i64 = format!("{fraction:0<9.9}").parse().ok()?;
    let nanos = whole % unit * (1_000_000_000 / unit) + fraction_nanos;
    Timestamp::new(whole / unit, nanos.try_into().ok()?).ok()
}

/// Parses `10m ago`, journalctl's `-10m` and Grafana's `now-10m`. `None` for other forms.
fn relative(text: &str, now: &ZonedDateTime) -> Option<Result<Timestamp, TimeError>> {
    let after_now = text.strip_prefix("now").map_or(text, str::trim_start);
    let length = text.strip_suffix(" ago").or_else(|| after_now.strip_prefix('-'));
    let Some(length) = length.map(str::trim) else {
        let is_duration = !text.contains(':') && units::span(text).is_ok();
        let why = format!("a duration is not a time; did you mean '{text} ago'?");
        return is_duration.then_some(Err(TimeError::Rejected(why)));
    };
    let span = units::span(length).map_err(|why| match text.contains(' ') {
        // As in `now-5m KEY`.
        true if !text.ends_with(" ago") => TimeError::Unrecognized,
        _ => TimeError::Rejected(why),
    });
    Some(span.and_then(|span| Ok(now.checked_sub(span.abs())?.timestamp())))
}
