//! How many keys of a block lived at which revision, so that a count need not look at each. One
//! thread writes; readers take no lock.

use arc_swap::ArcSwap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};

/// Changes that a block remembers, or half as many: when they are full, the newer half goes on. Who
/// asks for a revision before them looks at its keys.
pub(super) const TURNS: usize = 32;

#[derive(Debug)]
pub(super) struct Turns {
    known: ArcSwap<Known>,
    /// The last of them once more, as a [`word`]: a count over thousands of blocks then reads one
    /// place in memory for each, and not three.
    newest: AtomicU64,
}

/// A revision above a count of 16 bits; 0 if they do not fit.
fn word(revision: i64, live: usize) -> u64 {
    let above = (revision as u64).checked_mul(1 << u16::BITS);
    above.zip(u16::try_from(live).ok()).map_or(0, |(above, live)| above | u64::from(live))
}

/// How many lived, from which revision on; oldest first. Those before the first are not known.
#[derive(Debug, Default)]
struct Known {
    /// Turns that readers may look at. Stored after what they hold.
    len: AtomicUsize,
    turns: [Turn; TURNS],
}

#[derive(Debug, Default)]
struct Turn {
    revision: AtomicI64,
    live: AtomicUsize,
}

impl Known {
    fn new(turns: impl Iterator<Item = (i64, usize)>) -> Self {
        let new = Self::default();
        turns.for_each(|(revision, live)| new.push(revision, live));
        new
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = (i64, usize)> {
        let turns = self.turns[..self.len.load(Acquire)].iter();
        turns.map(|turn| (turn.revision.load(Relaxed), turn.live.load(Relaxed)))
    }

    /// There must be room.
    fn push(&self, revision: i64, live: usize) {
        let len = self.len.load(Relaxed);
        self.turns[len].revision.store(revision, Relaxed);
        self.turns[len].live.store(live, Relaxed);
        self.len.store(len + 1, Release);
    }
}

impl Turns {
    /// So many live since a revision.
    pub(super) fn new(since: i64, live: usize) -> Self {
        let known = ArcSwap::from_pointee(Known::new([(since, live)].into_iter()));
        Self { known, newest: word(since, live).into() }
    }

    /// How many lived at a revision that was published before the call, if that is known.
    pub(super) fn at(&self, revision: i64) -> Option<usize> {
        let newest = self.newest.load(Relaxed);
        if newest != 0 && (newest >> u16::BITS) as i64 <= revision {
            return Some(usize::from(newest as u16));
        }
        let known = self.known.load();
        known.all().rev().find(|(since, _)| *since <= revision).map(|(_, live)| live)
    }

    /// From a revision that is not published yet there are more keys, or fewer. Writer only.
    pub(super) fn turn(&self, revision: i64, more: isize) {
        let known = self.known.load();
        let len = known.len.load(Relaxed);
        let newest = &known.turns[len - 1];
        let live = newest.live.load(Relaxed).wrapping_add_signed(more);
        self.newest.store(word(revision, live), Relaxed);
        if newest.revision.load(Relaxed) == revision {
            newest.live.store(live, Relaxed);
        } else if len < TURNS {
            known.push(revision, live);
        } else {
            let newer = known.all().skip(TURNS / 2).chain([(revision, live)]);
            self.known.store(Arc::new(Known::new(newer)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_and_counts_of_any_size_are_known() {
        for (since, live) in [(1, 0), (5, 65_535), ((1 << 48) - 1, 7), (i64::MAX - 1, 7)] {
            let turns = Turns::new(since, live);
            turns.turn(since + 1, 1);
            let known = [since - 1, since, since + 1].map(|at| turns.at(at));
            assert_eq!(known, [None, Some(live), Some(live + 1)]);
        }
    }
}
