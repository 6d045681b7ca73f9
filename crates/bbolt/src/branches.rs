//! Branch pages that readers of one state have taken apart, for those who come after them: the way
//! to each row leads through the same few.

use super::page::RowsPage;
use parking_lot::RwLock;
use std::collections::HashMap;

/// What they may take together. It is enough for all branches above ten million small rows; what
/// comes later is read anew each time.
const BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct Branches(RwLock<Known>);

#[derive(Debug, Default)]
struct Known {
    pages: HashMap<u64, RowsPage, foldhash::fast::RandomState>,
    bytes: usize,
}

impl Branches {
    pub(super) fn get(&self, page: u64) -> Option<RowsPage> {
        self.0.read().pages.get(&page).cloned()
    }

    /// Keeps a branch, if there is room.
    pub(super) fn keep(&self, page: u64, node: &RowsPage) {
        let mut known = self.0.write();
        if known.bytes + node.bytes() <= BYTES_MAX && !known.pages.contains_key(&page) {
            known.bytes += node.bytes();
            known.pages.insert(page, node.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::file;
    use super::super::{Db, Source};
    use bytes::Bytes;
    use std::cell::Cell;

    /// Counts what is read.
    struct Counted(Bytes, Cell<usize>);

    impl Source for Counted {
        fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
            self.1.set(self.1.get() + 1);
            self.0.read_exact_at(buf, offset)
        }

        fn len(&self) -> std::io::Result<u64> {
            Source::len(&self.0)
        }
    }

    #[test]
    fn a_row_costs_one_page_once_its_branches_are_known() {
        let name = |i: u32| format!("{i:08}").into_bytes();
        let rows = (0..60_000).map(|i| (name(i), vec![7; 100])).collect();
        let source = Counted(file(3, &[("key", rows)]).into(), Cell::new(0));
        let db = Db::open(source).unwrap().keeping_branches();
        let keys = db.bucket(b"key").unwrap().unwrap();
        let reads = |key: u32| {
            let before = db.source().1.get();
            let found = db.seek(&keys, &name(key)).unwrap().next(&db).unwrap().unwrap();
            let super::super::Item::Row(found, _) = found else { panic!("a bucket") };
            assert_eq!(found, name(key));
            db.source().1.get() - before
        };
        assert_eq!(reads(30_000), 3);
        assert_eq!([30_000, 30_100, 30_001].map(reads), [1, 1, 1]);
        assert_eq!([0, 0].map(reads), [2, 1], "another branch");
        let before = db.source().1.get();
        assert_eq!(db.check().unwrap().rows, 60_000);
        let reads = db.source().1.get() - before;
        assert!(reads < db.meta().pages as usize / 8, "a walk takes {reads} reads");
    }
}
