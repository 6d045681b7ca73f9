//! A revision that can be restored, and the files that it is made of.

use crate::archive::Archive;
use crate::format::{KEY_BUCKET, Manifest};
use crate::reading::Reading;
use crate::run::Run;
use crate::{Error, Result};
use std::ops::Range;

/// A snapshot and the segments that lead from it to a revision.
#[derive(Clone)]
pub struct RestorePoint<'a> {
    pub run: &'a Run,
    /// At or before the revision.
    pub snapshot: &'a Manifest,
    pub revision: i64,
    /// A time at which the store was so.
    pub time_ms: i64,
    pub segments: Range<u64>,
}

impl<'a> RestorePoint<'a> {
    /// Finds the segments. Whether they are all there shows only when they are read.
    pub fn new(
        archive: &Archive,
        run: &'a Run,
        snapshot: &'a Manifest,
        revision: i64,
    ) -> Result<RestorePoint<'a>> {
        let first = snapshot.after.segment + 1;
        let (mut time_ms, mut end) = (snapshot.time_ms, first);
        if revision > snapshot.revision {
            end = run.segments().end;
            let found = archive.search(run.id, first..end, |at| at.revision >= revision)?;
            if let Some(last) = found.after {
                let changes = archive.index(&run.id.segment(last.segment))?.changes;
                let change = changes.iter().find(|change| change.revision == revision);
                (time_ms, end) = (change.map_or(last.time_ms, |it| it.time_ms), last.segment + 1);
            }
        }
        Ok(RestorePoint { run, snapshot, revision, time_ms, segments: first..end })
    }

    /// Runs `restore`, and again from the next older snapshot whenever it fails with
    /// [`Error::Damaged`], which it must do only for a file of the snapshot.
    pub fn with_fallback<T>(
        &self,
        reading: &mut Reading,
        mut restore: impl FnMut(&mut Reading, &RestorePoint<'a>) -> Result<T>,
    ) -> Result<T> {
        let (archive, run) = (reading.archive, self.run);
        let mut older =
            run.snapshots.iter().rev().skip_while(|it| it.id != self.snapshot.id).skip(1);
        let mut point = self.clone();
        loop {
            // Listing the parts first saves reading a day of changes in vain.
            let listed = archive.check_some_parts(
                run.id,
                point.snapshot,
                point.snapshot.parts_of(KEY_BUCKET),
            );
            let damage = match listed.and_then(|()| restore(reading, &point)) {
                Err(damage @ Error::Damaged { .. }) => damage,
                done => return done,
            };
            let Some(snapshot) = older.next() else {
                return Err(Error::Refused(format!(
                    "{damage}, and no older snapshot leads to revision {}; `rusd history show` \
                     lists the other revisions",
                    self.revision
                )));
            };
            reading.console.note(&format!(
                "warning: {damage}; falling back to the older snapshot of revision {}",
                snapshot.revision
            ));
            let found = RestorePoint::new(archive, run, snapshot, self.revision)?;
            point = RestorePoint { time_ms: self.time_ms, ..found };
        }
    }

    /// The files of one bucket of the snapshot.
    pub fn parts(&self, bucket: &[u8]) -> Vec<String> {
        let numbers = self.snapshot.parts_of(bucket);
        numbers.map(|number| self.run.id.part(self.snapshot.id, number)).collect()
    }
}

/// The error for a point in `run` that needs changes after revision `last_good`, which are lost.
pub fn changes_lost(run: &Run, why: impl std::fmt::Display, last_good: i64) -> Error {
    let next = run.snapshots.iter().find(|snapshot| snapshot.revision > last_good);
    let next = next.map(|it| format!("; the next snapshot is of revision {}", it.revision));
    Error::Refused(format!(
        "{why}: the last revision that can be restored before that is {last_good} (--revision \
         {last_good}){}",
        next.unwrap_or_default()
    ))
}
