//! The keys of a store that is being opened. Revisions come in their order, and keys in none: a
//! search of the index for each would cost most of a start.

use crate::index::{Filling, Head, Index, Versions};
use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use std::hash::BuildHasher as _;

#[derive(Default)]
pub(super) struct Gathered {
    /// In the order in which they came.
    keys: Vec<(Bytes, Versions)>,
    /// Half of each key's hash, and its place in `keys`: a table that grows looks at no key.
    places: HashTable<(u32, u32)>,
    hashes: RandomState,
}

impl Gathered {
    /// Takes a version that is newer than all that the key has. The deletion of a key that has none
    /// is passed over: its other versions are compacted.
    pub(super) fn push(&mut self, key: &[u8], head: Head) {
        let half = self.hashes.hash_one(key) as u32;
        let is_it = |(other, at): &(u32, u32)| *other == half && self.keys[*at as usize].0 == key;
        if let Some((_, at)) = self.places.find(whole(half), is_it) {
            let versions = &mut self.keys[*at as usize].1;
            *versions = versions.record().pushed(head);
        } else if !head.tombstone {
            let place = u32::try_from(self.keys.len()).expect("the memory has no room for so many");
            self.places.insert_unique(whole(half), (half, place), |(half, _)| whole(*half));
            self.keys.push((Bytes::copy_from_slice(key), Versions::new(head)));
        }
    }

    /// The index of all keys.
    pub(super) fn index(self) -> Index {
        let mut filling = Filling::default();
        self.in_order().for_each(|(key, versions)| filling.add(&key, versions.record()));
        filling.finish()
    }

    fn in_order(self) -> impl Iterator<Item = (Bytes, Versions)> {
        let Gathered { mut keys, places, .. } = self;
        drop(places);
        let common = common(&keys);
        // What is compared lies side by side; most keys differ in it.
        let mut order: Vec<([u64; 2], u32)> =
            keys.iter().zip(0..).map(|((key, _), at)| (leading(&key[common..]), at)).collect();
        order.sort_unstable_by(|(a, a_at), (b, b_at)| {
            a.cmp(b).then_with(|| keys[*a_at as usize].0.cmp(&keys[*b_at as usize].0))
        });
        order.into_iter().map(move |(_, at)| std::mem::take(&mut keys[at as usize]))
    }
}

/// A hash of 64 bits, of which the table uses both ends.
fn whole(half: u32) -> u64 {
    u64::from(half) << 32 | u64::from(half)
}

/// How many bytes all keys begin with alike.
fn common(keys: &[(Bytes, Versions)]) -> usize {
    let Some((first, _)) = keys.first() else { return 0 };
    keys.iter().fold(first.len(), |common, (key, _)| {
        first[..common].iter().zip(&key[..]).take_while(|(a, b)| a == b).count()
    })
}

/// The first 16 bytes, filled with zeros, which are in order as the keys are.
fn leading(key: &[u8]) -> [u64; 2] {
    let mut bytes = [0; 16];
    let len = key.len().min(bytes.len());
    bytes[..len].copy_from_slice(&key[..len]);
    let [first, second] = [0, 8].map(|at| bytes[at..].first_chunk().copied().unwrap_or_default());
    [u64::from_be_bytes(first), u64::from_be_bytes(second)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_base::ids::Revision;
    use rusd_testkit::TestRng;
    use std::collections::BTreeMap;

    fn head(main: i64) -> Head {
        let (revision, tombstone, bytes) = (Revision { main, sub: 0 }, false, 1);
        Head { revision, create_revision: main, version: 1, tombstone, bytes, lease: 0 }
    }

    #[test]
    fn keys_come_out_in_order_whatever_they_share() {
        let mut random = TestRng::new(7);
        for prefix in [&b""[..], b"/registry/pods/kube-system/", &[0; 20], &[0xff; 3]] {
            let (mut gathered, mut all) = (Gathered::default(), BTreeMap::new());
            for main in 0..3_000 {
                // Few letters, zeros among them: many keys begin with others.
                let letters =
                    (0..random.below(22)).map(|_| [0, 1, 0x7f, 0xff][random.below(4) as usize]);
                let key = [prefix, &letters.collect::<Vec<u8>>()].concat();
                if random.below(4) == 0 {
                    gathered.push(&key, Head::tombstone(Revision { main, sub: 0 }));
                    all.entry(key).and_modify(|newest| *newest = main);
                } else {
                    gathered.push(&key, head(main));
                    all.insert(key, main);
                }
            }
            let found = gathered
                .in_order()
                .map(|(key, versions)| (key.to_vec(), versions.record().head().revision.main));
            assert!(found.eq(all));
        }
        assert_eq!(Gathered::default().in_order().count(), 0);
    }
}
