//! Dates and times of day in the layouts of `date`, journalctl, kubectl, Go and Grafana.
//!
//! Each word is classified by its shape, so their order hardly matters. Every word must be used:
//! ignoring one could select another time than the one that was meant.

use super::TimeError::{self, Rejected, Unrecognized};
use super::zone::{self, ZoneWords, set};
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::{Timestamp, ZonedDateTime};

const MONTHS: &str = "january february march april may june july august september october \
                      november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
/// Days to search back for a date without a year: two leap days can be eight years apart.
const DAYS_BACK_MAX: usize = 8 * 366;

type Result<T> = std::result::Result<T, TimeError>;

/// The parts of a time that a text has named.
#[derive(Default)]
struct Fields {
    year: Option<i16>,
    has_short_year: bool,
    month: Option<i8>,
    day: Option<i8>,
    /// 0 is Monday.
    weekday: Option<i8>,
    /// 0 for `today`, 1 for `yesterday`.
    days_ago: Option<usize>,
    time: Option<Time>,
    zone: ZoneWords,
}

pub(super) fn parse(text: &str, now: &ZonedDateTime) -> Result<Timestamp> {
    let mut fields = Fields::default();
    let words = text.split_whitespace().map(|word| word.trim_matches([',', '"', '(', ')']));
    let mut words = words.peekable();
    while let Some(word) = words.next() {
        let is_meridiem =
            |next: &&str| ["am", "pm"].iter().any(|half| next.eq_ignore_ascii_case(half));
        match words.next_if(is_meridiem) {
            Some(meridiem) => fields.add(&format!("{word}{meridiem}"))?,
            None => fields.add(word)?,
        }
    }
    fields.resolve(now)
}

fn number<T: std::str::FromStr>(digits: &str) -> Result<T> {
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_plain).ok_or(Unrecognized)
}

/// The index of the name that `word` spells out or abbreviates to three letters or more.
fn index_in(names: &str, word: &str) -> Option<i8> {
    let word = word.to_ascii_lowercase();
    let index = names.split(' ').position(|name| word.len() >= 3 && name.starts_with(&word));
    index.map(|index| index as i8)
}

impl Fields {
    fn add(&mut self, word: &str) -> Result<()> {
        if word.starts_with(|c: char| c.is_ascii_digit()) {
            return self.add_numeric(word);
        }
        if let Some(month) = index_in(MONTHS, word) {
            return set(&mut self.month, month + 1);
        }
        if let Some(weekday) = index_in(WEEKDAYS, word) {
            return set(&mut self.weekday, weekday);
        }
        // The header of Kubernetes' log lines: severity, month and day.
        if let Some(digits) = word.strip_prefix(['I', 'W', 'E', 'F']).filter(|it| it.len() == 4)
            && let Ok(month_and_day) = number::<i16>(digits)
        {
            set(&mut self.month, (month_and_day / 100) as i8)?;
            return set(&mut self.day, (month_and_day % 100) as i8);
        }
        match word.to_ascii_lowercase().as_str() {
            "today" => set(&mut self.days_ago, 0),
            "yesterday" => set(&mut self.days_ago, 1),
            "at" if self.time.is_none() => Ok(()),
            // Go's reading of the monotonic clock.
            lower if lower.starts_with("m=+") || lower.starts_with("m=-") => Ok(()),
            _ => self.zone.add(word),
        }
    }

    fn add_numeric(&mut self, word: &str) -> Result<()> {
        if let Ok(pieces) = Pieces::parse(word) {
            return self.add_iso(&pieces);
        }
        let after_digits = word.trim_start_matches(|c: char| c.is_ascii_digit());
        match after_digits.chars().next() {
            None if self.day.is_none() && word.len() <= 2 => set(&mut self.day, number(word)?),
            None if self.year.is_none() && self.month.is_some() => self.add_year(word),
            // ISO 8601's `03` and `0312` after a date.
            None if self.year.is_some() && self.day.is_some() => {
                set(&mut self.time, format!("T{word}").parse().map_err(|_| Unrecognized)?)
            }
            None => Err(Unrecognized),
            Some('-' | '/' | '.') => match word.split_once(['T', '_']) {
                Some((date, time)) => self.add_date(date).and_then(|()| self.add_clock(time)),
                None => self.add_date(word),
            },
            Some(_) => self.add_clock(word),
        }
    }

    fn add_iso(&mut self, pieces: &Pieces<'_>) -> Result<()> {
        let date = pieces.date();
        set(&mut self.year, date.year())?;
        set(&mut self.month, date.month())?;
        set(&mut self.day, date.day())?;
        if let Some(time) = pieces.time() {
            set(&mut self.time, time)?;
        }
        self.zone.add_iso(pieces)
    }

    fn add_year(&mut self, digits: &str) -> Result<()> {
        match digits.len() {
            4 => set(&mut self.year, number(digits)?),
            // As in RFC 822 and RFC 850. `Dec 26 13` is more likely to end in an hour.
            2 if self.time.is_none() => {
                self.has_short_year = true;
                set(&mut self.year, 2000 + number::<i16>(digits)?)
            }
            _ => Err(Unrecognized),
        }
    }

