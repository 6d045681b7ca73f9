//! From a moment that is asked for to its revision, and to the files that it is made of.

use super::archive::{Archive, Stretch};
use super::format::{Base, Index, Position};
use super::keys::shown;
use super::read_ahead::Reading;
use super::time_spec::{View, When};
use super::{Error, Result};
use bytes::Bytes;
use std::ops::{ControlFlow, Range};

/// A time so shortly behind the newest piece is taken for that: while nobody writes, pieces are
/// rare.
const BEYOND_END_MS_MAX: i64 = 60_000;

/// The stretches of an archive at one time.
pub struct Timeline<'a> {
    pub view: &'a View,
    /// Of all branches, the most recently written last.
    pub all: Vec<Stretch>,
}

/// A revision that can be had back.
pub struct Moment<'a> {
    pub stretch: &'a Stretch,
    /// The newest at or before it.
    pub base: &'a Base,
    pub revision: i64,
    /// A time at which the store was so.
    pub time_ms: i64,
    /// The pieces that lead from the base to it.
    pub pieces: Range<u64>,
}

impl<'a> Timeline<'a> {
    /// Looks at the archive, and tells of damage that shows at once.
    pub fn read(reading: &mut Reading, view: &'a View) -> Result<Timeline<'a>> {
        let timeline = Timeline { view, all: reading.archive.stretches()? };
        for damage in timeline.all.iter().flat_map(|stretch| &stretch.damage) {
            reading.console.note(damage);
        }
        match view.branch {
            Some(branch) if timeline.stretches().next().is_none() => {
                Err(Error::Refused(format!("there is no branch {branch}")))
            }
            _ => Ok(timeline),
        }
    }

    /// Those of the branch that is asked for, or of all; not those of which nothing can be read.
    pub fn stretches(&self) -> impl DoubleEndedIterator<Item = &Stretch> {
        let is_wanted = |branch| branch > 0 && self.view.branch.is_none_or(|only| only == branch);
        self.all.iter().filter(move |stretch| is_wanted(stretch.end.branch))
    }

    /// The moment, or an error that says what there is instead.
    pub fn find(&self, reading: &mut Reading, when: &When) -> Result<Moment<'_>> {
        let (stretch, revision) = match when {
            When::Time(time_ms) => self.at_time(reading, *time_ms)?,
            When::Revision(revision) => (self.with_revision(*revision)?, *revision),
            When::RevisionOrTime { .. } => return self.find(reading, &self.decide(when)?),
            When::BeforeDelete(key) => self.before_delete(reading, key)?,
            When::Latest => {
                let (stretch, _) = self.based().next_back().ok_or_else(nothing_yet)?;
                if !self.is_newest(stretch) {
                    reading.console.note("newer changes are recorded, but have no snapshot yet");
                }
                let first = self.stretches().min_by_key(|it| it.id).unwrap_or(stretch);
                if first.end.cluster_id != stretch.end.cluster_id {
                    reading.console.note(&format!(
                        "the latest state is of cluster {:x}; for cluster {:x}, which was recorded \
                         before it, add --branch {}",
                        stretch.end.cluster_id,
                        first.end.cluster_id,
                        self.newest_branch_of(first.end.cluster_id)
                    ));
                }
                (stretch, stretch.newest())
            }
        };
        // Bases of one revision can differ in their users and roles.
        let is_in_time = |base: &&Base| !matches!(when, When::Time(ms) if *ms < base.time_ms);
        let mut bases = stretch.bases.iter().filter(|base| base.revision <= revision);
        let base = bases.clone().rfind(is_in_time).or_else(|| bases.next_back());
        let base = base.ok_or_else(|| self.lacks_revision(revision))?;
        let first = base.after.piece + 1;
        if base.revision == revision {
            let (time_ms, pieces) = (base.time_ms, first..first);
            return Ok(Moment { stretch, base, revision, time_ms, pieces });
        }
        let pieces = first..stretch.pieces().end;
        let last = search(reading.archive, stretch, pieces, |at| at.revision >= revision)?;
        let index = reading.archive.index(&stretch.id.piece(last))?;
        let change = index.changes.iter().find(|change| change.revision == revision);
        let time_ms = change.ok_or_else(|| self.lacks_revision(revision))?.time_ms;
        Ok(Moment { stretch, base, revision, time_ms, pieces: first..last + 1 })
    }

