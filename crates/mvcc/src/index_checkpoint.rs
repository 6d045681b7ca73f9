//! The key index as it is kept on the disk, so that a start need not look at every row. It is in
//! parts: the first has all keys, and each other one those that have changed since the part before
//! it was begun.
//!
//! A part is written while the store changes: of some keys it has versions that came later than its
//! beginning. A start goes on with the rows from there, and passes over what a key has already. So
//! no row after a part's beginning may be missing: the parts are of no use once a compaction has
//! passed the beginning of the newest. A key that a compaction drops from the index is in no later
//! part either, so none is added once that has begun beyond the beginning of the one before.

use crate::backend::{BackendError, Label, Part, Piece};
use crate::contents::{Contents, IndexCheckpoint};
use crate::index::{Entry, Filling, Index, Record};
use crate::read::Reader;
use crate::row::{put_sized, sized};
use crate::version_chain::Older;
use bytes::Bytes;
use rusd_base::varint::{put_varint, take_varint};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Raised when a start reads in another way what a part holds: parts of other formats do not count.
const FORMAT: i64 = 1;
/// Keys from which on a start takes long enough.
const KEYS_MIN: u64 = 50_000;
/// A part is due when a start would have so many changes to read, or one for so many keys.
const CHANGES_MIN: u64 = 50_000;
const KEYS_PER_CHANGE: u64 = 32;
/// A key and its versions in a first part, about.
const KEY_BYTES: u64 = 32;
/// Parts that a start puts together at most. Then, or when the others are as large as half of the
/// first, there is a new first one.
const PARTS_MAX: usize = 12;
/// Bytes after which a piece ends.
const PIECE_BYTES: usize = 1024 * 1024;
/// Looks at a leaf that somebody writes to, before others get a turn.
const LOOKS_MAX: usize = 100;

/// A part that is worth its bytes.
#[derive(Clone, Copy, Debug)]
pub struct Due {
    since: i64,
    /// What it takes on the disk, about.
    pub bytes: u64,
}

/// What a part says of itself: it has the keys that have changed since a revision (0: all), goes on
/// from another, and has no version behind a third.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reach {
    since: i64,
    from: i64,
    through: i64,
}

impl Reach {
    fn label(self) -> Label {
        [FORMAT, self.since, self.from, self.through].map(i64::to_be_bytes)
    }

    /// None for another format.
    fn of(label: Label) -> Option<Self> {
        let [format, since, from, through] = label.map(i64::from_be_bytes);
        (format == FORMAT).then_some(Self { since, from, through })
    }
}

impl Reader {
    /// Whether a start would go on from a saved index. Right after one, whether it did.
    pub fn has_saved_index(&self) -> bool {
        self.shared().has_usable_parts()
    }

    /// Whether a start would gain enough from another part. `is_late` if the newest one is old.
    pub fn index_due(&self, is_late: bool) -> Option<Due> {
        let shared = self.shared();
        let (keys, changes) = shared.gain();
        let is_behind = changes >= CHANGES_MIN.max(keys / KEYS_PER_CHANGE);
        let is_wanted = changes > 0 && (is_late || is_behind);
        let is_due = keys >= KEYS_MIN && (is_wanted || !shared.has_usable_parts());
        is_due.then(|| self.next_part())
    }

    /// Whether a compaction is scheduled that makes the saved index useless, unless a small part
    /// is added before it begins. Otherwise a whole new index would have to be saved.
    pub fn needs_index_part_before_compaction(&self) -> bool {
        !self.shared().has_usable_parts() && self.index_due(false).is_some_and(|due| due.since > 0)
    }

    /// The part that comes next, however little a start gains by it.
    pub fn next_part(&self) -> Due {
        let shared = self.shared();
        let (saved, (keys, changes)) = (shared.saved.load(), shared.gain());
        let is_added = saved.parts > 0
            && saved.parts < PARTS_MAX
            && saved.others <= saved.first / 2
            && shared.purged.load(Ordering::SeqCst) <= saved.from;
        match is_added {
            true => Due { since: saved.from, bytes: changes.min(keys) * KEY_BYTES },
            false => Due { since: 0, bytes: keys * KEY_BYTES },
        }
    }

    /// Deletes the saved index, if there is one. The next start then reads all rows.
    pub fn drop_saved_index(&self) {
        let shared = self.shared();
        if shared.saved.load().parts > 0 {
            shared.saved.store(Arc::default());
            shared.backend.drop_parts();
        }
    }

