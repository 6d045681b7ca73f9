//! Finds the restore point that a command asks for.

mod by_time;

use crate::archive::Archive;
use crate::clock_period::ClockPeriod;
use crate::format::{Index, Manifest};
use crate::keys::shown;
use crate::reading::Reading;
use crate::restore_point::RestorePoint;
use crate::run::Run;
use crate::time_spec::{View, When};
use crate::{Error, Result};
use bytes::Bytes;
use std::ops::ControlFlow;

/// The runs of an archive at one time.
pub struct Timeline<'a> {
    pub view: &'a View,
    /// Of all branches, the most recently written last.
    pub all: Vec<Run>,
}

impl<'a> Timeline<'a> {
    /// Surveys the archive, and reports damage that shows at once.
    pub fn read(reading: &mut Reading, view: &'a View) -> Result<Timeline<'a>> {
        let timeline = Timeline { view, all: reading.archive.runs()? };
        let warning = reading.archive.warning();
        for damage in warning.iter().chain(timeline.all.iter().flat_map(|run| &run.damage)) {
            reading.console.note(&format!("warning: {damage}"));
        }
        match view.branch {
            Some(branch) if timeline.runs().next().is_none() => {
                Err(Error::Refused(format!("there is no branch {branch}")))
            }
            _ => Ok(timeline),
        }
    }

    /// Those of the branch that is asked for, or of all; not those of which nothing can be read.
    pub fn runs(&self) -> impl DoubleEndedIterator<Item = &Run> {
        let is_wanted = |branch| branch > 0 && self.view.branch.is_none_or(|only| only == branch);
        self.all.iter().filter(move |run| is_wanted(run.end.branch))
    }

    /// The restore point, or an error that says what there is instead.
    pub fn find(&self, reading: &mut Reading, when: &When) -> Result<RestorePoint<'_>> {
        let mut period = None;
        let (run, revision) = match when {
            When::Time(time_ms) => {
                let (found, revision) = self.at_time(reading, *time_ms)?;
                (period.insert((found, *time_ms)).0.run, revision)
            }
            When::Revision(revision) => (self.with_revision(*revision)?, *revision),
            When::RevisionOrTime { .. } => {
                return self.find(reading, &self.decide(reading.archive, when)?);
            }
            When::BeforeDelete(key) => self.before_delete(reading, key)?,
            When::Latest => self.latest(reading)?,
        };
        // Snapshots of one revision can differ in their users and roles.
        let is_in_time = |snapshot: &&Manifest| {
            period.as_ref().is_none_or(|(ClockPeriod { segments, .. }, time_ms)| {
                let after = snapshot.after.segment;
                after < segments.start || after < segments.end && snapshot.time_ms <= *time_ms
            })
        };
        let mut usable = run.snapshots.iter().filter(|snapshot| snapshot.revision <= revision);
        let snapshot = usable.clone().rfind(is_in_time).or_else(|| usable.next_back());
        let snapshot = snapshot.ok_or_else(|| self.lacks_revision(revision))?;
        RestorePoint::new(reading.archive, run, snapshot, revision)
    }

    /// Resolves [`When::RevisionOrTime`]. It is a revision only if the history has that revision
    /// and does not have that time. Otherwise the error says how to name either.
    pub fn decide(&self, archive: &Archive, when: &When) -> Result<When> {
        let When::RevisionOrTime { revision, time_ms } = *when else { return Ok(when.clone()) };
        // One past the newest is where a script that follows the changes continues.
        let has = |run: &Run| (run.snapshots[0].revision..=run.newest() + 1).contains(&revision);
        if self.restorable().any(has) && !self.periods(archive)?.iter().any(|it| it.has(time_ms)) {
            return Ok(When::Revision(revision));
        }
        let (time, seconds) = (self.view.time(time_ms), time_ms / 1000);
        let fraction = match time_ms % 1000 {
            0 => String::new(),
            millis => format!(".{millis:03}"),
        };
        Err(Error::Refused(format!(
            "{revision} is ambiguous: write @{seconds}{fraction} for the time {time}, or \
             rev:{revision} for the revision"
        )))
    }

    pub fn describe(&self, point: &RestorePoint) -> String {
        let (branch, time) = (point.run.end.branch, self.view.time(point.time_ms));
        format!("revision {} of branch {branch}, {time}", point.revision)
    }

