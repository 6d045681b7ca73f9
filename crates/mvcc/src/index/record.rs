//! What the index knows of one key: its newest version in full, and revision and length of those
//! before it. All of that is packed into some bytes per version.

use crate::row::put_sized;
use crate::version_chain::{KeyVersion, Older};
use rusd_base::ids::Revision;
use rusd_base::varint::{put_varint, take_varint};
use std::iter;
use std::sync::Arc;

/// Bytes of older versions that lie beside the newest one, and are copied with each change of a key
/// nearby. When there are so many, they become a run of their own.
const OLDER_BYTES_MAX: usize = 256;

/// The newest version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub revision: Revision,
    /// Revision that created the key; 0 for a tombstone.
    pub create_revision: i64,
    /// Writes since the creation, from 1; 0 for a tombstone.
    pub version: i64,
    /// Whether the newest version is a deletion.
    pub tombstone: bool,
    /// Length of the stored row; 0 for a tombstone.
    pub bytes: u32,
    /// The lease that it hangs on, or 0.
    pub lease: i64,
}

impl Head {
    /// The deletion of a key.
    pub(crate) fn tombstone(revision: Revision) -> Self {
        let (create_revision, version, bytes, lease) = (0, 0, 0, 0);
        Self { revision, create_revision, version, tombstone: true, bytes, lease }
    }

    pub(crate) fn found(self) -> KeyVersion {
        let Self { revision, tombstone, bytes, .. } = self;
        KeyVersion { revision, tombstone, bytes }
    }
}

/// A key's versions, where they lie in the index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    /// As varints: main and sub revision of the newest version, and the length of its row, which is
    /// 0 for a deletion; if it is none, how far its main revision is above that of the creation,
    /// the version's number and the lease. Then, newest first, for each version before it: how far
    /// its main revision is below that of the next one, its sub revision, and the length of its
    /// row.
    pub(super) packed: &'a [u8],
    /// The versions before those.
    pub(super) older: Option<&'a Arc<Older>>,
}

/// The same, on its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Versions {
    packed: Vec<u8>,
    older: Option<Arc<Older>>,
}

impl Versions {
    pub(crate) fn new(head: Head) -> Self {
        let mut packed = Vec::with_capacity(16);
        put_head(&mut packed, head);
        Self { packed, older: None }
    }

    pub(crate) fn record(&self) -> Record<'_> {
        Record { packed: &self.packed, older: self.older.as_ref() }
    }
}

fn put_head(packed: &mut Vec<u8>, head: Head) {
    let Head { revision, create_revision, version, bytes, lease, .. } = head;
    put_varint(packed, revision.main as u64);
    put_varint(packed, revision.sub as u64);
    put_varint(packed, bytes.into());
    if !head.tombstone {
        put_varint(packed, (revision.main - create_revision) as u64);
        put_varint(packed, version as u64);
        put_varint(packed, lease as u64);
    }
}

fn put_older(packed: &mut Vec<u8>, next_main: i64, version: KeyVersion) {
    let KeyVersion { revision, tombstone, bytes } = version;
    put_varint(packed, (next_main - revision.main) as u64);
    put_varint(packed, revision.sub as u64);
    put_varint(packed, if tombstone { 0 } else { bytes.into() });
}

/// Takes the next version from the front, that before one with this main revision.
fn older_version(main: &mut i64, rest: &mut &[u8]) -> Option<KeyVersion> {
    *main -= take_varint(rest)? as i64;
    let (sub, bytes) = (take_varint(rest)? as i64, take_varint(rest)? as u32);
    Some(KeyVersion { revision: Revision { main: *main, sub }, tombstone: bytes == 0, bytes })
}

impl<'a> Record<'a> {
    pub(crate) fn new(packed: &'a [u8], older: Option<&'a Arc<Older>>) -> Self {
        Self { packed, older }
    }

    /// The newest version, published or not.
    pub(crate) fn head(self) -> Head {
        self.split().0
    }

    /// Whether the key lives, and since when: the revision of its last creation or deletion.
    pub(super) fn life(self) -> (bool, i64) {
        let mut rest = self.packed;
        let mut next = || take_varint(&mut rest).unwrap_or_default() as i64;
        match (next(), next(), next()) {
            (main, _, 0) => (false, main),
            (main, ..) => (true, main - next()),
        }
    }

    /// The newest version, and what is packed behind it.
    fn split(self) -> (Head, &'a [u8]) {
        let mut rest = self.packed;
        let mut next = || take_varint(&mut rest).unwrap_or_default();
        let revision = Revision { main: next() as i64, sub: next() as i64 };
        let bytes = next() as u32;
        if bytes == 0 {
            return (Head::tombstone(revision), rest);
        }
        let create_revision = revision.main - next() as i64;
        let (version, lease) = (next() as i64, next() as i64);
        (Head { revision, create_revision, version, tombstone: false, bytes, lease }, rest)
    }

