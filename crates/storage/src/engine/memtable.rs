//! A memtable: rows in memory that the tables lack. Each write is a version with the number of its
//! batch, so that whoever keeps a number goes on seeing the rows as they were then.

use bytes::Bytes;
use crossbeam_skiplist::SkipMap;
use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What a version costs beside its key and value.
const VERSION_OVERHEAD_BYTES: usize = 128;

/// A row's key: the byte of its bucket, and the key there.
pub(super) type RowKey = (u8, Bytes);

type Version = (RowKey, Reverse<u64>);

/// See the module. One thread writes, anyone reads; nobody waits.
#[derive(Debug, Default)]
pub(super) struct Memtable {
    /// Of each row the newest version first; `None` removes the row.
    versions: SkipMap<Version, Option<Bytes>>,
    bytes: AtomicUsize,
}

impl Memtable {
    /// What a row will cost here.
    pub(super) fn cost(key: &Bytes, value: &Option<Bytes>) -> usize {
        VERSION_OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len)
    }

    /// What all rows cost.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds the version of batch `number`, which is at least 1. Within a batch the last one wins.
    pub(super) fn put(&self, number: u64, key: RowKey, value: Option<Bytes>) {
        self.bytes.fetch_add(Memtable::cost(&key.1, &value), Ordering::Relaxed);
        self.versions.insert((key, Reverse(number)), value);
    }

    /// A row as of batch `number`: `None` if it was not written here until then.
    pub(super) fn get(&self, number: u64, key: &RowKey) -> Option<Option<Bytes>> {
        let newest = (key.clone(), Reverse(number));
        let found = self.versions.lower_bound(Bound::Included(&newest))?;
        (found.key().0 == *key).then(|| found.value().clone())
    }

    /// The first row from `from` on that was written here until batch `number`, and what it was.
    pub(super) fn next(
        &self,
        number: u64,
        from: Bound<&RowKey>,
    ) -> Option<(RowKey, Option<Bytes>)> {
        let mut from = match from {
            Bound::Included(key) => Bound::Included((key.clone(), Reverse(number))),
            // No batch has the number 0, so that this is behind all versions.
            Bound::Excluded(key) => Bound::Excluded((key.clone(), Reverse(0))),
            Bound::Unbounded => Bound::Unbounded,
        };
        loop {
            let found = self.versions.lower_bound(from.as_ref())?;
            let (key, Reverse(version)) = found.key();
            if *version <= number {
                return Some((key.clone(), found.value().clone()));
            }
            from = Bound::Included((key.clone(), Reverse(number)));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.versions.len()
    }

    /// Adds all of its versions to another.
    pub(super) fn copy_to(&self, other: &Memtable) {
        for version in self.versions.iter() {
            let (key, Reverse(number)) = version.key();
            other.put(*number, key.clone(), version.value().clone());
        }
    }

    /// Every row, as the newest batch left it.
    pub(super) fn rows(&self) -> impl Iterator<Item = (RowKey, Option<Bytes>)> + '_ {
        let mut versions = self.versions.iter().peekable();
        std::iter::from_fn(move || {
            let newest = versions.next()?;
            let key = &newest.key().0;
            while versions.next_if(|older| older.key().0 == *key).is_some() {}
            Some((key.clone(), newest.value().clone()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &'static str) -> RowKey {
        (1, Bytes::from_static(name.as_bytes()))
    }

    #[test]
    fn who_keeps_a_number_sees_that_moment() {
        let memtable = Memtable::default();
        memtable.put(1, key("a"), Some("a1".into()));
        memtable.put(2, key("b"), Some("b2".into()));
        memtable.put(3, key("a"), None);
        memtable.put(3, key("c"), Some("c3".into()));
        memtable.put(3, key("c"), Some("c3, again".into()));
        let at = |number| {
            let mut seen = Vec::new();
            let mut from = Bound::Unbounded;
            while let Some((key, value)) = memtable.next(number, from.as_ref()) {
                assert_eq!(memtable.get(number, &key), Some(value.clone()));
                seen.push((String::from_utf8(key.1.to_vec()).unwrap(), value));
                from = Bound::Excluded(key);
            }
            seen
        };
        let row = |key: &str, value: &'static str| (key.to_owned(), Some(Bytes::from(value)));
        assert_eq!(at(1), [row("a", "a1")]);
        assert_eq!(at(2), [row("a", "a1"), row("b", "b2")]);
        let newest = [("a".to_owned(), None), row("b", "b2"), row("c", "c3, again")];
        assert_eq!(at(3), newest);
        assert_eq!(memtable.get(1, &key("b")), None);
        assert_eq!(memtable.next(3, Bound::Included(&key("b"))).unwrap().0, key("b"));
        assert_eq!(memtable.next(1, Bound::Included(&key("b"))), None);
        let name = |key: Bytes| String::from_utf8(key.to_vec()).unwrap();
        let all: Vec<_> = memtable.rows().map(|(key, value)| (name(key.1), value)).collect();
        assert_eq!(all, at(3));
    }
}
