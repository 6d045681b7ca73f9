//! Finds the runs of a history, and segments within a run.

use super::Archive;
use crate::codec::Codec;
use crate::format::{Manifest, Position};
use crate::read_ahead::ReadAhead;
use crate::run::{GROUP_SEGMENTS, RUNS_FOLDER, Run, RunId};
use crate::{Error, Result, if_intact};
use std::collections::BTreeMap;
use std::ops::Range;

/// The intact segments on either side of a point in a run.
#[derive(Default)]
pub struct Boundary {
    pub before: Option<Position>,
    pub after: Option<Position>,
}

impl Archive {
    /// All runs that have a segment, the most recently written last. That is not the order of
    /// their IDs, since a cluster that comes back continues its run. Those of one cluster keep that
    /// order, although a second recorder may append to an older one for a while.
    pub(crate) fn runs(&self) -> Result<Vec<Run>> {
        let (mut found, mut cluster_ends) = (Vec::new(), BTreeMap::new());
        for id in self.numbers(RUNS_FOLDER)? {
            let Some(run) = self.run(RunId(id))? else { continue };
            // The time decides only among older recorders, which kept it from going back.
            let own = (run.elapsed_ms(), run.end_time_ms());
            let end = cluster_ends.entry(run.end.cluster_id).or_insert(own);
            *end = own.max(*end);
            found.push((*end, run));
        }
        found.sort_by_key(|(end, run)| (*end, run.id));
        Ok(found.into_iter().map(|(_, run)| run).collect())
    }

    /// Bisects `segments` for the first that `has_reached` something. It passes over damaged ones,
    /// so that they are in the way only of those who need them.
    pub(crate) fn search(
        &self,
        run: RunId,
        mut segments: Range<u64>,
        has_reached: impl Fn(&Position) -> bool,
    ) -> Result<Boundary> {
        let mut boundary = Boundary::default();
        while !segments.is_empty() {
            let middle = segments.start.midpoint(segments.end);
            match self.first_intact(run, middle..segments.end)? {
                Some(position) if !has_reached(&position) => {
                    segments.start = position.segment.max(middle) + 1;
                    boundary.before = Some(position);
                }
                found => {
                    segments.end = middle;
                    boundary.after = found.or(boundary.after);
                }
            }
        }
        Ok(boundary)
    }

    /// Fails with [`Error::Damaged`] if one of these segments is missing. It reads none of them.
    pub(crate) fn check_segments(&self, run: RunId, segments: Range<u64>) -> Result<()> {
        let mut present = Vec::new();
        for number in segments.clone() {
            if number == segments.start || number % GROUP_SEGMENTS == 0 {
                present = self.numbers(&run.group_folder(number / GROUP_SEGMENTS))?;
            }
            if present.binary_search(&number).is_err() {
                return Err(self.missing(&run.segment(number)));
            }
        }
        Ok(())
    }

    fn first_intact(&self, run: RunId, segments: Range<u64>) -> Result<Option<Position>> {
        if let Some(position) = if_intact(self.position(run, segments.start))? {
            return Ok(Some(position));
        }
        // Days of files may be gone, as by a lifecycle rule.
        for group in segments.start / GROUP_SEGMENTS..segments.end.div_ceil(GROUP_SEGMENTS) {
            let present = self.numbers(&run.group_folder(group))?;
            for number in present.into_iter().filter(|number| segments.contains(number)) {
                if let Some(position) = if_intact(self.position(run, number))? {
                    return Ok(Some(position));
                }
            }
        }
        Ok(None)
    }

    fn run(&self, id: RunId) -> Result<Option<Run>> {
        let mut run = Run { id, ..Run::default() };
        // IMPORTANT: snapshots first, so that the end that is found has reached all of them.
        self.find_snapshots(&mut run)?;
        for group in self.numbers(&id.segments_folder())?.into_iter().rev() {
            for number in self.numbers(&id.group_folder(group))?.into_iter().rev() {
                match self.check_block(&id.segment(number)) {
                    Ok(end) => return Ok(Some(Run { end, ..run })),
                    Err(Error::Damaged { .. }) if run.is_torn => {}
                    Err(error @ Error::Damaged { .. }) => run.damage.push(error.to_string()),
                    Err(error) => return Err(error),
                }
                run.is_torn = true;
            }
        }
        if let Some(snapshot) = run.snapshots.last() {
            run.damage.push(format!("{} has no intact file", self.full(&id.segments_folder())));
            (run.end, run.is_torn) = (snapshot.after.clone(), true);
        }
        Ok(run.is_torn.then_some(run))
    }

    fn find_snapshots(&self, run: &mut Run) -> Result<()> {
        let (ids, run_id) = (self.numbers(&run.id.snapshots_folder())?, run.id);
        let read = |id: u64| (id, self.manifest(&run_id.manifest(id)));
        std::thread::scope(|scope| {
            let weighed = ids.into_iter().map(|id| (id, 0));
            for (id, manifest) in ReadAhead::new(scope, self.habits().readers, weighed, &read) {
                match manifest {
                    Ok(Some(manifest)) => run.snapshots.push(manifest),
                    Ok(None) => run.unfinished.push(id),
                    Err(error @ Error::Damaged { .. }) => {
                        run.damage.push(error.to_string());
                        run.unfinished.push(id);
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })?;
        // Not by time, which may have gone back.
        run.snapshots.sort_by_key(|it| (it.revision, it.after.segment, it.id));
        Ok(())
    }

    /// `None` if it is missing.
    fn manifest(&self, name: &str) -> Result<Option<Manifest>> {
        let decode = |file| Codec::decode_manifest(name, file).map_err(self.undecodable(name));
        if_intact(self.read(name, None))?.map(decode).transpose()
    }
}
