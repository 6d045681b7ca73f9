//! Some keys that follow each other, packed with their versions. A leaf never changes: who writes
//! puts another into its place, and readers go on with the one that they have.

use super::record::Record;
use crate::version_chain::Older;
use bytes::Bytes;
use rusd_base::varint::{put_varint, take_varint, varint_len};
use std::ops::Range;
use std::sync::Arc;

/// Bytes of a leaf, which each change of a key copies. One more cuts it into two, unless a single
/// key takes so much.
pub(super) const LEAF_BYTES_MAX: usize = 2048;

#[derive(Debug)]
pub(super) struct Leaf {
    /// What all keys begin with. Then for each the length of the rest of it, that rest, and its
    /// versions.
    bytes: Box<[u8]>,
    /// Where in that each key's part begins, and where the last one ends.
    places: Box<[u32]>,
    /// Versions that are not packed here, with the position of their key.
    older: Box<[(u32, Arc<Older>)]>,
}

/// A key of the index with its versions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    /// What it has in common with its neighbours, and the rest.
    key: [&'a [u8]; 2],
    pub(crate) record: Record<'a>,
}

impl<'a> Entry<'a> {
    pub(crate) fn new(key: &'a [u8], record: Record<'a>) -> Self {
        Self { key: [key, &[]], record }
    }

    pub(crate) fn key(self) -> Bytes {
        self.key.concat().into()
    }

    /// What it has in common with its neighbours, and the rest.
    pub(crate) fn parts(self) -> [&'a [u8]; 2] {
        self.key
    }

    pub(crate) fn key_len(self) -> usize {
        self.key[0].len() + self.key[1].len()
    }

    /// The key from a place on.
    fn from(self, at: usize) -> [&'a [u8]; 2] {
        let [start, rest] = self.key;
        match start.split_at_checked(at) {
            Some((_, start)) => [start, rest],
            None => [&[], &rest[at - start.len()..]],
        }
    }

    /// How many bytes two keys begin with alike.
    fn common(self, other: Self) -> usize {
        let bytes = |entry: Self| entry.key.into_iter().flatten();
        bytes(self).zip(bytes(other)).take_while(|(a, b)| a == b).count()
    }
}

impl Default for Leaf {
    fn default() -> Self {
        Draft::new(&[]).finish()
    }
}

/// A leaf that is being filled, in the order of the keys.
struct Draft {
    bytes: Vec<u8>,
    places: Vec<u32>,
    older: Vec<(u32, Arc<Older>)>,
}

impl Draft {
    fn new(common: &[u8]) -> Self {
        Self { bytes: common.to_vec(), places: vec![place(common.len())], older: Vec::new() }
    }

    fn add(&mut self, key: [&[u8]; 2], record: Record<'_>) {
        put_varint(&mut self.bytes, (key[0].len() + key[1].len()) as u64);
        for part in [key[0], key[1], record.packed] {
            self.bytes.extend_from_slice(part);
        }
        if let Some(older) = record.older {
            self.older.push((place(self.places.len() - 1), Arc::clone(older)));
        }
        self.places.push(place(self.bytes.len()));
    }

    fn finish(self) -> Leaf {
        let Self { bytes, places, older } = self;
        Leaf { bytes: bytes.into(), places: places.into(), older: older.into() }
    }
}

/// A few requests' worth of bytes at most.
fn place(at: usize) -> u32 {
    u32::try_from(at).expect("a leaf is no larger than some keys")
}

impl Leaf {
    /// A leaf of these, which are in order.
    pub(super) fn of(entries: &[Entry<'_>]) -> Self {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Self::default();
        };
        let common = first.common(*last);
        let mut draft = Draft::new(&first.key()[..common]);
        entries.iter().for_each(|entry| draft.add(entry.from(common), entry.record));
        draft.finish()
    }

    pub(super) fn len(&self) -> usize {
        self.places.len() - 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>()
            + self.bytes.len()
            + size_of_val(&*self.places)
            + size_of_val(&*self.older)
    }

    fn common(&self) -> &[u8] {
        &self.bytes[..self.places[0] as usize]
    }

    /// The rest of a key, and its packed versions.
    fn part(&self, at: usize) -> (&[u8], &[u8]) {
        let mut part = &self.bytes[self.places[at] as usize..self.places[at + 1] as usize];
        let len = take_varint(&mut part).unwrap_or_default() as usize;
        part.split_at(len)
    }

