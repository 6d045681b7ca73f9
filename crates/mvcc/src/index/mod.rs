//! The key index: all keys in order, each with its versions. Keys are packed into leaves, and
//! leaves stand in blocks, which know how many of their keys live. One thread writes, by putting
//! another leaf or block into the place of one; readers take no lock.
//!
//! A reader may hold a leaf or a block whose place another has taken since. It has all that was
//! published when the reader began, which asks for no later revision.

mod builder;
mod leaf;
mod live_counts;
mod parts;
mod record;
#[cfg(test)]
mod tests;

pub(crate) use builder::Filling;
pub(crate) use leaf::Entry;
pub(crate) use record::{Head, Record, Versions};

use crate::version_chain::{KeyVersion, Older};
use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use leaf::{LEAF_BYTES_MAX, Leaf};
use live_counts::Turns;
use parts::{Part, Parts};
use std::ops::Range;
use std::sync::Arc;

/// Leaves of a block. One more cuts it into two; neighbours that have half as many together become
/// one.
const LEAVES_MAX: usize = 16;

/// The place of a leaf, which holds the keys from one on, up to the next place's.
#[derive(Debug)]
struct Place {
    from: Bytes,
    leaf: ArcSwap<Leaf>,
}

/// Places that follow each other.
#[derive(Debug)]
struct Block {
    from: Bytes,
    places: ArcSwap<Parts<Place>>,
    turns: Turns,
}

impl Part for Place {
    fn from(&self) -> &Bytes {
        &self.from
    }
}

impl Part for Block {
    fn from(&self) -> &Bytes {
        &self.from
    }
}

/// Two neighbours, one of them at a place, by the position of the first.
fn pairs(at: usize, len: usize) -> impl Iterator<Item = usize> {
    [Some(at), at.checked_sub(1)].into_iter().flatten().filter(move |first| first + 1 < len)
}

impl Place {
    fn new(from: Bytes, leaf: Leaf) -> Arc<Self> {
        Arc::new(Self { from, leaf: ArcSwap::from_pointee(leaf) })
    }
}

impl Block {
    fn new(places: Parts<Place>) -> Arc<Self> {
        let (mut since, mut live) = (0, 0);
        for place in places.iter() {
            for entry in place.leaf.load().all() {
                let (is_live, turned) = entry.record.life();
                live += usize::from(is_live);
                since = since.max(turned);
            }
        }
        let from = places[0].from.clone();
        Arc::new(Self {
            from,
            places: ArcSwap::from_pointee(places),
            turns: Turns::new(since, live),
        })
    }
}

/// All keys in order.
#[derive(Debug)]
pub(crate) struct Index {
    blocks: ArcSwap<Parts<Block>>,
}

impl Default for Index {
    fn default() -> Self {
        Filling::default().finish()
    }
}

/// The way to a key.
struct Path {
    blocks: Guard<Arc<Parts<Block>>>,
    block: usize,
    places: Guard<Arc<Parts<Place>>>,
    place: usize,
    leaf: Guard<Arc<Leaf>>,
    /// Where the leaf has it, or would have it.
    found: Result<usize, usize>,
}

impl Path {
    fn record(&self) -> Option<Record<'_>> {
        self.found.ok().map(|at| self.leaf.entry(at).record)
    }
}

/// The keys of a leaf from one on.
pub(crate) struct Neighbours {
    path: Path,
    next: Option<Bytes>,
}

impl Neighbours {
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let leaf = &self.path.leaf;
        leaf.entries(self.path.found.unwrap_or_else(|at| at)..leaf.len())
    }

    /// Where the next leaf begins.
    pub(crate) fn next(&self) -> Option<&Bytes> {
        self.next.as_ref()
    }
}

/// A half-open range of keys, in etcd's notation of `range_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys<'a> {
    One(&'a [u8]),
    From(&'a [u8]),
    /// From the first, up to and without the second; empty if they are in the wrong order.
    Between(&'a [u8], &'a [u8]),
}

impl<'a> Keys<'a> {
    /// Empty `range_end`: one key; a zero byte: to the end.
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::One(key),
            [0] => Self::From(key),
            end => Self::Between(key, end),
        }
    }
}

/// From a key up to and without the second, or to the end.
type Span<'a> = (&'a [u8], Option<&'a [u8]>);

impl Index {
    fn path(&self, key: &[u8]) -> Path {
        let blocks = self.blocks.load();
        let block = blocks.position(key);
        let places = blocks[block].places.load();
        let place = places.position(key);
        let leaf = places[place].leaf.load();
        let found = leaf.find(key);
        Path { blocks, block, places, place, leaf, found }
    }

    /// The newest version of a key, published or not.
    pub(crate) fn head(&self, key: &[u8]) -> Option<Head> {
        self.path(key).record().map(Record::head)
    }

