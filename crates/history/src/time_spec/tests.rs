//! Tables of times that are accepted and rejected.

use super::*;

/// 03:12 on a Sunday, in Central European Time.
const THEN: &str = "2026-12-20T02:12:00Z";

fn zone() -> TimeZone {
    TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
}

/// Parses `text` ten minutes after [`THEN`].
fn read(text: &str) -> Result<When, String> {
    let now = THEN.parse::<Timestamp>().unwrap() + Duration::from_secs(600);
    When::parse(text, &now.to_zoned_datetime(zone()))
}

fn at(time: &str) -> Result<When, String> {
    Ok(When::Time(time.parse::<Timestamp>().unwrap().as_millisecond()))
}

#[test]
fn parse_accepts_typed_and_pasted_times() {
    let texts = "2026-12-20 03:12:00|2026-12-20 3:12|2026-12-20T3:12|3:12|03:12:00|02:12 utc|\
        02:12Z|3:12am|today 03:12|today at 3:12 AM|today 21:12 -05:00|20261220T021200Z|\
        2026-12-20T02:12:00Z|2026-12-20 0312|2026-12-19 21:12:00 -0500|20.12.2026 03:12|\
        Sun Dec 20 02:12:00 UTC 2026|Sun Dec 20 03:12:00 AM CET 2026|Sun Dec 20 05:12:00 +03 2026|\
        Sat 19 Dec 2026 09:12:00 PM -05|Sun, 20 Dec 2026 03:12:00 +0100|\
        2026-12-20T03:12:00,000000000+01:00|2026-12-20 03:12:00+01:00|Dec 20 03:12:00|\
        Dec 20 03:12:00.000123|Sun 2026-12-20 02:12:00 UTC|2026-12-20T03:12:00+0100|\
        1797732720.000123|I1220 03:12:00.000123|2026-12-20 02:12:00 +0000 UTC|\
        2026-12-20 11:12:00.0001 +0900 JST m=+0.25|2026-12-20 06:12:00 +0400 +04|\
        2026/12/20 03:12:00|Sunday, 20-Dec-26 02:12:00 GMT|20 Dec 26 03:12 CET|Sun 03:12|\
        12/20/2026, 3:12:00 AM|Sun Dec 20 2026 03:12:00 GMT+0100|@1797732720|@1797732720000|\
        @1797732720.0|10m ago|10 minutes ago|-10m|now-10m";
    for text in texts.split('|') {
        assert_eq!(read(text), at(THEN), "{text}");
    }
    let view = View { branch: None, zone: zone() };
    assert_eq!(read(&view.time(1_797_732_720_250)), Ok(When::Time(1_797_732_720_250)));
}

#[test]
fn parse_completes_a_time_with_the_latest_past_day() {
    for (text, time) in [
        ("23:54", "2026-12-19T22:54Z"),
        ("03:22:01", "2026-12-19T02:22:01Z"),
        ("03:00 UTC", "2026-12-19T03:00Z"),
        ("12pm", "2026-12-19T11:00Z"),
        ("yesterday 01:00", "2026-12-19T00:00Z"),
        ("yesterday", "2026-12-18T23:00Z"),
        ("Sun 04:00", "2026-12-13T03:00Z"),
        ("Dec 31 23:00", "2025-12-31T22:00Z"),
        ("Feb 29 12:00", "2024-02-29T11:00Z"),
        ("2026-10-25 02:30 CEST", "2026-10-25T00:30Z"),
        ("2026-10-25 02:30 CET", "2026-10-25T01:30Z"),
    ] {
        assert_eq!(read(text), at(time), "{text}");
    }
}

#[test]
fn parse_rejects_what_is_ambiguous_or_impossible() {
    for (text, why) in [
        ("2026-10-25 02:30", "add +02:00 or +01:00"),
        ("2026-03-29 02:30", "does not occur"),
        ("03/04/2026 10:00", "2026-03-04 or 2026-04-03"),
        ("03:12 UTC+9", "write +09:00"),
        ("03:12 +0100 UTC", "UTC is not at +01:00"),
        ("03:12 Europe/Berln", "no zone is called"),
        ("Mon 2026-12-20 03:12", "is a Sunday"),
        ("10m", "'10m ago'"),
        ("now-1M", "ambiguous"),
        ("0312", "with a colon"),
        ("-5", "with a unit"),
        ("13:00 pm", "from 1 to 12"),
        ("3:1", "two digits"),
        ("Feb 30 10:00", "no such day"),
    ] {
        assert!(read(text).is_err_and(|error| error.contains(why)), "{text}: {:?}", read(text));
    }
    let texts = "|soon|25:00|03:12 Nowhere|99999 years ago|Dec 20 13|03:12 04:12|@|@é|+é|1é|\
        3:12 +é|@99999999999999999999|@9223372036854775807|UTC|now-1d/d|2026-13-01|12.5";
    for text in texts.split('|') {
        assert!(read(text).is_err(), "{text}");
    }
}

#[test]
fn parse_leaves_a_number_that_may_be_a_time_undecided() {
    assert_eq!(read("17"), Ok(When::Revision(17)));
    assert_eq!(read("1000000042"), Ok(When::Revision(1_000_000_042)));
    assert_eq!(read("rev:1797732720"), Ok(When::Revision(1_797_732_720)));
    for (revision, time_ms) in [
        (1_797_732_720, 1_797_732_720_000),
        (1_797_732_720_250, 1_797_732_720_250),
        (20_261_220, 1_797_721_200_000),
    ] {
        assert_eq!(read(&revision.to_string()), Ok(When::RevisionOrTime { revision, time_ms }));
    }
}

#[test]
fn parse_rejects_a_local_time_in_an_unknown_zone() {
    let now = THEN.parse::<Timestamp>().unwrap().to_zoned_datetime(TimeZone::unknown());
    assert!(When::parse("02:12", &now).unwrap_err().contains("TZ"));
    assert_eq!(When::parse("02:12 UTC", &now), at(THEN));
}

#[test]
fn parse_looks_abbreviations_up_in_the_zone_database() {
    if TimeZone::get("Asia/Tokyo").is_err() {
        return assert!(read("11:12 JST").is_err());
    }
    for text in ["11:12 JST", "11:12 Asia/Tokyo", "2026-12-20T11:12[Asia/Tokyo]"] {
        assert_eq!(read(text), at(THEN), "{text}");
    }
    let now = THEN.parse::<Timestamp>().unwrap().to_zoned_datetime(zone());
    for (text, rest, continues) in [
        ("03:12", "jst", true),
        ("03:12", "EDT", true),
        ("03:12", "PORT", false),
        (THEN, "HOST", false),
    ] {
        assert_eq!(When::is_continued_by(text, rest, &now), continues, "{text} {rest}");
    }
    assert!(read("10:12 CST").unwrap_err().contains("+08:00"));
}