    fn latest(&self, reading: &mut Reading) -> Result<(&Run, i64)> {
        let run = self.restorable().next_back().ok_or_else(nothing_yet)?;
        let snapshot = run.snapshots.last().ok_or_else(nothing_yet)?;
        if !self.is_newest(run) {
            reading.console.note("newer changes are recorded, but have no snapshot yet");
        }
        if run.unfinished.last().is_some_and(|id| *id > snapshot.id) {
            reading.console.note(&format!(
                "a newer snapshot is still being written, or has lost its manifest; using the \
                 older snapshot of revision {}",
                snapshot.revision
            ));
        }
        let first = self.runs().min_by_key(|it| it.id).unwrap_or(run).end.cluster_id;
        if first != run.end.cluster_id {
            let branch =
                self.runs().rfind(|it| it.end.cluster_id == first).unwrap_or(run).end.branch;
            reading.console.note(&format!(
                "the latest state is of cluster {:x}; for cluster {first:x}, which was recorded \
                 before it, add --branch {branch}",
                run.end.cluster_id
            ));
        }
        Ok((run, run.newest()))
    }

    fn is_newest(&self, run: &Run) -> bool {
        self.runs().next_back().is_some_and(|newest| newest.id == run.id)
    }

    /// The runs that have a snapshot.
    fn restorable(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.runs().filter(|run| !run.snapshots.is_empty())
    }

    fn periods(&self, archive: &Archive) -> Result<Vec<ClockPeriod<'_>>> {
        let mut periods = Vec::new();
        for run in self.restorable() {
            periods.extend(ClockPeriod::all_of(archive, run)?);
        }
        Ok(periods)
    }

    /// The newest run with a revision, unless branches differ in what that is.
    fn with_revision(&self, revision: i64) -> Result<&Run> {
        let has = |run: &&Run| (run.snapshots[0].revision..=run.newest()).contains(&revision);
        let mut having = self.restorable().filter(has);
        let newest = having.next_back().ok_or_else(|| self.lacks_revision(revision))?;
        match having.rfind(|other| other.end.branch != newest.end.branch) {
            None => Ok(newest),
            Some(other) => Err(Error::Refused(format!(
                "revision {revision} is in the branches {} and {}: name one with --branch",
                other.end.branch, newest.end.branch
            ))),
        }
    }

    fn before_delete(&self, reading: &mut Reading, key: &Bytes) -> Result<(&Run, i64)> {
        for (newer, run) in self.runs().rev().enumerate() {
            let names: Vec<String> = run.segments().rev().map(|it| run.id.segment(it)).collect();
            let mut found = None;
            let deletion = |_: &str, index: Index, _| {
                Ok(index
                    .changes
                    .iter()
                    .rfind(|it| it.is_deletion && it.key == key)
                    .map(|it| it.revision))
            };
            reading.each_index(
                "looking for the deletion",
                &names,
                false,
                deletion,
                |_, _, read| {
                    found = read?;
                    Ok(if found.is_some() {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    })
                },
            )?;
            if let Some(revision) = found {
                if newer > 0 {
                    reading.console.note("a gap in the history may hide a later deletion");
                }
                return Ok((run, revision - 1));
            }
        }
        Err(Error::Refused(format!("no deletion of {} is recorded", shown(key))))
    }

    fn lacks_revision(&self, revision: i64) -> Error {
        self.lacks(&format!("revision {revision}"), |run| run.snapshots[0].revision <= revision)
    }

    /// Names the nearest restore points on both sides of one that is not there.
    fn lacks(&self, what: &str, is_before: impl Fn(&Run) -> bool) -> Error {
        let near = |side: &str, revision: i64, time_ms: i64| {
            format!("; the nearest {side} it is revision {revision}, {}", self.view.time(time_ms))
        };
        let before = self.restorable().rfind(|run| is_before(run));
        let before = before.map(|run| near("before", run.newest(), run.end_time_ms()));
        let after = self.restorable().find(|run| !is_before(run)).map(|run| &run.snapshots[0]);
        let after = after.map(|snapshot| near("after", snapshot.revision, snapshot.time_ms));
        match before.into_iter().chain(after).collect::<String>() {
            nearest if nearest.is_empty() => nothing_yet(),
            nearest => Error::Refused(format!("{what} is not in the history{nearest}")),
        }
    }
}

fn nothing_yet() -> Error {
    Error::Refused("the history has no whole snapshot yet".to_owned())
}
