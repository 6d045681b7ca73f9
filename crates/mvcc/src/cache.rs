//! Rows that are read often, by their revision, within a byte budget. What is only written costs no
//! memory here, since the engine has it in its own for a while.
//!
//! Large rows get only a small part of the budget. The kernel caches the files too, and reading a
//! large row from there costs little more than sending it; for a small row the search dominates.

use bytes::Bytes;
use foldhash::fast::RandomState;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use rusd_base::ids::Revision;

/// What a row costs besides its bytes.
const ROW_OVERHEAD_BYTES: usize = 128;
/// What most rows have at least: the cache's lists of rows that were here have room for as many.
const ROW_BYTES_USUAL: usize = 512;
/// Parts of the cache with a lock each, held for one look.
const SHARDS: usize = 8;
/// One in so many bytes of the budget is for replaced rows.
const REPLACED_PART: usize = 32;
/// The same for rows of more than [`SMALL_ROW_BYTES_MAX`].
const LARGE_PART: usize = 12;
/// Kubernetes' leases and events are smaller than this, and its pods and nodes larger.
pub(crate) const SMALL_ROW_BYTES_MAX: usize = 2048;

#[derive(Clone)]
struct Weight;

impl Weighter<Revision, Bytes> for Weight {
    fn weight(&self, _: &Revision, row: &Bytes) -> u64 {
        (row.len() + ROW_OVERHEAD_BYTES) as u64
    }
}

type Rows = Cache<Revision, Bytes, Weight, RandomState, DefaultLifecycle<Revision, Bytes>>;

fn rows(bytes_max: usize, shards: usize) -> Rows {
    let mut options = OptionsBuilder::new();
    options.weight_capacity(bytes_max as u64).shards(shards);
    let options = options.estimated_items_capacity(bytes_max / ROW_BYTES_USUAL).build();
    let options = options.unwrap_or_else(|_| unreachable!("all that is needed is given"));
    Cache::with_options(options, Weight, RandomState::default(), DefaultLifecycle::default())
}

/// The bytes for small, large and replaced rows.
fn parts(bytes_max: usize) -> [usize; 3] {
    let (large, replaced) = (bytes_max / LARGE_PART, bytes_max / REPLACED_PART);
    [bytes_max - large - replaced, large, replaced]
}

pub(crate) struct RowCache {
    small: Rows,
    /// In one shard, since no row may exceed its shard.
    large: Rows,
    /// Rows that a write has just taken out of those, for the previous values of its events.
    replaced: Rows,
}

impl RowCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let [small, large, replaced] = parts(bytes_max);
        Self { small: rows(small, SHARDS), large: rows(large, 1), replaced: rows(replaced, SHARDS) }
    }

    /// Another budget.
    pub(crate) fn set_bytes_max(&self, bytes: usize) {
        for (rows, bytes) in [&self.small, &self.large, &self.replaced].iter().zip(parts(bytes)) {
            rows.set_capacity(bytes as u64);
        }
    }

    /// Whether a small row may come without another one's leaving.
    pub(crate) fn has_room(&self) -> bool {
        self.small.weight() < self.small.capacity() / 8 * 7
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<Bytes> {
        self.small.get(&revision).or_else(|| self.large.get(&revision))
    }

    /// Takes a row that somebody read. A copy: the engine's may be a piece of a block, which would
    /// stay with it.
    pub(crate) fn insert_copy(&self, revision: Revision, row: &[u8]) {
        self.insert(revision, Bytes::copy_from_slice(row));
    }

    fn insert(&self, revision: Revision, row: Bytes) {
        let rows = if row.len() <= SMALL_ROW_BYTES_MAX { &self.small } else { &self.large };
        rows.insert(revision, row);
    }

    /// A key has another row now, or none: if the one before is here, that takes its place.
    pub(crate) fn replace(&self, before: Revision, now: Option<(Revision, &Bytes)>) {
        let removed = self.small.remove(&before).or_else(|| self.large.remove(&before));
        let Some((_, replaced)) = removed else { return };
        self.replaced.insert(before, replaced);
        if let Some((revision, row)) = now {
            self.insert(revision, row.clone());
        }
    }

    /// Removes and returns a row that [`RowCache::replace`] has replaced lately.
    pub(crate) fn remove_replaced(&self, revision: Revision) -> Option<Bytes> {
        self.replaced.remove(&revision).map(|(_, row)| row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_rows_take_only_their_part_and_displace_no_small_ones() {
        let (cache, at) = (RowCache::new(12 << 20), |main| Revision { main, sub: 0 });
        cache.insert_copy(at(0), b"small");
        (1..2000).for_each(|main| cache.insert_copy(at(main), &[7; 8192]));
        let kept = (1..2000).filter_map(|main| cache.get(at(main))).count();
        assert!((100..=128).contains(&kept), "{kept}");
        assert!(cache.get(at(0)).is_some());
    }
}
