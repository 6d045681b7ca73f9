//! The previous values of watch events.

use crate::cache::SMALL_ROW_BYTES_MAX;
use crate::contents::Contents;
use crate::counts::Tally;
use crate::read::Reader;
use bytes::Bytes;
use std::sync::atomic::Ordering;

impl Reader {
    /// The encoded `mvccpb.KeyValue` of `key` at `revision`, which the next revision replaced.
    /// `None` where a Range would return no row, or fail (etcd v3.5.17 `v3rpc/watch.go` sendLoop).
    pub fn previous_row(&self, key: &[u8], revision: i64) -> Option<Bytes> {
        self.end_tally(Tally { ranges: 1, ..Tally::default() });
        let shared = self.shared();
        let published = shared.revision.load(Ordering::Acquire);
        let found = shared.index.find(key, revision).filter(|found| !found.tombstone)?;
        let row = shared.cache.remove_replaced(found.revision).or_else(|| {
            cache_newest_row(&shared, key, published);
            shared.cache.get(found.revision).or_else(|| shared.row(found.revision).ok())
        });
        let row = row.filter(|row| !crate::unverified::is_marked(row));
        // Checked last, since a compaction may have trimmed the index meanwhile.
        row.filter(|_| (shared.compact_revision()..=published).contains(&revision))
    }
}

/// Caches the key's row if it is small, so that its next change finds the previous value there.
fn cache_newest_row(store: &Contents, key: &[u8], published: i64) {
    // A version above `published` may still be rolled back.
    if let Some(head) = store.index.head(key)
        && head.revision.main <= published
        && !head.tombstone
        && head.bytes as usize <= SMALL_ROW_BYTES_MAX
        && store.cache.get(head.revision).is_none()
        && let Ok(row) = store.row(head.revision)
    {
        store.cache.insert_copy(head.revision, &row);
    }
}

#[cfg(test)]
mod tests {
    use crate::backend::{Backend as _, Batch, Bucket};
    use crate::row::revision_key;
    use crate::testing::Bed;
    use rusd_base::ids::Revision;
    use rusd_pb::etcdserverpb as rpc;
    use rusd_testkit::fuzz::rounds;

    #[test]
    fn previous_row_is_what_a_range_returns() {
        rounds("previous_row_is_what_a_range_returns", 20, |rng| {
            // Two stores, so that the ranges fill no cache of the one under test.
            let mut beds = [Bed::default(), Bed::default()];
            for step in 0..300 {
                let (key, choice) = ([b'a' + rng.below(4) as u8], rng.below(20));
                let value = vec![step as u8; [1, 3_000][rng.below(2) as usize]];
                for bed in &mut beds {
                    let revision = bed.store.revision();
                    match choice {
                        0 if revision > bed.store.compact_revision() => bed.compact(revision),
                        1..4 => drop(bed.store.delete_range(&key, b"")),
                        4 => drop([b"1", b"2"].map(|value| bed.store.put(&key, value, 0))),
                        _ => drop(bed.store.put(&key, &value, 0)),
                    }
                    bed.commit();
                }
                let [tested, model] = beds.each_ref().map(|bed| bed.store.reader());
                let revision = (model.revision() + 1 - rng.below(4) as i64).max(1);
                let request =
                    rpc::RangeRequest { key: key.to_vec().into(), revision, ..Default::default() };
                let expected = model.range(&request).ok().and_then(|mut found| found.kvs.pop());
                assert_eq!(tested.previous_row(&key, revision), expected);
                let request = rpc::RangeRequest { revision: 0, ..request };
                assert_eq!(tested.range(&request), model.range(&request));
            }
        });
    }

    #[test]
    fn second_previous_row_of_a_small_key_needs_no_read() {
        let mut bed = Bed::default();
        let reader = bed.store.reader();
        for value in [b"1", b"2", b"3"] {
            bed.store.put(b"k", value, 0);
            bed.commit();
            if value == b"2" {
                assert!(reader.previous_row(b"k", 2).is_some_and(|row| row.ends_with(b"1")));
            }
        }
        let key = revision_key(Revision { main: 3, sub: 0 }).to_vec().into();
        bed.backend.submit(Batch { ops: vec![(Bucket::Key, key, None)], ..Batch::default() });
        assert!(reader.previous_row(b"k", 3).is_some_and(|row| row.ends_with(b"2")));
    }
}
