//! Finds the revision of a time. The recorder's clock may have shown that time twice, or never.

use super::{Timeline, nothing_yet};
use crate::clock_period::{ClockPeriod, TimeMatch};
use crate::format::CLOCK_STEP_MS_MIN;
use crate::reading::Reading;
use crate::{Error, Result};
use std::collections::BTreeSet;

/// A time so shortly after the newest segment is taken for that: while nobody writes, segments are
/// rare.
const BEYOND_END_MS_MAX: i64 = 60_000;
/// Revisions that an error offers to choose from.
const CHOICES_MAX: usize = 8;

type Candidate<'p, 'a> = (&'p ClockPeriod<'a>, TimeMatch);

impl Timeline<'_> {
    /// The period and the revision of a time, or an error that names the alternatives.
    pub(super) fn at_time(
        &self,
        reading: &mut Reading,
        time_ms: i64,
    ) -> Result<(ClockPeriod<'_>, i64)> {
        let (archive, time) = (reading.archive, self.view.time(time_ms));
        let mut periods = self.periods(archive)?;
        let mut candidates: Vec<Candidate> = Vec::new();
        for period in periods.iter().filter(|period| period.has(time_ms)) {
            candidates.push((period, period.find(archive, time_ms)?));
        }
        let is_beyond = |last: &&ClockPeriod| {
            self.is_newest(last.run) && (1..=BEYOND_END_MS_MAX).contains(&(time_ms - last.end.1))
        };
        if let Some(last) = periods.last().filter(is_beyond) {
            let revision = last.end.0;
            candidates.push((last, TimeMatch { revision, is_next_late: false, unobserved: None }));
        }
        let (period, found) = self.choose(&periods, &candidates, time_ms)?;
        let revision = found.revision;
        let mut warn = |text: String| reading.console.note(&text);
        if time_ms > period.end.1 {
            let end = self.view.time(period.end.1);
            warn(format!("the history ends at {end}, which is taken for {time}"));
        }
        if found.is_next_late {
            warn(format!(
                "the recorder was away or behind at {time}: revision {} and later ones, which are \
                 left out, may be older than that",
                revision + 1
            ));
        } else if found.unobserved.as_ref().is_some_and(|it| it.end - it.start > BEYOND_END_MS_MAX)
        {
            warn(format!(
                "no recorder was running at {time}; nothing changed then, unless its clock was set \
                 meanwhile"
            ));
        }
        if let Some((_, other)) = candidates.iter().rfind(|(_, it)| it.revision != revision) {
            warn(format!(
                "warning: the recorder's clock had passed {time} before, after revision {}",
                other.revision
            ));
        }
        // The clock that was set may be the one that is right.
        let corrected_ms = time_ms - period.later_steps_ms;
        if period.later_steps_ms.abs() >= CLOCK_STEP_MS_MIN && period.has(corrected_ms) {
            let other = period.find(archive, corrected_ms).map_or(revision, |it| it.revision);
            if other != revision {
                warn(format!(
                    "warning: the recorder's clock was later set by {:+} s; if it was wrong until \
                     then, {time} is revision {other}",
                    period.later_steps_ms / 1000
                ));
            }
        }
        let at = periods.iter().position(|other| std::ptr::eq(other, *period));
        Ok((periods.swap_remove(at.expect("a candidate is of one of the periods")), revision))
    }

    fn choose<'c, 'p, 'a>(
        &self,
        periods: &[ClockPeriod],
        candidates: &'c [Candidate<'p, 'a>],
        time_ms: i64,
    ) -> Result<&'c Candidate<'p, 'a>> {
        let time = self.view.time(time_ms);
        let branch = |(period, _): &Candidate| period.run.end.branch;
        let Some(last) = candidates.last() else {
            return Err(self.lacks_time(periods, time_ms, None));
        };
        if let Some(other) = candidates.iter().rfind(|it| branch(it) != branch(last)) {
            return Err(Error::Refused(format!(
                "{time} is in the branches {} and {}, as the revisions {} and {}: name one with \
                 --branch",
                branch(other),
                branch(last),
                other.1.revision,
                last.1.revision
            )));
        }
        // The more time a recorder has passed over, the likelier it came back with a wrong clock.
        let passed_ms = |(_, it): &Candidate| it.unobserved.as_ref().map(|it| it.end - it.start);
        let least_ms = candidates.iter().map(passed_ms).min();
        let best = candidates.iter().filter(|it| Some(passed_ms(it)) == least_ms);
        let revisions: BTreeSet<i64> = best.clone().map(|(_, it)| it.revision).collect();
        if revisions.len() > 1 {
            let choices = revisions.iter().take(CHOICES_MAX).map(|it| format!("--revision {it}"));
            return Err(Error::Refused(format!(
                "{time} is ambiguous, because the recorder's clock showed it more than once: \
                 choose {}",
                choices.collect::<Vec<_>>().join(" or ")
            )));
        }
        // Runs overlap where a second recorder began one, which at first has no snapshot.
        let is_restorable = |(period, it): &&Candidate| {
            period.run.snapshots.first().is_some_and(|first| first.revision <= it.revision)
        };
        let Some(chosen @ (period, found)) = best.clone().rfind(is_restorable) else {
            return Err(self.lacks(&time, |run| run.snapshots[0].revision <= last.1.revision));
        };
        let mut others = periods.iter().filter(|other| !std::ptr::eq(*other, *period));
        // Then some clock was wrong, and the time may belong to changes with other dates.
        match &found.unobserved {
            Some(times) if others.any(|other| other.begins_or_ends_in(times)) => {
                Err(self.lacks_time(periods, time_ms, Some((found.revision, times.start))))
            }
            _ => Ok(chosen),
        }
    }

    /// Names the nearest revisions on both sides of a time that was not recorded. `last_seen`
    /// is a revision with its time from which on no recorder ran.
    fn lacks_time(
        &self,
        periods: &[ClockPeriod],
        time_ms: i64,
        last_seen: Option<(i64, i64)>,
    ) -> Error {
        let near = |side: &str, (revision, time_ms): (i64, i64)| {
            format!("; the nearest {side} it is revision {revision}, {}", self.view.time(time_ms))
        };
        let restorable = |period: &ClockPeriod| {
            let first = &period.run.snapshots[0];
            if first.revision > period.start.0 {
                (first.revision, first.time_ms)
            } else {
                period.start
            }
        };
        let before = periods.iter().map(|it| it.end).filter(|end| end.1 < time_ms).chain(last_seen);
        let after = periods.iter().filter(|it| it.start.1 > time_ms).map(restorable);
        let before = before.max_by_key(|end| end.1).map(|end| near("before", end));
        let after = after.min_by_key(|start| start.1).map(|start| near("after", start));
        let is_stepped = periods.windows(2).any(|pair| pair[0].run.id == pair[1].run.id);
        let hint = match is_stepped {
            true => ". The recorder's clock has jumped: `show` lists where; choose a --revision",
            false => "",
        };
        if periods.is_empty() {
            return nothing_yet();
        }
        let (time, nearest) =
            (self.view.time(time_ms), String::from_iter(before.into_iter().chain(after)));
        Error::Refused(format!("{time} is not in the history{nearest}{hint}"))
    }
}
