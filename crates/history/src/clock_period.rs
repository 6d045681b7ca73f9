//! Divides a run at the steps of its recorder's clock, and finds a time within one such period.

use crate::archive::Archive;
use crate::format::{CLOCK_STEP_MS_MIN, CLOCK_STEPS_MAX, ClockStep};
use crate::restore_point::changes_lost;
use crate::run::Run;
use crate::{Result, if_intact};
use std::ops::Range;

/// Consecutive segments whose times never go back.
pub struct ClockPeriod<'a> {
    pub run: &'a Run,
    pub segments: Range<u64>,
    /// The revisions at its start and its end, each with its time.
    pub start: (i64, i64),
    pub end: (i64, i64),
    /// The sum of the run's later steps.
    pub later_steps_ms: i64,
}

/// What a period has for one time.
pub struct TimeMatch {
    pub revision: i64,
    /// The next revision was recorded late, so it may be older than that time.
    pub is_next_late: bool,
    /// The time lies in this range, which no recorder has seen pass: there was none, or the next
    /// one's clock was ahead.
    pub unobserved: Option<Range<i64>>,
}

impl<'a> ClockPeriod<'a> {
    /// The periods of a run, oldest first. There is at least one.
    pub fn all_of(archive: &Archive, run: &'a Run) -> Result<Vec<ClockPeriod<'a>>> {
        let first_segment = run.segments().start;
        let mut steps = run.end.clock_steps.clone();
        let (mut periods, mut has_earlier) = (Vec::new(), steps.len() >= CLOCK_STEPS_MAX);
        let (mut segments_end, mut end) = (run.segments().end, (run.newest(), run.end_time_ms()));
        let mut later_steps_ms = 0;
        while let Some(step) = steps.pop().filter(|step| step.segment > first_segment) {
            let ClockStep { segment, revision, from_ms, to_ms } = step;
            let (segments, start) = (segment..segments_end, (revision, to_ms));
            periods.push(ClockPeriod { run, segments, start, end, later_steps_ms });
            (segments_end, end) = (segment, (revision, from_ms));
            later_steps_ms += to_ms - from_ms;
            if steps.is_empty() && has_earlier {
                // Without that segment, no earlier time can be trusted.
                let Some(before) = if_intact(archive.position(run.id, segment - 1))? else {
                    periods.reverse();
                    return Ok(periods);
                };
                has_earlier = before.clock_steps.len() >= CLOCK_STEPS_MAX;
                steps = before.clock_steps;
                steps.retain(|earlier| earlier.segment < segment);
            }
        }
        let first = run.snapshots.first().map(|it| (it.after.revision, it.after.time_ms));
        let (segments, start) = (first_segment..segments_end, first.unwrap_or(end));
        periods.push(ClockPeriod { run, segments, start, end, later_steps_ms });
        periods.reverse();
        Ok(periods)
    }

    pub fn has(&self, time_ms: i64) -> bool {
        (self.start.1..=self.end.1).contains(&time_ms)
    }

    pub fn begins_or_ends_in(&self, times: &Range<i64>) -> bool {
        [self.start.1, self.end.1].into_iter().any(|ms| times.start < ms && ms < times.end)
    }

    /// The revision that was current at a time which the period has.
    pub fn find(&self, archive: &Archive, time_ms: i64) -> Result<TimeMatch> {
        let (run, own) = (self.run, &self.segments);
        // With the neighbours, which tell what came before and after.
        let all = run.segments();
        let around = own.start.saturating_sub(1).max(all.start)..(own.end + 1).min(all.end);
        let mut found = archive.search(run.id, around, |at| {
            at.segment >= own.end || at.segment >= own.start && at.time_ms > time_ms
        })?;
        // The first snapshot has a copy of the first position.
        let first = run.snapshots.first().filter(|_| own.start == all.start);
        found.before = found.before.or_else(|| Some(first?.after.clone()));
        let mut matched = TimeMatch { revision: self.end.0, is_next_late: false, unobserved: None };
        let before_revision = found.before.as_ref().map_or(self.start.0, |it| it.revision);
        let lost =
            || changes_lost(run, "a file with changes of that time is lost", before_revision);
        let Some(after) = found.after else {
            let is_last = found.before.is_some_and(|it| it.segment + 1 == own.end);
            return if is_last || before_revision == self.end.0 {
                Ok(matched)
            } else {
                Err(lost())
            };
        };
        let is_own = after.segment < own.end;
        let changes = archive.index(&run.id.segment(after.segment))?.changes;
        let earlier = changes.partition_point(|change| is_own && change.time_ms <= time_ms);
        let next = changes.get(earlier);
        matched.revision = next.map_or(after.revision, |next| next.revision - 1);
        matched.is_next_late = next.is_some_and(|next| next.is_late);
        if earlier == 0 && matched.revision != before_revision {
            return Err(lost());
        }
        if let Some(before) = found.before.filter(|it| earlier == 0 && own.contains(&it.segment))
            && is_own
            && before.time_ms < time_ms
            && (before.recorder_id != after.recorder_id || after.recorder_id == 0)
        {
            let times = before.time_ms..next.map_or(after.time_ms, |it| it.time_ms);
            // Two recorders that take turns account for the time between their segments.
            let unexplained_ms = times.end - times.start - (after.elapsed_ms - before.elapsed_ms);
            matched.unobserved = (unexplained_ms >= CLOCK_STEP_MS_MIN).then_some(times);
        }
        Ok(matched)
    }
}
