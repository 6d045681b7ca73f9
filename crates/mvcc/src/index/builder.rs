//! An index that is made at once, of keys that come in their order.

use super::leaf::{Entry, LEAF_BYTES_MAX, Leaf};
use super::parts::Parts;
use super::record::Record;
use super::{Block, Index, LEAVES_MAX, Place};
use crate::version_chain::Older;
use arc_swap::ArcSwap;
use bytes::Bytes;
use std::sync::Arc;

/// Bytes of each leaf: the first changes do not cut them all.
const LEAF_BYTES: usize = LEAF_BYTES_MAX * 3 / 4;

#[derive(Default)]
pub(crate) struct Filling {
    places: Vec<Arc<Place>>,
    /// Keys and versions of the next leaf, one behind the other.
    bytes: Vec<u8>,
    /// For each key where it ends in that, and where its versions do.
    ends: Vec<(usize, usize, Option<Arc<Older>>)>,
}

impl Filling {
    pub(crate) fn add(&mut self, key: &[u8], record: Record<'_>) {
        self.bytes.extend_from_slice(key);
        let end = self.bytes.len();
        self.bytes.extend_from_slice(record.packed);
        self.ends.push((end, self.bytes.len(), record.older.cloned()));
        if self.bytes.len() >= LEAF_BYTES {
            self.close();
        }
    }

    fn close(&mut self) {
        let mut entries = Vec::with_capacity(self.ends.len());
        let mut from = 0;
        for (key_end, end, older) in &self.ends {
            let record = Record { packed: &self.bytes[*key_end..*end], older: older.as_ref() };
            entries.push(Entry::new(&self.bytes[from..*key_end], record));
            from = *end;
        }
        let first = entries.first().filter(|_| !self.places.is_empty());
        let from = first.map_or(Bytes::new(), |first| first.key());
        self.places.push(Place::new(from, Leaf::of(&entries)));
        self.bytes.clear();
        self.ends.clear();
    }

    pub(crate) fn finish(mut self) -> Index {
        if !self.ends.is_empty() || self.places.is_empty() {
            self.close();
        }
        let blocks = self.places.chunks(LEAVES_MAX / 2);
        let blocks = blocks.map(|places| Block::new(Parts::new(places.to_vec())));
        Index { blocks: ArcSwap::from_pointee(Parts::new(blocks.collect())) }
    }
}
