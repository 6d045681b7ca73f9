//! `--at`, `--since` and `--until`. A misread time restores the wrong data, so these flags reject
//! what is ambiguous, and each command reports how it has read them.

use crate::pflag::Given;
use jiff::ZonedDateTime;
use rusd_base::units;
use rusd_history::time_spec::When;

/// The most words that continue a time: `date` prints up to seven in all.
const CONTINUATION_WORDS_MAX: usize = 7;

/// Reads points in time from a command line.
pub struct PointFlags<'a> {
    pub given: &'a Given,
    pub now: &'a ZonedDateTime,
}

impl PointFlags<'_> {
    /// The point that a flag names, if it is given.
    pub fn get(&self, flag: &str) -> Result<Option<When>, String> {
        let Some(text) = self.given.each(flag).last() else { return Ok(None) };
        if self.given.each(flag).any(|other| other != text) {
            return Err(format!("--{flag} is given more than once"));
        }
        if let Some(whole) = self.unquoted(flag, text) {
            return Err(format!(
                "--{flag}: '{whole}' needs quotes; if a key is meant, put it last, after --"
            ));
        }
        // As in `kubectl logs --since 1h`.
        let is_age = flag == "since" && !text.contains(':') && units::duration(text).is_ok();
        let text = if is_age { &format!("{text} ago") } else { text };
        When::parse(text, self.now).map(Some).map_err(|why| format!("--{flag}: {why}"))
    }

    /// `--since` and `--until`, which must be in order.
    pub fn range(&self) -> Result<(Option<When>, Option<When>), String> {
        let (since, until) = (self.get("since")?, self.get("until")?);
        let is_reversed = |until: &Option<When>| match (&since, until) {
            (Some(When::Time(first)), Some(When::Time(last)))
            | (Some(When::Revision(first)), Some(When::Revision(last))) => first > last,
            _ => false,
        };
        if !is_reversed(&until) {
            return Ok((since, until));
        }
        // At 10:30, `--since 10:00 --until 11:00` ends today and not yesterday.
        let today = When::parse(&format!("today {}", self.given.text("until")), self.now).ok();
        if today.is_none() || is_reversed(&today) {
            return Err("--since is after --until".to_owned());
        }
        Ok((since, today))
    }

    /// The whole time, if the shell has split it and its other words would be taken for keys.
    fn unquoted(&self, flag: &str, text: &str) -> Option<String> {
        let (adjacent, later) = self.given.words_after(flag);
        let lengths = (1..=adjacent.len().min(CONTINUATION_WORDS_MAX)).rev();
        let runs = lengths.map(|length| adjacent[..length].join(" "));
        // Further away, only a word in the shape of a zone or a time of day is suspect.
        let is_suspect = |word: &&String| {
            word.starts_with(|c: char| c.is_uppercase() || c == '+') || word.contains(':')
        };
        let strays = adjacent.iter().skip(1).chain(later).filter(is_suspect).cloned();
        let rest = runs.chain(strays).find(|rest| When::is_continued_by(text, rest, self.now));
        // `1658 UTC` is no time, but neither is it a revision and a key.
        let zone = || adjacent.first().filter(|word| *word == "UTC" && text != "latest").cloned();
        rest.or_else(zone).map(|rest| format!("{text} {rest}"))
    }
}