    /// Adds `2026/12/20`, `20.12.2026`, `20-Dec-26` or `12/20/2026`.
    fn add_date(&mut self, word: &str) -> Result<()> {
        let parts: Vec<&str> = word.split(['-', '/', '.']).collect();
        let [first, second, third] = parts[..] else { return Err(Unrecognized) };
        let (year, month, day) = match index_in(MONTHS, second) {
            Some(month) if first.len() == 4 => (first, month + 1, number(third)?),
            Some(month) => (third, month + 1, number(first)?),
            None if first.len() == 4 => (first, number(second)?, number(third)?),
            None if third.len() != 4 => return Err(Unrecognized),
            None => match (number::<i8>(first)?, number::<i8>(second)?) {
                (day, month) if word.contains('.') || day > 12 || day == month => {
                    (third, month, day)
                }
                (month, day) if day > 12 => (third, month, day),
                (a, b) => {
                    return Err(Rejected(format!(
                        "the order of day and month is ambiguous; write {third}-{a:02}-{b:02} or \
                         {third}-{b:02}-{a:02}"
                    )));
                }
            },
        };
        self.add_year(year)?;
        set(&mut self.month, month)?;
        set(&mut self.day, day)
    }

    /// Adds `3:12`, `03:12:05.250`, `3pm` or `03:12:05+01:00`.
    fn add_clock(&mut self, word: &str) -> Result<()> {
        let end = word.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c));
        let (clock, suffix) = word.split_at(end.unwrap_or(word.len()));
        let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, ""));
        let meridiem = ["am", "pm"].iter().position(|half| suffix.eq_ignore_ascii_case(half));
        let (hour, minute, second) = match clock.split(':').collect::<Vec<_>>()[..] {
            [hour] if meridiem.is_some() && fraction.is_empty() => (hour, "00", "00"),
            [hour, minute] if fraction.is_empty() => (hour, minute, "00"),
            [hour, minute, second] => (hour, minute, second),
            _ => return Err(Unrecognized),
        };
        if self.time.is_some() {
            return Err(Unrecognized);
        }
        let (hour, minutes, seconds) = (number::<i8>(hour)?, number(minute)?, number(second)?);
        if minute.len() != 2 || second.len() != 2 {
            return Err(Rejected("minutes and seconds have two digits".to_owned()));
        }
        let hour = match meridiem {
            Some(half) if (1..=12).contains(&hour) => hour % 12 + 12 * half as i8,
            Some(_) => return Err(Rejected("an hour with AM or PM is from 1 to 12".to_owned())),
            None => hour,
        };
        if meridiem.is_none() && !suffix.is_empty() {
            self.zone.add(suffix)?;
        }
        let nanos = number(&format!("{fraction:0<9.9}"))?;
        set(&mut self.time, Time::new(hour, minutes, seconds, nanos)?)
    }

    fn resolve(&self, now: &ZonedDateTime) -> Result<Timestamp> {
        let has_day = self.day.is_some() || self.days_ago.is_some();
        let is_complete = self.day.is_some() == self.month.is_some()
            && (self.time.is_some() || (has_day && !self.has_short_year))
            && (self.days_ago.is_none() || (self.day.is_none() && self.weekday.is_none()));
        if !is_complete {
            return Err(Unrecognized);
        }
        let time = self.time.unwrap_or(Time::midnight());
        let (date, zone) = match (self.year, self.month, self.day) {
            (Some(year), Some(month), Some(day)) => {
                let date = Date::new(year, month, day)?;
                (date, self.zone.resolve(date.to_datetime(time), now)?)
            }
            _ => {
                // An abbreviation's offset depends on the date, and the date on the offset.
                let date = self.latest_date(time, &now.datetime())?;
                let zone = self.zone.resolve(date.to_datetime(time), now)?;
                (self.latest_date(time, &zone.to_datetime(now.timestamp()))?, zone)
            }
        };
        if self.weekday.is_some_and(|weekday| weekday != date.weekday().to_monday_zero_offset()) {
            return Err(Rejected(format!("{date} is a {:?}", date.weekday())));
        }
        zone::timestamp(date.to_datetime(time), &zone)
    }

    /// The latest date up to `now` that fits a text without a year.
    fn latest_date(&self, time: Time, now: &DateTime) -> Result<Date> {
        let days = std::iter::successors(Some(now.date()), |date| date.yesterday().ok());
        let mut days = days.take(DAYS_BACK_MAX);
        let is_past = |date: &Date| date.to_datetime(time) <= *now;
        let found = match (self.days_ago, self.month.zip(self.day), self.weekday) {
            (Some(days_ago), ..) => days.nth(days_ago),
            // Later today is likelier than a year ago.
            (_, Some(named), _) => days.find(|date| (date.month(), date.day()) == named),
            (.., Some(weekday)) => {
                days.filter(is_past).find(|date| date.weekday().to_monday_zero_offset() == weekday)
            }
            _ => days.find(is_past),
        };
        found.ok_or_else(|| Rejected("there is no such day".to_owned()))
    }
}
