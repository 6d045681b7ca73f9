//! The digests of the newest entries that this member has applied.

use bytes::{Buf as _, BufMut as _, Bytes};
use std::collections::VecDeque;
use std::ops::Range;

/// Entries that are remembered, in 1 MiB: seconds of the highest load.
const DIGESTS_MAX: usize = 1 << 17;

/// One applied entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryDigest {
    /// Tells it from another entry at its index, as a restored or forced cluster has.
    pub entry: u32,
    /// See [`crate::apply::digest`].
    pub digest: u32,
}

/// The digests of consecutive entries.
#[derive(Debug)]
pub struct DigestLog {
    first: u64,
    digests: VecDeque<EntryDigest>,
}

/// The part of a [`DigestLog`] that a peer has requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestRange {
    /// The first index of the whole log. Its member has no digests of earlier entries.
    begins: u64,
    first: u64,
    digests: Vec<EntryDigest>,
}

impl DigestLog {
    /// An empty log that begins after the entry at `applied`.
    pub fn after(applied: u64) -> DigestLog {
        DigestLog { first: applied + 1, digests: VecDeque::new() }
    }

    pub fn indexes(&self) -> Range<u64> {
        self.first..self.first + self.digests.len() as u64
    }

    /// Adds the entry at `index`; after a gap, the log begins again.
    pub fn push(&mut self, index: u64, entry: EntryDigest) {
        if index != self.indexes().end {
            self.digests.clear();
            self.first = index;
        } else if self.digests.len() == DIGESTS_MAX {
            self.digests.pop_front();
            self.first += 1;
        }
        self.digests.push_back(entry);
    }

    pub fn get(&self, index: u64) -> Option<EntryDigest> {
        self.digests.get(usize::try_from(index.checked_sub(self.first)?).ok()?).copied()
    }

    /// The digests that it has of these entries.
    pub fn range(&self, wanted: Range<u64>) -> DigestRange {
        let first = wanted.start.max(self.first);
        let digests = (first..wanted.end).map_while(|index| self.get(index)).collect();
        DigestRange { begins: self.first, first, digests }
    }
}

impl DigestRange {
    /// Whether its member will never have a digest of the entry at `index`.
    pub fn is_past(&self, index: u64) -> bool {
        self.begins > index
    }

    /// The index after its last entry.
    pub fn end(&self) -> u64 {
        self.first.saturating_add(self.digests.len() as u64)
    }

    /// Its digests with their indexes.
    pub fn iter(&self) -> impl Iterator<Item = (u64, EntryDigest)> {
        (self.first..self.end()).zip(self.digests.iter().copied())
    }

    /// The wire format: 16 bytes, and 8 for each entry.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(16 + 8 * self.digests.len());
        bytes.put_u64(self.begins);
        bytes.put_u64(self.first);
        for entry in &self.digests {
            bytes.put_u32(entry.entry);
            bytes.put_u32(entry.digest);
        }
        bytes.into()
    }

    /// `None` for bytes that [`DigestRange::encode`] has not made.
    pub fn decode(mut bytes: &[u8]) -> Option<DigestRange> {
        let (begins, first) = (bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?);
        let mut digests = Vec::new();
        while !bytes.is_empty() && digests.len() < DIGESTS_MAX {
            digests.push(EntryDigest {
                entry: bytes.try_get_u32().ok()?,
                digest: bytes.try_get_u32().ok()?,
            });
        }
        bytes.is_empty().then_some(DigestRange { begins, first, digests })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_log_is_bounded_and_its_ranges_round_trip() {
        let mut log = DigestLog::after(0);
        let last = DIGESTS_MAX as u64 + 5;
        (1..=last)
            .for_each(|index| log.push(index, EntryDigest { entry: 1, digest: index as u32 }));
        let range = log.range(0..u64::MAX);
        assert!(range.is_past(5) && !range.is_past(6));
        assert!(range.iter().map(|(_, entry)| u64::from(entry.digest)).eq(6..=last));
        let bytes = range.encode();
        assert_eq!(DigestRange::decode(&bytes), Some(range));
        assert_eq!(DigestRange::decode(&bytes[..21]), None);
    }
}