    /// Saves a part. `pace` is asked before each piece whether to go on. Gives its bytes; 0 if it
    /// came to nothing.
    pub fn save_index(
        &self,
        due: Due,
        mut pace: impl FnMut() -> bool,
    ) -> Result<u64, BackendError> {
        // Not a guard: it is held for long.
        let shared = Arc::clone(&self.shared());
        let (from, changes) = (shared.revision.load(Ordering::Acquire), shared.changes());
        let since = due.since;
        if from <= since {
            return Ok(0);
        }
        let mut next = Some(Bytes::new());
        let bytes = shared.backend.keep_part(since == 0, &mut || {
            if !pace() || since > 0 && shared.purged.load(Ordering::SeqCst) > since {
                return Piece::Void;
            }
            match &mut next {
                Some(key) => piece(&shared, since, key).map_or(Piece::Later, |(piece, after)| {
                    next = after;
                    Piece::Bytes(piece)
                }),
                None => {
                    let through = shared.revision.load(Ordering::Acquire);
                    Piece::End(Reach { since, from, through }.label())
                }
            }
        })?;
        if bytes > 0 {
            let before =
                if since == 0 { IndexCheckpoint::default() } else { **shared.saved.load() };
            let (first, others) = match since {
                0 => (bytes, 0),
                _ => (before.first, before.others + bytes),
            };
            let saved = IndexCheckpoint { parts: before.parts + 1, from, first, others, changes };
            shared.saved.store(Arc::new(saved));
        }
        Ok(bytes)
    }
}

impl Contents {
    /// Whether a start would find a saved index that it can go on from.
    fn has_usable_parts(&self) -> bool {
        let saved = self.saved.load();
        saved.parts > 0 && self.compact_revision() <= saved.from
    }

    fn changes(&self) -> u64 {
        self.counts.puts() + self.counts.deletes()
    }

    /// The live keys, and the changes that no part has.
    fn gain(&self) -> (u64, u64) {
        let keys = u64::try_from(self.counts.keys()).unwrap_or_default();
        (keys, self.changes().saturating_sub(self.saved.load().changes))
    }
}

/// The keys from one on that have changed since a revision, as far as they fit into a piece, and
/// where the next one begins. None while somebody writes to the first of them.
fn piece(shared: &Contents, since: i64, key: &Bytes) -> Option<(Vec<u8>, Option<Bytes>)> {
    let mut piece = Vec::new();
    let (mut next, mut looks) = (Some(key.clone()), 0);
    while let Some(key) = next.as_ref().filter(|_| piece.len() < PIECE_BYTES) {
        // IMPORTANT: in this order. What is in the leaf and was published before is there for good;
        // what an open transaction has made may be taken back.
        let published = shared.revision.load(Ordering::Acquire);
        let len = piece.len();
        match put_leaf(&mut piece, &shared.index, key, since, published) {
            Ok(after) => (next, looks) = (after, 0),
            Err(Unpublished) => {
                piece.truncate(len);
                looks += 1;
                if looks == LOOKS_MAX {
                    return (len > 0).then_some((piece, next));
                }
            }
        }
    }
    Some((piece, next))
}

/// An open transaction has changed a key.
struct Unpublished;

/// Adds those of the leaf that has a key, from that one on: what they begin with, their number, and
/// for each the rest of the key and its versions. Gives where the next leaf begins.
fn put_leaf(
    piece: &mut Vec<u8>,
    index: &Index,
    key: &[u8],
    since: i64,
    published: i64,
) -> Result<Option<Bytes>, Unpublished> {
    let leaf = index.leaf(key);
    let main = |entry: &Entry<'_>| entry.record.head().revision.main;
    let changed = || leaf.entries().filter(|entry| main(entry) > since);
    if changed().any(|entry| main(&entry) > published) {
        return Err(Unpublished);
    }
    if let Some(first) = changed().next() {
        put_sized(piece, first.parts()[0]);
        put_varint(piece, changed().count() as u64);
    }
    for entry in changed() {
        put_sized(piece, entry.parts()[1]);
        entry.record.write(piece);
    }
    Ok(leaf.next().cloned())
}

