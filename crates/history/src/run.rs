//! A run, which is a sequence of revisions without a gap, and the names of its files.
//!
//! ```text
//! format                            the version
//! stretches/R/pieces/G/N            segment N of run R, in groups of a thousand
//! stretches/R/bases/ID/N            part N of a snapshot
//! stretches/R/bases/ID/manifest     written last, removed first
//! ```

use crate::format::{CLOCK_STEP_MS_MIN, Manifest, Position};
use std::ops::Range;

pub const RUNS_FOLDER: &str = "stretches";
/// Segments in a folder: what S3 lists in one response.
pub const GROUP_SEGMENTS: u64 = 1000;

/// The number of a run, from 1, which names its files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId(pub u64);

/// A run as it was found in the target.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub id: RunId,
    /// Of its last segment that can be read; the default if there is none.
    pub end: Position,
    /// A later segment cannot be read, so nothing can be appended.
    pub is_torn: bool,
    /// Oldest first.
    pub snapshots: Vec<Manifest>,
    /// IDs of snapshots without a usable manifest, ascending.
    pub unfinished: Vec<u64>,
    /// What was found damaged, for people.
    pub damage: Vec<String>,
}

impl Run {
    /// The numbers of the segments that stay as long as its snapshots do.
    pub fn segments(&self) -> Range<u64> {
        self.snapshots.first().map_or(0, |snapshot| snapshot.after.segment)..self.end.segment + 1
    }

    /// Its newest revision. Only where segments were lost is that a snapshot's.
    pub fn newest(&self) -> i64 {
        self.snapshots.last().map_or(0, |snapshot| snapshot.revision).max(self.end.revision)
    }

    /// The last time that it knows about. While nobody writes, that may be a snapshot's.
    pub fn end_time_ms(&self) -> i64 {
        let later = self.snapshots.iter().filter(|it| it.after.segment >= self.end.segment);
        // Not one by a recorder whose clock is ahead of the last segment's.
        let later = later.filter(|it| {
            let unexplained_ms =
                it.time_ms - self.end.time_ms - (it.elapsed_ms - self.end.elapsed_ms);
            it.elapsed_ms == 0 || unexplained_ms < CLOCK_STEP_MS_MIN
        });
        later.map(|snapshot| snapshot.time_ms).fold(self.end.time_ms, i64::max)
    }

    /// The highest [`Position::elapsed_ms`] in it.
    pub fn elapsed_ms(&self) -> i64 {
        self.snapshots.iter().map(|it| it.elapsed_ms).fold(self.end.elapsed_ms, i64::max)
    }
}

impl RunId {
    pub fn folder(self) -> String {
        format!("{RUNS_FOLDER}/{:06}", self.0)
    }

    pub fn segments_folder(self) -> String {
        format!("{}/pieces", self.folder())
    }

    pub fn group_folder(self, group: u64) -> String {
        format!("{}/{group:09}", self.segments_folder())
    }

    pub fn segment(self, number: u64) -> String {
        format!("{}/{number:012}", self.group_folder(number / GROUP_SEGMENTS))
    }

    pub fn snapshots_folder(self) -> String {
        format!("{}/bases", self.folder())
    }

    pub fn snapshot_folder(self, id: u64) -> String {
        format!("{}/{id}", self.snapshots_folder())
    }

    pub fn part(self, id: u64, number: u64) -> String {
        format!("{}/{number:06}", self.snapshot_folder(id))
    }

    pub fn manifest(self, id: u64) -> String {
        format!("{}/manifest", self.snapshot_folder(id))
    }
}
