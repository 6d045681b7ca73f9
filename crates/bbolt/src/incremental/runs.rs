//! A set of pages, as runs.

use super::super::tree::Run;
use std::collections::{BTreeMap, BTreeSet};

/// Runs that are looked at in the order of the file, which keeps what is written together close
/// together. If all are too short, the shortest is taken that will do.
const LOOK_MAX: usize = 256;

/// Pages, held as the first and the number of those in a row.
#[derive(Clone, Debug, Default)]
pub(super) struct Runs {
    runs: BTreeMap<u64, u64>,
    /// The same, as number and first.
    by_length: BTreeSet<(u64, u64)>,
    pages: u64,
}

impl Runs {
    pub(super) fn pages(&self) -> u64 {
        self.pages
    }

    /// False, and nothing happens, if one of the pages is there.
    pub(super) fn insert(&mut self, run: Run) -> bool {
        if self.meets(run) {
            return false;
        }
        let (mut page, mut pages) = (run.page, run.pages);
        let end = page + pages;
        let before = self.runs.range(..page).next_back().map(|(page, pages)| (*page, *pages));
        if let Some((start, count)) = before.filter(|(start, count)| start + count == page) {
            self.remove(start);
            (page, pages) = (start, count + pages);
        }
        if let Some(count) = self.remove(end) {
            pages += count;
        }
        self.add(page, pages);
        self.pages += run.pages;
        true
    }

    /// Whether one of these pages is there.
    pub(super) fn meets(&self, run: Run) -> bool {
        let before = self.runs.range(..run.page + run.pages).next_back();
        before.is_some_and(|(page, pages)| page + pages > run.page)
    }

    /// Takes so many pages in a row out, if there are any.
    pub(super) fn take(&mut self, pages: u64) -> Option<Run> {
        let near = self.runs.iter().take(LOOK_MAX).find(|(_, found)| **found >= pages);
        let (found, page) = match near {
            Some((page, found)) => (*found, *page),
            None => *self.by_length.range((pages, 0)..).next()?,
        };
        self.remove(page);
        if found > pages {
            self.add(page + pages, found - pages);
        }
        self.pages -= pages;
        Some(Run { page, pages })
    }

    fn add(&mut self, page: u64, pages: u64) {
        self.runs.insert(page, pages);
        self.by_length.insert((pages, page));
    }

    fn remove(&mut self, page: u64) -> Option<u64> {
        let pages = self.runs.remove(&page)?;
        self.by_length.remove(&(pages, page));
        Some(pages)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Run> + '_ {
        self.runs.iter().map(|(page, pages)| Run { page: *page, pages: *pages })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn many_small_holes_hide_no_long_run() {
        let mut runs = Runs::default();
        let holes = (0..2 * LOOK_MAX as u64).map(|n| (2 * n, 1));
        for (page, pages) in holes.chain([(5_000, 6), (6_000, 2), (6_002, 1)]) {
            assert!(runs.insert(Run { page, pages }));
        }
        let taken = [3; 4].map(|pages| runs.take(pages).map(|run| run.page));
        assert_eq!(taken, [Some(6_000), Some(5_000), Some(5_003), None]);
    }

    proptest! {
        #[test]
        fn equals_a_set(ops in prop::collection::vec((any::<bool>(), 0u64..60, 1u64..6), 0..80)) {
            let (mut runs, mut set) = (Runs::default(), BTreeSet::new());
            for (insert, page, pages) in ops {
                if insert {
                    let fresh = (page..page + pages).all(|page| !set.contains(&page));
                    prop_assert_eq!(runs.insert(Run { page, pages }), fresh);
                    if fresh {
                        set.extend(page..page + pages);
                    }
                } else {
                    let first = (0..70)
                        .find(|page| (*page..page + pages).all(|page| set.contains(&page)))
                        .map(|page| Run { page, pages });
                    prop_assert_eq!(runs.take(pages), first);
                    first.into_iter().for_each(|run| {
                        (run.page..run.page + run.pages).for_each(|page| { set.remove(&page); });
                    });
                }
                let held: Vec<u64> =
                    runs.iter().flat_map(|run| run.page..run.page + run.pages).collect();
                let by_length = BTreeSet::from_iter(runs.iter().map(|run| (run.pages, run.page)));
                prop_assert_eq!(&runs.by_length, &by_length);
                prop_assert_eq!(runs.pages(), set.len() as u64);
                prop_assert_eq!(held, set.iter().copied().collect::<Vec<_>>());
            }
        }
    }
}