/// Takes the parts that are of use, in which no more than `compacted` is compacted: all keys as
/// they have them, in order, and what they reach.
pub(super) fn read(parts: Vec<Part>, compacted: i64) -> Option<(Merged, IndexCheckpoint, i64)> {
    let mut reached: Option<(Reach, IndexCheckpoint)> = None;
    let mut taken = Vec::new();
    for part in parts {
        let Some(reach) = Reach::of(part.label) else { continue };
        let (first, others, parts) = match &reached {
            _ if reach.since == 0 => {
                taken.clear();
                (part.bytes, 0, 1)
            }
            Some((before, saved)) if before.from == reach.since => {
                (saved.first, saved.others + part.bytes, saved.parts + 1)
            }
            // One before it is missing or damaged.
            _ => continue,
        };
        taken.push(Cursor::new(part));
        let from = reach.from;
        reached = Some((reach, IndexCheckpoint { parts, from, first, others, changes: 0 }));
    }
    let (reach, saved) = reached.filter(|(reach, _)| compacted <= reach.from)?;
    Some((Merged(taken), saved, reach.through))
}

/// The keys of several parts. Where more than one has a key, the last one counts.
pub(super) struct Merged(Vec<Cursor>);

impl Merged {
    /// The index of all keys.
    pub(super) fn index(self) -> Result<Index, BackendError> {
        let Self(mut parts) = self;
        let mut filling = Filling::default();
        for part in &mut parts {
            part.advance()?;
        }
        let mut has_it = Vec::new();
        while let Some(least) = parts.iter().filter_map(Cursor::key).min() {
            has_it.clear();
            has_it.extend(parts.iter().map(|part| part.key() == Some(least)));
            if let Some(newest) = has_it.iter().rposition(|has_it| *has_it) {
                filling.add(least, parts[newest].record());
            }
            for (part, _) in parts.iter_mut().zip(&has_it).filter(|(_, has_it)| **has_it) {
                part.advance()?;
            }
        }
        Ok(filling.finish())
    }
}

/// A place in a part.
struct Cursor {
    pieces: Box<dyn Iterator<Item = Result<Vec<u8>, BackendError>>>,
    piece: Vec<u8>,
    at: usize,
    /// Keys of the leaf that are left.
    left: u64,
    /// The key here, how much of it all keys of the leaf begin with, and its versions. Empty at the
    /// end of the part.
    key: Vec<u8>,
    common: usize,
    packed: Range<usize>,
    older: Option<Arc<Older>>,
}

impl Cursor {
    fn new(part: Part) -> Self {
        let (piece, key, common, packed) = Default::default();
        Self { pieces: part.pieces, piece, at: 0, left: 0, key, common, packed, older: None }
    }

    fn key(&self) -> Option<&[u8]> {
        (!self.packed.is_empty()).then_some(&self.key)
    }