    /// Resolves [`When::RevisionOrTime`]. It is a revision only if the history has that revision
    /// and does not have that time. Otherwise the error says how to name either.
    pub fn decide(&self, when: &When) -> Result<When> {
        let When::RevisionOrTime { revision, time_ms } = *when else { return Ok(when.clone()) };
        // One past the newest is where a script that follows the changes continues.
        let is_revision =
            self.based().any(|(s, b)| (b.revision..=s.newest() + 1).contains(&revision));
        let is_time = self.based().any(|(s, b)| (b.time_ms..=s.end.time_ms).contains(&time_ms));
        if is_revision && !is_time {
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

    /// A moment in words.
    pub fn tell(&self, moment: &Moment) -> String {
        let (branch, time) = (moment.stretch.end.branch, self.view.time(moment.time_ms));
        format!("revision {} of branch {branch}, {time}", moment.revision)
    }

    fn is_newest(&self, stretch: &Stretch) -> bool {
        self.stretches().next_back().is_some_and(|newest| newest.id == stretch.id)
    }

    fn newest_branch_of(&self, cluster_id: u64) -> u64 {
        let newest = self.stretches().rfind(|stretch| stretch.end.cluster_id == cluster_id);
        newest.map_or(0, |stretch| stretch.end.branch)
    }

    /// The stretches that have a base, each with its first.
    fn based(&self) -> impl DoubleEndedIterator<Item = (&Stretch, &Base)> {
        self.stretches().filter_map(|stretch| Some((stretch, stretch.bases.first()?)))
    }

    fn with_revision(&self, revision: i64) -> Result<&Stretch> {
        let having = self.based().filter(|(s, b)| (b.revision..=s.newest()).contains(&revision));
        only_branch(having.map(|(stretch, _)| stretch), &format!("revision {revision}"))?
            .ok_or_else(|| self.lacks_revision(revision))
    }

    fn at_time(&self, reading: &mut Reading, time_ms: i64) -> Result<(&Stretch, i64)> {
        let time = self.view.time(time_ms);
        let lacks = || self.lacks(&time, |base| base.time_ms <= time_ms);
        let begun = || self.based().filter(|(_, base)| base.time_ms <= time_ms).map(|(s, _)| s);
        let having = begun().filter(|stretch| time_ms <= stretch.end.time_ms);
        let Some(stretch) = only_branch(having, &time)? else {
            let last = begun().next_back().ok_or_else(lacks)?;
            if !self.is_newest(last) || time_ms - last.end.time_ms > BEYOND_END_MS_MAX {
                return Err(lacks());
            }
            let end = self.view.time(last.end.time_ms);
            reading.console.note(&format!("the history ends at {end}, which is taken for {time}"));
            return Ok((last, last.newest()));
        };
        let base = stretch.bases.iter().rfind(|base| base.time_ms <= time_ms).ok_or_else(lacks)?;
        let pieces = base.after.piece + 1..stretch.pieces().end;
        let number = search(reading.archive, stretch, pieces, |at| at.time_ms > time_ms)?;
        let index = reading.archive.index(&stretch.id.piece(number.min(stretch.end.piece)))?;
        let next = index.changes.iter().find(|change| change.time_ms > time_ms);
        if let Some(next) = next.filter(|next| next.is_late) {
            reading.console.note(&format!(
                "the recorder was away or behind at {time}: revision {} and later ones, which are \
                 left out, may be older than that",
                next.revision
            ));
        }
        let revision = next.map_or(index.position.revision, |next| next.revision - 1);
        Ok((stretch, revision.max(base.revision)))
    }

    fn before_delete(&self, reading: &mut Reading, key: &Bytes) -> Result<(&Stretch, i64)> {
        for (newer, stretch) in self.stretches().rev().enumerate() {
            let numbers: Vec<u64> = stretch.pieces().rev().collect();
            let mut found = None;
            let read = |archive: &Archive, number: &u64| archive.index(&stretch.id.piece(*number));
            reading.each("looking for the deletion", &numbers, read, |_, _, index: Index| {
                found = index.changes.into_iter().rfind(|c| c.is_deletion && c.key == key);
                Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            if let Some(deletion) = found {
                if newer > 0 {
                    reading.console.note("a gap in the history may hide a later deletion");
                }
                return Ok((stretch, deletion.revision - 1));
            }
        }
        Err(Error::Refused(format!("no deletion of {} is recorded", shown(key))))
    }

    fn lacks_revision(&self, revision: i64) -> Error {
        self.lacks(&format!("revision {revision}"), |base| base.revision <= revision)
    }

    /// Names the nearest moments on both sides of one that is not there.
    fn lacks(&self, what: &str, is_before: impl Fn(&Base) -> bool) -> Error {
        let near = |side: &str, revision: i64, time_ms: i64| {
            format!("; the nearest {side} it is revision {revision}, {}", self.view.time(time_ms))
        };
        let before = self.based().rfind(|(_, base)| is_before(base));
        let before = before.map(|(it, _)| near("before", it.newest(), it.end.time_ms));
        let after = self.based().find(|(_, base)| !is_before(base));
        let after = after.map(|(_, base)| near("after", base.revision, base.time_ms));
        match before.into_iter().chain(after).collect::<String>() {
            nearest if nearest.is_empty() => nothing_yet(),
            nearest => Error::Refused(format!("{what} is not in the history{nearest}")),
        }
    }
}

/// The first of `pieces` that has reached something, or their end. Damaged ones count as the next
/// whole one does, so that they are in the way only of those who need them.
pub fn search(
    archive: &Archive,
    stretch: &Stretch,
    mut pieces: Range<u64>,
    has_reached: impl Fn(&Position) -> bool,
) -> Result<u64> {
    while !pieces.is_empty() {
        let middle = pieces.start.midpoint(pieces.end);
        let mut onward = (middle..pieces.end).map(|at| archive.index(&stretch.id.piece(at)));
        match onward.find(|read| !matches!(read, Err(Error::Damaged { .. }))).transpose()? {
            Some(index) if !has_reached(&index.position) => {
                pieces.start = index.position.piece.max(middle) + 1;
            }
            _ => pieces.end = middle,
        }
    }
    Ok(pieces.start)
}

/// The newest of the stretches that have something, unless branches differ in what that is.
fn only_branch<'a>(
    mut having: impl DoubleEndedIterator<Item = &'a Stretch>,
    what: &str,
) -> Result<Option<&'a Stretch>> {
    let Some(newest) = having.next_back() else { return Ok(None) };
    match having.rfind(|other| other.end.branch != newest.end.branch) {
        None => Ok(Some(newest)),
        Some(other) => Err(Error::Refused(format!(
            "{what} is in the branches {} and {}: name one with --branch",
            other.end.branch, newest.end.branch
        ))),
    }
}

fn nothing_yet() -> Error {
    Error::Refused("the history has no whole snapshot yet".to_owned())
}
