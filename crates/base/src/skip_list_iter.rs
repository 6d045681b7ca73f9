//! A walk over a skip list from a key on. The crate's own `range` never lets go of what it has
//! passed (crossbeam#1178), so that whatever is removed later would stay in memory for ever.

use crossbeam_skiplist::SkipMap;
use crossbeam_skiplist::map::Entry;
use std::borrow::Borrow;
use std::ops::Bound;

/// The entries from `from` on, in order. Those that come or go meanwhile may be seen or not.
pub fn walk<'a, K, V, Q>(
    map: &'a SkipMap<K, V>,
    from: Bound<&Q>,
) -> impl Iterator<Item = Entry<'a, K, V>> + use<'a, K, V, Q>
where
    K: Ord + Borrow<Q>,
    Q: Ord + ?Sized,
{
    std::iter::successors(map.lower_bound(from), Entry::next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    #[test]
    fn what_was_passed_and_is_removed_leaves_memory() {
        const COUNT: usize = 10_000;
        let (map, value) = (SkipMap::new(), Arc::new(()));
        for key in 0..COUNT {
            map.insert(key, value.clone());
        }
        for _ in 0..3 {
            assert!(walk(&map, Bound::Included(&10)).map(|entry| *entry.key()).eq(10..COUNT));
            assert_eq!(*walk(&map, Bound::Excluded(&10)).next().unwrap().key(), 11);
        }
        for key in 0..COUNT {
            map.remove(&key);
        }
        // The list frees nodes some at a time, while it is used, and when no thread of the process
        // may be looking at them any more.
        let (left, begun) = (|| Arc::strong_count(&value) - 1, Instant::now());
        while left() >= COUNT / 4 && begun.elapsed() < Duration::from_secs(10) {
            map.insert(0, value.clone());
            map.remove(&0);
        }
        assert!(left() < COUNT / 4, "{} values are left", left());
    }
}
