//! The recorder's decisions: whether a cluster is still the same, when a snapshot is due, and what
//! may be removed.

use super::backlog::Break;
use crate::Result;
use crate::format::{Manifest, Position};
use crate::run::{Run, RunId};

/// Unfinished snapshots that stay in a run, the newest ones: recorders may be at work on them.
const UNFINISHED_MAX: usize = 3;
/// A snapshot is due early when the changes since the last weigh so many times as much as it, and
/// at least so much: that bounds what a `save` has to read.
const CHANGES_PER_SNAPSHOT: u64 = 4;
const CHANGES_BYTES_MIN: u64 = 2 << 30;

/// An instant by both of a history's clocks. The first may be wrong by any amount, and the second
/// only slow, so a file is old only if both say so.
#[derive(Clone, Copy, Debug)]
pub struct HistoryTime {
    pub wall_ms: i64,
    /// See [`Position::elapsed_ms`].
    pub elapsed_ms: i64,
}

/// How long files stay.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    pub keep_ms: i64,
    /// What a snapshot replaces stays so long after it: somebody may be reading that.
    pub grace_ms: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Removal {
    Snapshot(RunId, u64),
    SegmentsBefore(RunId, u64),
    Run(RunId),
}

/// Why a cluster at `revision`, whose Raft index was read after that, cannot be the one that was
/// recorded up to the revision `recorded`, with [`Position::index_lead`].
pub fn restored(
    (recorded, index_lead): (i64, i64),
    revision: i64,
    raft_index: u64,
) -> Option<Break> {
    let went_back = revision < recorded || raft_index as i64 - revision < index_lead;
    went_back.then(|| {
        Break::Branch(format!("the cluster was restored: revision {revision} follows {recorded}"))
    })
}

/// Whether this version of etcd may keep a deletion from a watch when it compacts at that revision.
pub fn may_lose_deletions(version: &str) -> bool {
    let numbers: Vec<u32> = version.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    matches!(numbers[..], [3, ..4, ..] | [3, 4, ..36, ..] | [3, 5, ..18, ..])
}

/// Whether the changes up to `end` call for a snapshot after `newest`, whatever its age.
pub fn is_outdated(newest: &Manifest, end: &Position) -> bool {
    let changes = end.weight_bytes.saturating_sub(newest.after.weight_bytes);
    newest.after.segment < end.snapshot_due_after
        || changes >= (newest.weight_bytes * CHANGES_PER_SNAPSHOT).max(CHANGES_BYTES_MIN)
}

/// Whether a run is so far behind the history's elapsed time that it must not be continued: its
/// removal may be under way.
pub fn is_expiring(run: &Run, elapsed_ms: i64, Retention { keep_ms, grace_ms }: Retention) -> bool {
    elapsed_ms - run.elapsed_ms() > keep_ms - grace_ms.min(keep_ms / 2)
}

/// What no restore point of the last `keep_ms` needs, in an order that may be broken off anywhere.
/// A snapshot replaces older files only if `has_all_parts`.
pub fn removals(
    runs: &[Run],
    now: HistoryTime,
    Retention { keep_ms, grace_ms }: Retention,
    has_all_parts: impl Fn(RunId, &Manifest) -> Result<bool>,
) -> Result<Vec<Removal>> {
    // Older recorders wrote no elapsed time. It is counted back from the last of their snapshots.
    let undated = runs.iter().flat_map(|run| &run.snapshots).filter(|it| it.elapsed_ms == 0);
    let origin_ms = undated.map(|it| it.time_ms).max().unwrap_or(i64::MIN);
    let age_ms = |time_ms: i64, elapsed_ms: i64| match elapsed_ms {
        0 => now.elapsed_ms + origin_ms.saturating_sub(time_ms).max(0),
        _ => now.elapsed_ms - elapsed_ms,
    };
    let is_old = |time_ms: i64, elapsed_ms: i64| {
        now.wall_ms - time_ms >= keep_ms && age_ms(time_ms, elapsed_ms) >= keep_ms
    };
    let has_stood = |snapshot: &Manifest| age_ms(snapshot.time_ms, snapshot.elapsed_ms) >= grace_ms;
    // The index of the newest snapshot of a run that is `wanted` and can replace older files.
    let replacement = |run: &Run, wanted: &dyn Fn(&Manifest) -> bool| -> Result<Option<usize>> {
        for (at, snapshot) in run.snapshots.iter().enumerate().rev() {
            if wanted(snapshot) && has_stood(snapshot) && has_all_parts(run.id, snapshot)? {
                return Ok(Some(at));
            }
        }
        Ok(None)
    };
    let mut removals = Vec::new();
    'runs: for (at, run @ Run { id, snapshots, unfinished, .. }) in runs.iter().enumerate() {
        let remove = |snapshot: &Manifest| Removal::Snapshot(*id, snapshot.id);
        if is_old(run.end_time_ms(), run.elapsed_ms()) {
            for later in &runs[at + 1..] {
                if replacement(later, &|_| true)?.is_some() {
                    removals.extend(snapshots.iter().map(remove).chain([Removal::Run(*id)]));
                    continue 'runs;
                }
            }
        }
        if let Some(kept) = replacement(run, &|it| is_old(it.time_ms, it.elapsed_ms))? {
            removals.extend(snapshots[..kept].iter().map(remove));
            let needed = snapshots[kept..].iter().map(|snapshot| snapshot.after.segment).min();
            removals.extend(needed.map(|first| Removal::SegmentsBefore(*id, first)));
        }
        let standing = runs[at..].iter().flat_map(|run| &run.snapshots).filter(|it| has_stood(it));
        let newest_standing = standing.map(|snapshot| snapshot.id).max();
        for (newer, &begun) in unfinished.iter().rev().enumerate() {
            if newer >= UNFINISHED_MAX || Some(begun) < newest_standing {
                removals.push(Removal::Snapshot(*id, begun));
            }
        }
    }
    Ok(removals)
}
