//! Times and moments as people write and read them. A time is milliseconds since the Unix epoch.

use bytes::Bytes;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, ZonedDateTime, civil};
use std::time::Duration;

/// A moment that is asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum When {
    Time(i64),
    Revision(i64),
    /// The revision before the one that last deleted this key.
    BeforeDelete(Bytes),
    /// The newest that is recorded.
    Latest,
}

/// How moments are looked for and told.
#[derive(Clone, Debug)]
pub struct View {
    /// Only this branch, if one is named.
    pub branch: Option<u64>,
    pub zone: TimeZone,
}

impl When {
    /// Reads `latest`, a revision, or a time; one without a zone or day has that of `now`.
    pub fn parse(text: &str, now: &ZonedDateTime) -> Result<When, String> {
        let text = text.trim();
        if matches!(text, "latest" | "now") {
            return Ok(When::Latest);
        }
        if let Ok(revision) = text.parse() {
            return Ok(When::Revision(revision));
        }
        time(text, now).map(|time| When::Time(time.as_millisecond())).map_err(|why| {
            format!(
                "{text:?} is no time like '2026-12-20 03:12:05', '03:12 UTC' or '10m ago': {why}"
            )
        })
    }
}

impl View {
    /// A time in a form that [`When::parse`] takes, whatever the zone is then.
    pub fn time(&self, time_ms: i64) -> String {
        let time = Timestamp::from_millisecond(time_ms).unwrap_or(Timestamp::MAX);
        time.to_zoned_datetime(self.zone.clone()).strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string()
    }
}

/// Reads a length of time above zero, such as `7d`, `1h30m` or `2 weeks`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let span = text.parse::<Span>();
    let length = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    match length {
        Ok(length) if length.is_positive() => Ok(length.unsigned_abs()),
        _ => Err(format!("{text:?} is no length of time like 7d, 12h or 90s")),
    }
}

/// A length of time in the unit of times.
pub(super) fn millis(length: Duration) -> i64 {
    length.as_millis().try_into().unwrap_or(i64::MAX)
}

fn time(text: &str, now: &ZonedDateTime) -> Result<Timestamp, jiff::Error> {
    if text.ends_with(" ago") {
        return Ok(now.checked_add(text.parse::<Span>()?)?.timestamp());
    }
    let (text, zone) = match text.rsplit_once(' ') {
        Some((time, offset)) if offset.starts_with(['+', '-']) => {
            (format!("{time}{offset}"), now.time_zone().clone())
        }
        Some((time, zone)) if zone.starts_with(char::is_alphabetic) => {
            (time.to_owned(), TimeZone::get(zone)?)
        }
        _ => (text.to_owned(), now.time_zone().clone()),
    };
    let has_day = text.as_bytes().get(2) != Some(&b':');
    let today = now.with_time_zone(zone.clone()).date();
    let text = if has_day { text } else { format!("{today} {text}") };
    let pieces = Pieces::parse(&text)?;
    if pieces.offset().is_some() {
        return text.parse();
    }
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(civil::Time::midnight()));
    // When clocks are put back an hour comes twice, and a guess would restore the wrong one.
    pieces.to_time_zone()?.unwrap_or(zone).to_ambiguous_timestamp(local).unambiguous()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_as_people_write_them() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let then: Timestamp = "2026-12-20T02:12:05Z".parse().unwrap();
        let now = (then + Duration::from_secs(600)).to_zoned_datetime(zone.clone());
        for text in [
            "2026-12-20 03:12:05",
            "2026-12-20T02:12:05Z",
            "2026-12-19 21:12:05 -0500",
            "2026-12-20 02:12:05 UTC",
            "03:12:05",
            "10m ago",
            &View { branch: None, zone }.time(then.as_millisecond()),
        ] {
            assert_eq!(When::parse(text, &now), Ok(When::Time(then.as_millisecond())), "{text}");
        }
        assert_eq!(When::parse("17", &now), Ok(When::Revision(17)));
        for text in ["", "soon", "25:00", "03:12 Nowhere", "2026-10-25 02:30", "99999 years ago"] {
            assert!(When::parse(text, &now).is_err(), "{text}");
        }
    }

    #[test]
    fn lengths_have_days_and_are_above_zero() {
        assert_eq!(duration("7d"), Ok(Duration::from_secs(7 * 86_400)));
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5400)));
        for text in ["7", "0s", "-1h", "1 month"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
