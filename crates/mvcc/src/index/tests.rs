//! The index under a store: what it counts and finds, whatever was written, taken back and
//! compacted.

use super::live_counts::TURNS;
use super::*;
use crate::backend::Backend;
use crate::store::Store;
use crate::testing::Bed;
use rusd_testkit::TestRng;
use std::cell::Cell;
use std::collections::BTreeMap;

/// More than a block has of the keys here.
const BLOCK_KEYS: usize = LEAVES_MAX * LEAF_BYTES_MAX / 10;

impl Bed {
    fn index(&self) -> &Index {
        &self.store.shared.index
    }

    fn walked(&self, keys: Keys<'_>, at: i64) -> usize {
        let mut count = 0;
        self.index().visit_at(keys, at, |_| {
            count += 1;
            true
        });
        count
    }

    /// Keys that a count looks at one by one.
    fn looked(&self, span: Span<'_>, at: i64) -> usize {
        let looked = Cell::new(0);
        self.index().count(span, at, |(from, to)| {
            let keys = self.walked(to.map_or(Keys::From(from), |to| Keys::Between(from, to)), at);
            looked.set(looked.get() + keys);
            keys
        });
        looked.get()
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("k{number:06}").into_bytes()
}

#[test]
fn a_count_is_what_a_walk_finds_at_any_revision() {
    let mut random = TestRng::new(1);
    let mut bed = Bed::default();
    let mut compacted = 1;
    // The live keys after each revision, as they must be.
    let mut now = BTreeMap::new();
    let mut then: BTreeMap<i64, usize> = BTreeMap::new();
    let ask = |bed: &Bed, random: &mut TestRng, compacted: i64, newest: i64| {
        let (from, to) = (key(random.below(8_000)), key(random.below(8_000)));
        let old = compacted + random.below((newest - compacted + 1) as u64) as i64;
        for at in [newest, old, (newest - 3).max(compacted)] {
            for keys in [Keys::Between(&from, &to), Keys::From(&from), Keys::From(b"")] {
                let counted = bed.index().count_at(keys, at);
                assert_eq!(counted, bed.walked(keys, at), "{keys:?} at {at} of {newest}");
            }
        }
    };
    for step in 0..12_000 {
        // Waves of more and of fewer keys, so that blocks are cut and joined.
        let puts_of_ten = if step / 2_000 % 2 == 0 { 9 } else { 2 };
        let before = now.clone();
        for _ in 0..=random.below(3) {
            let one = random.below(8_000);
            if random.below(10) < puts_of_ten {
                bed.store.put(&key(one), b"v", 0);
                now.insert(one, ());
            } else {
                let end = one + random.below(60);
                bed.store.delete_range(&key(one), &key(end));
                now.retain(|number, ()| !(one..end).contains(number));
            }
        }
        if step % 200 == 0 {
            ask(&bed, &mut random, compacted, bed.store.txn_revision());
        }
        if random.below(10) == 0 {
            bed.store.rollback();
            now = before;
        } else {
            bed.commit();
        }
        then.insert(bed.store.revision(), now.len());
        if step % 200 == 0 {
            ask(&bed, &mut random, compacted, bed.store.revision());
            let live = now.keys().map(|number| key(*number));
            let mut found = Vec::new();
            bed.index().visit(Keys::From(b""), |entry| {
                if !entry.record.head().tombstone {
                    found.push(entry.key());
                }
                true
            });
            assert!(live.eq(found));
        }
        if step % 1_500 == 1_499 {
            compacted = bed.store.revision() - 100;
            bed.compact(compacted);
            for (at, live) in then.range(compacted..) {
                assert_eq!(bed.index().count_at(Keys::From(b""), *at), *live, "at {at}");
            }
        }
    }
}

#[test]
fn a_count_looks_at_few_keys_now_and_a_while_ago() {
    let mut bed = Bed::default();
    for number in 0..50_000 {
        bed.store.put(&key(number), b"v", 0);
        bed.commit();
    }
    let (before, all) = (bed.store.revision(), (key(7), key(49_990)));
    for number in 0..TURNS as u64 / 4 {
        bed.store.delete_range(&key(25_000 + number), b"");
        bed.commit();
    }
    let (reopened, _) = Store::open(Arc::clone(&bed.backend) as Arc<dyn Backend>).unwrap();
    let after = bed.store.revision();
    let range = (&all.0[..], Some(&all.1[..]));
    assert!(bed.looked(range, after) < 2 * BLOCK_KEYS);
    assert!(bed.looked(range, before) < 3 * BLOCK_KEYS);
    bed.store = reopened;
    assert!(bed.looked(range, after) < 2 * BLOCK_KEYS);
    assert!(bed.looked(range, before) < 3 * BLOCK_KEYS);
}

#[test]
fn blocks_go_with_their_keys() {
    let mut bed = Bed::default();
    for number in 0..20_000 {
        bed.store.put(&key(number), b"v", 0);
        bed.commit();
    }
    let blocks = |bed: &Bed| bed.index().blocks.load().len();
    assert!(blocks(&bed) > 20_000 / BLOCK_KEYS);
    bed.store.delete_range(b"", &[0]);
    bed.commit();
    bed.store.put(b"k", b"v", 0);
    bed.commit();
    bed.compact(bed.store.revision());
    assert_eq!(blocks(&bed), 1);
    assert_eq!(bed.index().count_at(Keys::From(b""), bed.store.revision()), 1);
}

#[test]
fn a_key_takes_few_bytes() {
    let mut bed = Bed::default();
    let name =
        |number: u64| format!("/registry/pods/namespace-{:03}/pod-{number:08}", number % 100);
    for number in 0..100_000 {
        bed.store.put(name(number * 7 % 100_000).as_bytes(), &[b'v'; 300], 0);
        bed.commit();
    }
    let bytes: usize = bed
        .index()
        .blocks
        .load()
        .iter()
        .flat_map(|block| {
            let places = block.places.load_full();
            let leaf = |place: &Arc<Place>| place.leaf.load().memory() + size_of::<Place>() + 64;
            places.iter().map(leaf).collect::<Vec<_>>()
        })
        .sum();
    assert!(bytes < 40 * 100_000, "{bytes}");
}
