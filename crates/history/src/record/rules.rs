//! The recorder's decisions: whether a cluster is still the same, when a snapshot is due, and what
//! may be removed.

use super::backlog::Break;
use crate::archive::{Stretch, StretchId};
use crate::format::{Base, Position};

/// What a base replaces stays so long: somebody may be reading it.
pub const GRACE_MS: i64 = 3_600_000;
/// Nobody is at work on a base that was begun so long ago.
const ABANDONED_AFTER_MS: i64 = 6 * GRACE_MS;
/// A snapshot is due early when the changes since the last weigh so many times as much as it, and
/// at least so much: that bounds what a `save` has to read.
const CHANGES_PER_BASE: u64 = 4;
const CHANGES_BYTES_MIN: u64 = 2 << 30;

#[derive(Debug, PartialEq, Eq)]
pub enum Removal {
    Base(StretchId, u64),
    PiecesBefore(StretchId, u64),
    Stretch(StretchId),
}

/// Why a cluster at `revision`, whose raft index was read after that, cannot be the one that was
/// recorded up to `end`.
pub fn restored(end: &Position, revision: i64, raft_index: u64) -> Option<Break> {
    let went_back = revision < end.revision || raft_index as i64 - revision < end.index_lead;
    let recorded = end.revision;
    went_back.then(|| {
        Break::Branch(format!("the cluster was restored: revision {revision} follows {recorded}"))
    })
}

/// Whether this version of etcd may keep a deletion from a watch when it compacts at that revision.
pub fn may_lose_deletions(version: &str) -> bool {
    let numbers: Vec<u32> = version.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    matches!(numbers[..], [3, ..4, ..] | [3, 4, ..36, ..] | [3, 5, ..18, ..])
}

/// A clock that was put back far makes one due too.
pub fn is_base_due(newest: Option<&Base>, end: &Position, now_ms: i64, every_ms: i64) -> bool {
    newest.is_none_or(|base| {
        let changes = end.weight_bytes.saturating_sub(base.after.weight_bytes);
        (now_ms - base.whole_ms).abs() >= every_ms
            || changes >= (base.weight_bytes * CHANGES_PER_BASE).max(CHANGES_BYTES_MIN)
    })
}

/// What no moment of the last `keep_ms` needs, in an order that may be broken off anywhere.
pub fn removals(stretches: &[Stretch], now_ms: i64, keep_ms: i64) -> Vec<Removal> {
    let horizon = now_ms.saturating_sub(keep_ms);
    let has_stood = |base: &&Base| now_ms - base.whole_ms >= GRACE_MS;
    let mut removals = Vec::new();
    for (at, Stretch { id, end, bases, unfinished, .. }) in stretches.iter().enumerate() {
        let from = |at: usize| stretches[at..].iter().flat_map(|it| &it.bases).filter(has_stood);
        let remove = |base: &Base| Removal::Base(*id, base.id);
        if end.time_ms < horizon && from(at + 1).next().is_some() {
            removals.extend(bases.iter().map(remove).chain([Removal::Stretch(*id)]));
            continue;
        }
        if let Some(kept) = bases.iter().rposition(|it| it.time_ms <= horizon && has_stood(&it)) {
            removals.extend(bases[..kept].iter().map(remove));
            let needed = bases[kept..].iter().map(|base| base.after.piece).min();
            removals.extend(needed.map(|first| Removal::PiecesBefore(*id, first)));
        }
        for &begun_ns in unfinished {
            let age_ms = now_ms - (begun_ns / 1_000_000) as i64;
            if age_ms >= ABANDONED_AFTER_MS || from(at).any(|base| base.id > begun_ns) {
                removals.push(Removal::Base(*id, begun_ns));
            }
        }
    }
    removals
}