    /// The newest version of a key with `main <= at`.
    pub(crate) fn find(&self, key: &[u8], at: i64) -> Option<KeyVersion> {
        self.path(key).record()?.find(at)
    }

    /// [`Index::find`], and whether that is the key's only version.
    pub(crate) fn find_only(&self, key: &[u8], at: i64) -> Option<(KeyVersion, bool)> {
        let path = self.path(key);
        let record = path.record()?;
        Some((record.find(at)?, record.is_single()))
    }

    /// The keys that lie in a leaf with this one, from it on.
    pub(crate) fn leaf(&self, key: &[u8]) -> Neighbours {
        let path = self.path(key);
        let next = path.places.get(path.place + 1).map(|next| next.from.clone());
        let next = next.or_else(|| Some(path.blocks.get(path.block + 1)?.from.clone()));
        Neighbours { path, next }
    }

    /// Visits keys in order until `visit` gives false.
    pub(crate) fn visit(&self, keys: Keys<'_>, mut visit: impl FnMut(Entry<'_>) -> bool) {
        match keys {
            Keys::One(key) => {
                let path = self.path(key);
                if let Ok(at) = path.found {
                    visit(path.leaf.entry(at));
                }
            }
            Keys::From(from) => self.walk((from, None), visit),
            Keys::Between(from, to) if from < to => self.walk((from, Some(to)), visit),
            Keys::Between(..) => {}
        }
    }

    /// The span must not be empty.
    fn walk(&self, (from, to): Span<'_>, mut visit: impl FnMut(Entry<'_>) -> bool) {
        let blocks = self.blocks.load();
        for block in &blocks[blocks.position(from)..] {
            let places = block.places.load();
            for place in &places[places.position(from)..] {
                if to.is_some_and(|to| place.from >= to) {
                    return;
                }
                let leaf = place.leaf.load();
                let end = to.map_or(leaf.len(), |to| leaf.position(to));
                if !leaf.entries(leaf.position(from)..end).all(&mut visit) {
                    return;
                }
            }
        }
    }

    /// Visits the versions visible at a revision, in key order, until `visit` gives false.
    pub(crate) fn visit_at(
        &self,
        keys: Keys<'_>,
        at: i64,
        mut visit: impl FnMut(KeyVersion) -> bool,
    ) {
        self.visit(keys, |entry| match entry.record.find(at) {
            Some(found) if !found.tombstone => visit(found),
            _ => true,
        });
    }

    /// How many keys of a range live at a revision that was published before the call.
    pub(crate) fn count_at(&self, keys: Keys<'_>, at: i64) -> usize {
        let look = |span: Span<'_>| {
            let mut live = 0;
            self.walk(span, |entry| {
                live += usize::from(entry.record.find(at).is_some_and(|found| !found.tombstone));
                true
            });
            live
        };
        match keys {
            Keys::One(key) => usize::from(self.find(key, at).is_some_and(|found| !found.tombstone)),
            Keys::From(from) => self.count((from, None), at, look),
            Keys::Between(from, to) if from < to => self.count((from, Some(to)), at, look),
            Keys::Between(..) => 0,
        }
    }

    /// `look` counts those of a part one by one: there are at most a block's at either end, and
    /// those of blocks that have changed often since.
    fn count(&self, (from, to): Span<'_>, at: i64, look: impl Fn(Span<'_>) -> usize) -> usize {
        let blocks = self.blocks.load();
        let first = blocks.position(from);
        let last = to.map_or(blocks.len() - 1, |to| blocks.position(to));
        let of_block = |index: usize| {
            let block = &blocks[index];
            // Those in between are whole, and their keys lie anywhere in memory.
            let is_whole = (index > first || block.from >= from) && (index < last || to.is_none());
            is_whole.then(|| block.turns.at(at)).flatten().unwrap_or_else(|| {
                let end = if index < last { Some(&blocks[index + 1].from[..]) } else { to };
                let from = from.max(&block.from);
                if end == Some(from) { 0 } else { look((from, end)) }
            })
        };
        (first..=last).map(of_block).sum()
    }

    /// Whether any key exists at a revision, or was deleted exactly there if `or_deleted`.
    pub(crate) fn any_at(&self, at: i64, or_deleted: bool) -> bool {
        let is_one =
            |found: KeyVersion| !found.tombstone || or_deleted && found.revision.main == at;
        let mut any = false;
        self.walk((&[], None), |entry| {
            any = entry.record.find(at).is_some_and(is_one);
            !any
        });
        any
    }

    /// Takes the keys of another one in the place of its own. Writer only.
    pub(crate) fn replace(&self, other: &Index) {
        self.blocks.store(other.blocks.load_full());
    }

    /// Gives a key a version unless it has that, or a newer one. The deletion of a key that is not
    /// there is passed over. Writer only.
    pub(crate) fn learn(&self, key: &[u8], head: Head) {
        let path = self.path(key);
        match path.record() {
            None if head.tombstone => {}
            None => self.put(&path, key, Some(Versions::new(head).record())),
            Some(before) if before.head().revision >= head.revision => {}
            Some(before) => self.put(&path, key, Some(before.pushed(head).record())),
        }
    }

    /// Gives a key another newest version, which `next` makes from the one before, and gives back
    /// what there was. Writer only.
    pub(crate) fn push(
        &self,
        key: &[u8],
        next: impl FnOnce(Option<Head>) -> Head,
    ) -> Option<Versions> {
        let path = self.path(key);
        let before = path.record();
        let head = next(before.map(Record::head));
        let versions = before.map_or_else(|| Versions::new(head), |before| before.pushed(head));
        let before = before.map(Record::to_versions);
        self.put(&path, key, Some(versions.record()));
        before
    }

    /// Gives a key back what it had before the open transaction changed it. Writer only.
    pub(crate) fn take_back(&self, key: &[u8], before: Option<&Versions>) {
        self.put(&self.path(key), key, before.map(Versions::record));
    }

    /// Drops the versions of a key that a compaction at `at` makes unreachable; the newest one with
    /// `main <= at` stays if `keep`. Writer only. Gives what was cut off, if that may be much.
    pub(crate) fn trim(&self, key: &[u8], at: i64, keep: bool) -> Option<Arc<Older>> {
        let path = self.path(key);
        let before = path.record()?;
        if keep && before.is_single() {
            return None;
        }
        let left = before.trimmed(at, keep);
        self.put(&path, key, left.as_ref().map(Versions::record));
        before.older.cloned()
    }

    /// Gives a key other versions, or takes it out.
    fn put(&self, path: &Path, key: &[u8], record: Option<Record<'_>>) {
        let heads = [path.record(), record].map(|record| record.map(Record::head));
        let [before, now] = heads.map(|head| head.is_some_and(|head| !head.tombstone));
        let block = &path.blocks[path.block];
        if before != now {
            // If an open transaction is taken back, the one before is the newer.
            let revision = heads.iter().flatten().map(|head| head.revision.main).max();
            block.turns.turn(revision.unwrap_or_default(), isize::from(now) - isize::from(before));
        }
        let leaf = path.leaf.with(path.found, key, record);
        let (places, at) = (&path.places, path.place);
        if leaf.is_large() {
            let halves = leaf.halves(path.found.unwrap_or_else(|at| at));
            let middle = halves[1].entry(0).key();
            let from = [places[at].from.clone(), middle].into_iter();
            let halves: Vec<_> =
                from.zip(halves).map(|(from, leaf)| Place::new(from, leaf)).collect();
            return self.exchange(path, at..at + 1, &halves);
        }
        if leaf.bytes() < path.leaf.bytes() {
            for first in pairs(at, places.len()) {
                let other = places[2 * first + 1 - at].leaf.load();
                if leaf.len() > 0 && leaf.bytes() + other.bytes() > LEAF_BYTES_MAX / 2 {
                    continue;
                }
                let pair = if first == at { [&leaf, &**other] } else { [&**other, &leaf] };
                let entries: Vec<_> = pair.into_iter().flat_map(Leaf::all).collect();
                let joined = Place::new(places[first].from.clone(), Leaf::of(&entries));
                return self.exchange(path, first..first + 2, &[joined]);
            }
        }
        places[at].leaf.store(Arc::new(leaf));
    }

    /// Puts other places into those of some.
    fn exchange(&self, path: &Path, gone: Range<usize>, new: &[Arc<Place>]) {
        let (is_last, is_fewer) = (gone.end == path.places.len(), new.len() < gone.len());
        let places = path.places.with(gone, new);
        let (blocks, at) = (&path.blocks, path.block);
        let put = |gone: Range<usize>, new: &[Arc<Block>]| {
            self.blocks.store(Arc::new(blocks.with(gone, new)));
        };
        if places.len() > LEAVES_MAX {
            // As with leaves: behind the last key others will follow.
            let middle = if is_last { LEAVES_MAX } else { LEAVES_MAX / 2 };
            let halves = [&places[..middle], &places[middle..]];
            return put(at..at + 1, &halves.map(|half| Block::new(Parts::new(half.to_vec()))));
        }
        if is_fewer {
            for first in pairs(at, blocks.len()) {
                let other = blocks[2 * first + 1 - at].places.load();
                if places.len() + other.len() <= LEAVES_MAX / 2 {
                    let pair = if first == at { [&places, &**other] } else { [&**other, &places] };
                    let joined = Parts::new(pair.map(|places| &**places).concat());
                    return put(first..first + 2, &[Block::new(joined)]);
                }
            }
        }
        blocks[at].places.store(Arc::new(places));
    }
}
