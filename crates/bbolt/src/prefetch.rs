//! Rows from all over a bucket, whose pages the system no longer has in memory. One after the other
//! each would wait for the disk; prefetched, a number of them wait together.

use super::Result;
use super::page::RowsPage;
use super::reader::{Bucket, Db, LEVELS_MAX, Seen};
use super::source::{ReadAhead, Source};

/// So many of the leaves are asked whether they are in memory. To prefetch one that is costs a
/// third of reading it.
const PROBES: usize = 8;

/// A bucket whose leaves are worth prefetching. What is damaged is passed over here, and met by who
/// reads the rows.
#[derive(Debug)]
pub struct Prefetcher<'a, S> {
    db: &'a Db<S>,
    root: u64,
    /// Levels of branches above the leaves.
    height: usize,
}

impl<'a, S: Source> Prefetcher<'a, S> {
    /// None if the leaves of these keys seem to be in memory.
    pub fn of(db: &'a Db<S>, bucket: &Bucket, keys: &[&[u8]]) -> Option<Self> {
        let (first, others) = keys.split_first().filter(|_| bucket.inline.is_none())?;
        let mut prefetcher = Prefetcher { db, root: bucket.page, height: 0 };
        let mut node = prefetcher.node(prefetcher.root).ok()?;
        while !node.is_leaf() && prefetcher.height < LEVELS_MAX {
            node = prefetcher.node(node.child(node.child_index(first))).ok()?;
            prefetcher.height += 1;
        }
        let page_bytes = u64::from(db.meta().page_bytes);
        let probed = others.iter().step_by(keys.len().div_ceil(PROBES));
        let mut leaves = probed.filter_map(|key| prefetcher.leaf(key).ok());
        let is_cold = leaves.any(|leaf| db.source().would_wait(leaf.saturating_mul(page_bytes)));
        is_cold.then_some(prefetcher)
    }

    /// Has the system begin to read the leaves of these keys, which ascend.
    pub fn prefetch(&self, keys: &[&[u8]]) {
        let page_bytes = u64::from(self.db.meta().page_bytes);
        let mut before = None;
        for leaf in keys.iter().filter_map(|key| self.leaf(key).ok()) {
            if before.replace(leaf) != Some(leaf) {
                self.db.source().prefetch(leaf.saturating_mul(page_bytes), page_bytes);
            }
        }
    }

    /// The number of the leaf that a key belongs in, which is not read.
    fn leaf(&self, key: &[u8]) -> Result<u64> {
        (0..self.height).try_fold(self.root, |page, _| {
            let node = self.node(page)?;
            Ok(if node.is_leaf() { page } else { node.child(node.child_index(key)) })
        })
    }

    fn node(&self, page: u64) -> Result<RowsPage> {
        self.db.rows(page, &mut Seen::careless(), &mut ReadAhead::default())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::file;
    use super::*;
    use bytes::Bytes;
    use std::cell::RefCell;

    /// Remembers the offsets that are read and that are prefetched.
    #[derive(Default)]
    struct Slow {
        bytes: Bytes,
        is_cold: bool,
        read: RefCell<Vec<u64>>,
        prefetched: RefCell<Vec<u64>>,
    }

    impl Source for Slow {
        fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
            self.read.borrow_mut().push(offset);
            self.bytes.read_exact_at(buf, offset)
        }

        fn len(&self) -> std::io::Result<u64> {
            Source::len(&self.bytes)
        }

        fn would_wait(&self, _: u64) -> bool {
            self.is_cold
        }

        fn prefetch(&self, offset: u64, _: u64) {
            self.prefetched.borrow_mut().push(offset);
        }
    }

    #[test]
    fn what_is_prefetched_is_what_will_be_read_and_only_if_it_is_not_in_memory() {
        let name = |i: u32| format!("{i:08}").into_bytes();
        let rows = (0..60_000).map(|i| (name(i), vec![7; 100])).collect();
        let bytes = Bytes::from(file(3, &[("key", rows), ("small", vec![(name(0), vec![])])]));
        let open = |is_cold| {
            let source = Slow { bytes: bytes.clone(), is_cold, ..Slow::default() };
            Db::open(source).unwrap().keeping_branches()
        };
        let names: Vec<_> = (0..60_000).step_by(601).flat_map(|i| [name(i), name(i + 1)]).collect();
        let keys: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
        let (warm, cold) = (open(false), open(true));
        let [bucket, small] = [&b"key"[..], b"small"].map(|it| cold.bucket(it).unwrap().unwrap());
        assert!(Prefetcher::of(&warm, &bucket, &keys).is_none());
        assert!(Prefetcher::of(&cold, &small, &keys).is_none());
        assert!(Prefetcher::of(&cold, &bucket, &[]).is_none());
        Prefetcher::of(&cold, &bucket, &keys).unwrap().prefetch(&keys);
        let read_ahead = cold.source().read.take();
        for key in keys {
            cold.seek(&bucket, key).unwrap().next(&cold).unwrap().unwrap();
        }
        let mut leaves = cold.source().read.take();
        leaves.dedup();
        assert!(leaves.len() >= 100);
        assert_eq!(cold.source().prefetched.take(), leaves);
        assert!(leaves[1..].iter().all(|leaf| !read_ahead.contains(leaf)));
    }
}