    pub(super) fn entry(&self, at: usize) -> Entry<'_> {
        let (rest, packed) = self.part(at);
        let older = match &self.older[..] {
            [] => None,
            some => some.iter().find(|(of, _)| *of as usize == at).map(|(_, older)| older),
        };
        Entry { key: [self.common(), rest], record: Record { packed, older } }
    }

    pub(super) fn entries(&self, range: Range<usize>) -> impl Iterator<Item = Entry<'_>> {
        range.map(|at| self.entry(at))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Entry<'_>> {
        self.entries(0..self.len())
    }

    /// Where a key is, or where it would be.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let common = self.common();
        let Some(rest) = key.strip_prefix(common) else {
            return Err(if key < common { 0 } else { self.len() });
        };
        let (mut from, mut to) = (0, self.len());
        while from < to {
            let middle = usize::midpoint(from, to);
            match self.part(middle).0.cmp(rest) {
                std::cmp::Ordering::Less => from = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => to = middle,
            }
        }
        Err(from)
    }

    /// The first key that is not before this one.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.find(key).unwrap_or_else(|at| at)
    }

    /// The leaf with other versions of a key, or without it. `found` is where it is or would be.
    pub(super) fn with(
        &self,
        found: Result<usize, usize>,
        key: &[u8],
        record: Option<Record<'_>>,
    ) -> Self {
        let (at, gone) = found.map_or_else(|at| (at, 0), |at| (at, 1));
        let Some(rest) = key.strip_prefix(self.common()) else {
            let new = record.map(|record| Entry::new(key, record));
            let after = self.entries(at..self.len());
            let entries: Vec<_> = self.entries(0..at).chain(new).chain(after).collect();
            return Self::of(&entries);
        };
        let (from, to) = (self.places[at] as usize, self.places[at + gone] as usize);
        let more = record
            .map_or(0, |record| varint_len(rest.len() as u64) + rest.len() + record.packed.len());
        let mut bytes = Vec::with_capacity(self.bytes.len() - (to - from) + more);
        bytes.extend_from_slice(&self.bytes[..from]);
        if let Some(record) = record {
            put_varint(&mut bytes, rest.len() as u64);
            bytes.extend_from_slice(rest);
            bytes.extend_from_slice(record.packed);
        }
        let end = bytes.len();
        bytes.extend_from_slice(&self.bytes[to..]);

        let new = usize::from(record.is_some());
        let mut places = Vec::with_capacity(self.places.len() - gone + new);
        places.extend_from_slice(&self.places[..at]);
        places.extend(record.map(|_| place(from)));
        places.extend(self.places[at + gone..].iter().map(|old| place(*old as usize + end - to)));

        let older = match (&self.older[..], record.and_then(|record| record.older)) {
            ([], None) => Box::default(),
            (others, own) => {
                let own = own.map(|own| (place(at), Arc::clone(own)));
                let others = others.iter().filter(|(of, _)| gone == 0 || *of as usize != at);
                let moved = others.map(|(of, older)| match *of as usize {
                    before if before < at => (*of, Arc::clone(older)),
                    after => (place(after + new - gone), Arc::clone(older)),
                });
                moved.chain(own).collect()
            }
        };
        Self { bytes: bytes.into(), places: places.into(), older }
    }

    /// Whether it is to be cut into two.
    pub(super) fn is_large(&self) -> bool {
        self.bytes() > LEAF_BYTES_MAX && self.len() > 1
    }

    /// Two leaves of it. `changed` is the position of what made it too large: behind the last key
    /// others will follow, so that only that one leaves.
    pub(super) fn halves(&self, changed: usize) -> [Self; 2] {
        let half = place(self.bytes() / 2);
        let middle = match self.len() - 1 {
            last if changed == last => last,
            last => self.places.partition_point(|place| *place < half).clamp(1, last),
        };
        [0..middle, middle..self.len()].map(|part| {
            let entries: Vec<_> = self.entries(part).collect();
            Self::of(&entries)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::{Head, Versions};
    use super::*;
    use rusd_base::ids::Revision;
    use rusd_testkit::TestRng;
    use std::collections::BTreeMap;

    fn versions(random: &mut TestRng, main: i64) -> Versions {
        let revision = |main| Revision { main, sub: 0 };
        let first = Versions::new(Head::tombstone(revision(main)));
        // Some have so many that they do not fit beside the newest.
        let more = if random.below(20) == 0 { 300 } else { random.below(3) as i64 };
        (1..=more).fold(first, |versions, at| {
            versions.record().pushed(Head::tombstone(revision(main + at)))
        })
    }

    fn shown(entry: Entry<'_>) -> (Vec<u8>, Vec<i64>) {
        let mut revisions = Vec::new();
        entry.record.each(|version| revisions.push(version.revision.main));
        (entry.key().to_vec(), revisions)
    }

    #[test]
    fn a_leaf_is_an_ordered_map() {
        let mut random = TestRng::new(11);
        for prefix in [&b""[..], b"/registry/pods/", &[0xff; 3]] {
            let (mut leaf, mut map) = (Leaf::default(), BTreeMap::new());
            for main in 1..3_000 {
                let letters = (0..random.below(5)).map(|_| [0, 1, 0xff][random.below(3) as usize]);
                let key = [prefix, &letters.collect::<Vec<u8>>()].concat();
                let found = leaf.find(&key);
                assert_eq!(found.is_ok(), map.contains_key(&key), "{key:?}");
                let before = map.range(..key.clone()).count();
                assert_eq!(found.unwrap_or_else(|at| at), before);
                let new = (random.below(3) > 0).then(|| versions(&mut random, main * 1_000));
                leaf = leaf.with(found, &key, new.as_ref().map(Versions::record));
                match new {
                    Some(new) => drop(map.insert(key, new)),
                    None => drop(map.remove(&key)),
                }
                let expected = map.iter().map(|(key, new)| shown(Entry::new(key, new.record())));
                assert!(leaf.all().map(shown).eq(expected));
                if leaf.len() > 1 {
                    let changed = random.below(leaf.len() as u64) as usize;
                    let halves = leaf.halves(changed);
                    assert!(halves.iter().all(|half| half.len() > 0));
                    let joined: Vec<_> = halves.iter().flat_map(Leaf::all).collect();
                    leaf = Leaf::of(&joined);
                    assert_eq!(leaf.len(), map.len());
                }
            }
        }
    }
}
