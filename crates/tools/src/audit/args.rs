//! The options of `rusd audit`.

use super::filter::{AuditFilter, KeyInterval};
use super::record::COMPARE_FAILED;
use crate::display::unescape;
use crate::etcdctl_flags::spell_out;
use crate::history::point_flags::PointFlags;
use crate::pflag::{self, Given, Kind, Opt, Stop};
use jiff::{Timestamp, ZonedDateTime};
use rusd_history::time_spec::{View, When};
use std::path::PathBuf;

const USAGE: &str = "Usage: rusd audit [flags] PATH...

Merge the members' audit logs by time, and print the calls that pass all filters.
A PATH is a log, which is read with its rotated files, a directory, or - for standard input.
Files may be compressed with gzip.

Flags:
";

const FLAGS: &[Opt] = &[
    Opt("deletions", Kind::Bool, "false", "only calls that deleted keys, or may have"),
    Opt("key", Kind::Text, "", "only calls on this key, also by a range or a lease; repeatable"),
    Opt("prefix", Kind::Text, "", "the same for all keys with this prefix; repeatable"),
    Opt("result", Kind::Text, "", "only ok, compare-failed, denied, failed or unknown; repeatable"),
    Opt("since", Kind::Text, "", "a time such as 1h, '03:12 UTC' or '2026-12-20 03:12:05'"),
    Opt("until", Kind::Text, "", "a time such as '10m ago'"),
    Opt("user", Kind::Text, "", "only this user or certificate name; repeatable"),
    Opt("write-out", Kind::Text, "simple", "simple, or json for one object per line; -w for short"),
];
const RESULTS: [&str; 5] = ["ok", "denied", "failed", "unknown", COMPARE_FAILED];

/// The files that `rusd audit` reads, and what it prints of them.
#[derive(Debug)]
pub struct AuditOptions {
    pub(super) paths: Vec<PathBuf>,
    pub(super) filter: AuditFilter,
    pub(super) is_json: bool,
    /// Lines that say how `--since` and `--until` were read.
    pub(super) time_notes: Vec<String>,
}

/// Parses the arguments after `audit`.
pub(crate) fn parse(words: &[String], now: &ZonedDateTime) -> Result<AuditOptions, Stop> {
    let reject = |error| Stop::Refused(format!("Error: {error}\n"));
    let words = Vec::from_iter(words.iter().map(|word| spell_out(word)));
    match pflag::read(FLAGS, &words).map_err(reject)? {
        Some(given) => options(&given, now).map_err(reject),
        None => Err(Stop::Help(format!("{USAGE}{}", pflag::flag_rows(FLAGS, "audit")))),
    }
}

fn options(given: &Given, now: &ZonedDateTime) -> Result<AuditOptions, String> {
    let values = |flag| Vec::from_iter(given.each(flag).map(str::to_owned));
    if given.words().is_empty() {
        return Err("name the audit logs, a directory with them, or - for standard input".into());
    }
    if !["simple", "json"].contains(&given.text("write-out")) {
        return Err("--write-out is simple or json".to_owned());
    }
    if given.each("result").any(|result| !RESULTS.contains(&result)) {
        return Err(format!("--result is one of {}", RESULTS.join(", ")));
    }
    if let Some(flag) = ["key", "user"].iter().find(|flag| given.each(flag).any(str::is_empty)) {
        return Err(format!("--{flag} is empty"));
    }
    let mut texts = given.each("key").chain(given.each("prefix"));
    if texts.any(|text| text.contains(char::REPLACEMENT_CHARACTER)) {
        return Err("write the bytes of a key that are not UTF-8 as \\xNN".to_owned());
    }
    let keys = given.each("key").map(|key| KeyInterval::new(&unescape(key), b""));
    let prefixes = given.each("prefix").map(|prefix| KeyInterval::prefix(&unescape(prefix)));

    let (since, until) = PointFlags { given, now }.range()?;
    let mut time_notes = Vec::new();
    let mut time_ms = |flag: &str, when: Option<When>, default: Timestamp| {
        let time_ms = match when {
            None => return Ok(default.as_millisecond()),
            Some(When::Time(time_ms) | When::RevisionOrTime { time_ms, .. }) => time_ms,
            Some(When::Latest) => now.timestamp().as_millisecond(),
            Some(_) => return Err(format!("--{flag} takes a time, not a revision")),
        };
        let view = View { branch: None, zone: now.time_zone().clone() };
        time_notes.push(format!("--{flag} is {}", view.time_with_zone(time_ms)));
        Ok(time_ms)
    };
    let filter = AuditFilter {
        keys: keys.chain(prefixes).collect(),
        users: values("user"),
        results: values("result"),
        only_deletions: given.is_on("deletions"),
        since_ms: time_ms("since", since, Timestamp::MIN)?,
        until_ms: time_ms("until", until, Timestamp::MAX)?,
    };
    let paths = given.words().iter().map(PathBuf::from).collect();
    Ok(AuditOptions { paths, filter, is_json: given.text("write-out") == "json", time_notes })
}
