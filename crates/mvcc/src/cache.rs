//! Rows that are read often, by their revision, within a byte budget. What is only written costs no
//! memory here, since the engine has it in its own for a while.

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

#[derive(Clone)]
struct Weight;

impl Weighter<Revision, Bytes> for Weight {
    fn weight(&self, _: &Revision, row: &Bytes) -> u64 {
        (row.len() + ROW_OVERHEAD_BYTES) as u64
    }
}

type Rows = Cache<Revision, Bytes, Weight, RandomState, DefaultLifecycle<Revision, Bytes>>;

fn rows(bytes_max: usize) -> Rows {
    let mut options = OptionsBuilder::new();
    options.weight_capacity(bytes_max as u64).shards(SHARDS);
    let options = options.estimated_items_capacity(bytes_max / ROW_BYTES_USUAL).build();
    let options = options.unwrap_or_else(|_| unreachable!("all that is needed is given"));
    Cache::with_options(options, Weight, RandomState::default(), DefaultLifecycle::default())
}

pub(crate) struct RowCache {
    read: Rows,
    /// Rows that a write has just taken out of `read`, for the previous values of its events.
    replaced: Rows,
}

impl RowCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let replaced = bytes_max / REPLACED_PART;
        Self { read: rows(bytes_max - replaced), replaced: rows(replaced) }
    }

    /// Another budget.
    pub(crate) fn set_bytes_max(&self, bytes: usize) {
        let replaced = bytes / REPLACED_PART;
        self.read.set_capacity((bytes - replaced) as u64);
        self.replaced.set_capacity(replaced as u64);
    }

    /// Whether a row may come without another one's leaving.
    pub(crate) fn has_room(&self) -> bool {
        self.read.weight() < self.read.capacity() / 8 * 7
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<Bytes> {
        self.read.get(&revision)
    }

    /// Takes a row that somebody read. A copy: the engine's may be a piece of a block, which would
    /// stay with it.
    pub(crate) fn take(&self, revision: Revision, row: &[u8]) {
        self.read.insert(revision, Bytes::copy_from_slice(row));
    }

    /// A key has another row now, or none: if the one before is here, that takes its place.
    pub(crate) fn follow(&self, before: Revision, now: Option<(Revision, &Bytes)>) {
        let Some((_, replaced)) = self.read.remove(&before) else { return };
        self.replaced.insert(before, replaced);
        if let Some((revision, row)) = now {
            self.read.insert(revision, row.clone());
        }
    }

    /// Removes and returns a row that [`RowCache::follow`] has replaced lately.
    pub(crate) fn remove_replaced(&self, revision: Revision) -> Option<Bytes> {
        self.replaced.remove(&revision).map(|(_, row)| row)
    }
}