    /// The versions that are packed here, newest first.
    fn packed(self) -> impl Iterator<Item = KeyVersion> + 'a {
        let (head, mut rest) = self.split();
        let mut main = head.revision.main;
        let older = iter::from_fn(move || older_version(&mut main, &mut rest));
        iter::once(head.found()).chain(older)
    }

    /// Shows all versions, newest first.
    pub(crate) fn each(self, mut see: impl FnMut(KeyVersion)) {
        self.packed().for_each(&mut see);
        if let Some(older) = self.older {
            older.each(see);
        }
    }

    /// The newest version with `main <= at`.
    pub(crate) fn find(self, at: i64) -> Option<KeyVersion> {
        let packed = self.packed().find(|version| version.revision.main <= at);
        packed.or_else(|| self.older?.find(at))
    }

    /// These and a newer one.
    pub(crate) fn pushed(self, newest: Head) -> Versions {
        let (before, rest) = self.split();
        let mut packed = Vec::with_capacity(self.packed.len() + 16);
        put_head(&mut packed, newest);
        put_older(&mut packed, newest.revision.main, before.found());
        let mut older = self.older.cloned();
        if rest.len() < OLDER_BYTES_MAX {
            packed.extend_from_slice(rest);
        } else {
            let mut run: Vec<KeyVersion> = self.packed().skip(1).collect();
            run.reverse();
            older = Some(Older::run(&run, older));
        }
        Versions { packed, older }
    }

    /// The versions without those before the newest one with `main <= at`; that one stays if
    /// `keep`. `None` if nothing is left.
    pub(super) fn trimmed(self, at: i64, keep: bool) -> Option<Versions> {
        let head = self.head();
        let mut left = Versions::new(head);
        if head.revision.main <= at {
            return keep.then_some(left);
        }
        let mut next_main = head.revision.main;
        for version in self.packed().skip(1) {
            let is_last = version.revision.main <= at;
            if !is_last || keep {
                put_older(&mut left.packed, next_main, version);
                next_main = version.revision.main;
            }
            if is_last {
                return Some(left);
            }
        }
        left.older = self.older.and_then(|older| older.trimmed(at, keep));
        Some(left)
    }

    /// Whether there is one version only.
    pub(crate) fn is_single(self) -> bool {
        self.older.is_none() && self.split().1.is_empty()
    }

    /// Makes versions that are not packed of what [`Record::write`] wrote of them.
    pub(crate) fn read_older(packed: &'a [u8], mut rest: &[u8]) -> Option<Option<Arc<Older>>> {
        if rest.is_empty() {
            return Some(None);
        }
        let mut main = Self::new(packed, None).packed().last()?.revision.main;
        let mut run: Vec<_> = iter::from_fn(|| older_version(&mut main, &mut rest)).collect();
        run.reverse();
        Some(Older::runs(&run))
    }

    /// Appends it to a piece of a saved index, in two parts with their lengths.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        put_sized(out, self.packed);
        let mut rest = Vec::new();
        if let (Some(older), Some(last)) = (self.older, self.packed().last()) {
            let mut next_main = last.revision.main;
            older.each(|version| {
                put_older(&mut rest, next_main, version);
                next_main = version.revision.main;
            });
        }
        put_sized(out, &rest);
    }

    pub(super) fn to_versions(self) -> Versions {
        Versions { packed: self.packed.to_vec(), older: self.older.cloned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::sized;
    use rusd_testkit::TestRng;

    /// Versions oldest first, some of one transaction and some deletions.
    fn history(random: &mut TestRng, len: u64) -> Vec<Head> {
        let (mut main, mut sub, mut create_revision, mut version) = (1, 0, 0, 0);
        let mut next = || {
            match random.below(5) {
                0 => sub += 1,
                _ => (main, sub) = (main + 1 + random.below(1 << 20) as i64, 0),
            }
            let revision = Revision { main, sub };
            if version > 0 && random.below(4) == 0 {
                version = 0;
                return Head::tombstone(revision);
            }
            create_revision = if version == 0 { main } else { create_revision };
            version += 1;
            let (bytes, lease) = (1 + random.below(1 << 20) as u32, -(random.below(2) as i64));
            Head { revision, create_revision, version, tombstone: false, bytes, lease }
        };
        (0..len).map(|_| next()).collect()
    }

    fn all(record: Record<'_>) -> Vec<KeyVersion> {
        let mut all = Vec::new();
        record.each(|version| all.push(version));
        all
    }

    #[test]
    fn what_was_pushed_is_found_also_after_a_compaction() {
        let mut random = TestRng::new(3);
        for len in [1, 2, 30, 500] {
            let heads = history(&mut random, len);
            let versions = heads[1..].iter().fold(Versions::new(heads[0]), |versions, head| {
                let versions = versions.record().pushed(*head);
                assert_eq!(versions.record().head(), *head);
                assert!(versions.packed.len() < 2 * OLDER_BYTES_MAX);
                versions
            });
            let expected: Vec<_> = heads.iter().rev().map(|head| head.found()).collect();
            assert_eq!(all(versions.record()), expected);
            let mut written = Vec::new();
            versions.record().write(&mut written);
            let mut rest = &written[..];
            let (packed, rest) = (sized(&mut rest).unwrap(), sized(&mut rest).unwrap());
            let older = Record::read_older(packed, rest).unwrap();
            let read = Versions { packed: packed.to_vec(), older };
            assert_eq!(
                (all(read.record()), read.record().head()),
                (expected.clone(), heads[len as usize - 1])
            );
            assert_eq!(versions.record().is_single(), len == 1);
            for _ in 0..50 {
                let at = heads[random.below(len) as usize].revision.main - random.below(2) as i64;
                let newest = expected.iter().position(|version| version.revision.main <= at);
                let found = versions.record().find(at);
                assert_eq!(found, newest.map(|newest| expected[newest]));
                for keep in [true, false] {
                    let left = newest.map_or(expected.len(), |at| at + usize::from(keep));
                    let trimmed = versions.record().trimmed(at, keep);
                    let trimmed = trimmed.map_or(Vec::new(), |left| all(left.record()));
                    assert_eq!(trimmed, expected[..left], "{at} of {len}");
                }
            }
        }
    }
}