    fn record(&self) -> Record<'_> {
        Record::new(&self.piece[self.packed.clone()], self.older.as_ref())
    }

    fn advance(&mut self) -> Result<(), BackendError> {
        while self.left == 0 && self.at == self.piece.len() {
            match self.pieces.next() {
                Some(piece) => (self.piece, self.at) = (piece?, 0),
                None => {
                    self.packed = 0..0;
                    return Ok(());
                }
            }
        }
        self.read().ok_or_else(|| BackendError("a saved index is malformed".into()))
    }

    fn read(&mut self) -> Option<()> {
        let mut rest = &self.piece[self.at..];
        if self.left == 0 {
            let common = sized(&mut rest)?;
            self.key.clear();
            self.key.extend_from_slice(common);
            self.common = common.len();
            self.left = take_varint(&mut rest)?;
        }
        self.key.truncate(self.common);
        self.key.extend_from_slice(sized(&mut rest)?);
        let packed = sized(&mut rest)?;
        let end = self.piece.len() - rest.len();
        self.packed = end - packed.len()..end;
        self.older = Record::read_older(packed, sized(&mut rest)?)?;
        self.left = self.left.checked_sub(1)?;
        self.at = self.piece.len() - rest.len();
        (!packed.is_empty()).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{Backend, Bucket, RowReader as _};
    use crate::index;
    use crate::store::Store;
    use crate::testing::Bed;
    use rusd_base::ids::Revision;
    use rusd_testkit::TestRng;
    use std::ops::ControlFlow;

    /// Each with the revisions and lengths of its versions.
    type Keys = Vec<(Bytes, Vec<(Revision, u32)>)>;

    impl Bed {
        fn save(&self, since: i64) -> u64 {
            self.store.reader().save_index(Due { since, bytes: 0 }, || true).unwrap()
        }

        fn saved(&self) -> IndexCheckpoint {
            **self.store.shared.saved.load()
        }
    }

    /// All that a store knows without its rows, but for deletions of the compacted revision: a
    /// start from all rows does not find those.
    fn known(store: &Store) -> ([i64; 4], Keys) {
        let mut keys = Vec::new();
        store.shared.index.visit(index::Keys::From(&[]), |entry| {
            let mut versions = Vec::new();
            entry.record.each(|version| versions.push((version.revision, version.bytes)));
            versions.retain(|(at, bytes)| *bytes > 0 || at.main != store.compact_revision());
            if !versions.is_empty() {
                keys.push((entry.key(), versions));
            }
            true
        });
        let (live, cost) = (store.shared.counts.keys(), store.key_cost() as i64);
        ([store.revision(), store.compact_revision(), cost, live], keys)
    }

    fn open(backend: &Arc<crate::backend::MemBackend>) -> (Store, bool) {
        let (store, leased) = Store::open(Arc::clone(backend) as Arc<dyn Backend>).unwrap();
        let is_saved = store.shared.saved.load().parts > 0;
        // The same without what was saved.
        let bare = crate::backend::MemBackend::default();
        for bucket in [Bucket::Key, Bucket::Meta] {
            let mut ops = Vec::new();
            backend
                .scan(bucket, &[], None, &mut |key, row| {
                    ops.push((bucket, Bytes::copy_from_slice(key), Some(row.clone())));
                    ControlFlow::Continue(())
                })
                .unwrap();
            bare.submit(crate::backend::Batch { ops, ..Default::default() });
        }
        let (other, other_leased) = Store::open(Arc::new(bare)).unwrap();
        assert_eq!(known(&store), known(&other), "saved: {is_saved}");
        assert_eq!(leased, other_leased);
        (store, is_saved)
    }

    #[test]
    fn a_start_with_it_is_one_without_it() {
        let mut random = TestRng::new(5);
        let mut bed = Bed::default();
        let (mut used, mut starts) = (0, 0);
        for step in 0..6_000 {
            for _ in 0..=random.below(3) {
                let name = |number: u64| format!("/k/{:05}", number * 37 % 3_000);
                let key = name(random.below(3_000));
                match random.below(5) {
                    0 => drop(bed.store.delete_range(key.as_bytes(), b"")),
                    1 => drop(bed.store.delete_range(key.as_bytes(), format!("{key}~").as_bytes())),
                    _ => drop(bed.store.put(key.as_bytes(), b"v", random.below(3) as i64)),
                }
            }
            if random.below(10) == 0 {
                bed.store.rollback()
            } else {
                bed.commit()
            }
            match random.below(300) {
                0..3 => drop(bed.save(bed.saved().from)),
                3 => drop(bed.save(0)),
                4 => {
                    let behind = random.below(300) as i64;
                    let at = bed.store.revision() - behind;
                    if at > bed.store.compact_revision() {
                        bed.compact(at);
                    }
                }
                _ => {}
            }
            if step % 50 == 49 {
                let (store, is_saved) = open(&bed.backend);
                starts += 1;
                used += u64::from(is_saved);
                if random.below(4) == 0 {
                    bed.store = store;
                }
            }
        }
        assert!(used > starts / 4 && used < starts, "{used} of {starts}");
    }

    /// What a release has written, later ones read, or pass over as another format.
    #[test]
    fn a_part_that_was_written_earlier_is_read() {
        // Two keys, one of them deleted, after two transactions.
        const PIECE: &[u8] = b"\x00\x02\
            \x04/k/a\x09\x03\x00\x11\x01\x02\x00\x01\x00\x0f\x00\
            \x04/k/b\x06\x03\x01\x00\x01\x01\x12\x00";
        let part = |format: i64| Part {
            label: [format, 0, 3, 3].map(i64::to_be_bytes),
            bytes: 99,
            pieces: Box::new(std::iter::once(Ok(PIECE.to_vec()))),
        };
        assert!(read(vec![part(FORMAT + 1)], -1).is_none());
        let (merged, saved, through) = read(vec![part(1)], -1).unwrap();
        assert_eq!((saved.from, saved.parts, saved.first, through), (3, 1, 99, 3));
        let mut bed = Bed::default();
        bed.store.put(b"/k/a", b"1", 0);
        bed.store.put(b"/k/b", b"22", 7);
        bed.commit();
        bed.store.put(b"/k/a", b"333", 0);
        bed.store.delete_range(b"/k/b", b"");
        bed.commit();
        let before = known(&bed.store);
        bed.store.shared.index.replace(&merged.index().unwrap());
        assert_eq!(known(&bed.store), before);
    }
}
