//! A table of bounded size that keeps its heaviest rows.
//!
//! It is set-associative, like a CPU cache: a key's hash selects a set of [`WAYS`] rows, and a new
//! key replaces the lightest row of a full set. So an update takes constant time, and a flood of
//! keys that are each used once churns through one row per set. Weights halve every
//! [`HALF_LIFE_MICROS`], so that a row which was heavy long ago gives way.

use foldhash::quality::RandomState;
use std::hash::{BuildHasher as _, Hash};

/// Rows in a set.
const WAYS: usize = 8;
/// Time in which a weight halves. It is applied when a set is next used, so no timer is needed.
const HALF_LIFE_MICROS: u64 = 10_000_000;

#[derive(Clone, Copy, Default)]
struct RowSet {
    /// Keys are told apart by their 64-bit hashes alone, whose seed is random.
    hashes: [u64; WAYS],
    weights: [u64; WAYS],
    /// Indexes into [`HeavyTable::rows`].
    rows: [u16; WAYS],
    length: usize,
    /// The number of half-lives that the weights account for.
    epoch: u64,
}

impl RowSet {
    fn weight(&self, way: usize, epoch: u64) -> u64 {
        self.weights[way] >> epoch.saturating_sub(self.epoch).min(63)
    }

    fn find(&self, hash: u64) -> Option<usize> {
        self.hashes[..self.length].iter().position(|known| *known == hash)
    }
}

#[derive(Clone)]
pub(crate) struct HeavyTable<R> {
    sets: Box<[RowSet]>,
    rows: Vec<R>,
    hasher: RandomState,
    evicted: u64,
}

impl<R> HeavyTable<R> {
    /// A table for `rows_max` rows. Their memory is reserved, but untouched until they are used.
    pub(crate) fn new(rows_max: u16) -> HeavyTable<R> {
        let sets: Box<[RowSet]> =
            vec![RowSet::default(); usize::from(rows_max).div_ceil(WAYS)].into();
        let rows = Vec::with_capacity(sets.len() * WAYS);
        HeavyTable { sets, rows, hasher: RandomState::default(), evicted: 0 }
    }

    pub(crate) fn hash(&self, key: impl Hash) -> u64 {
        self.hasher.hash_one(key)
    }

    pub(crate) fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Adds `weight` to the row of `hash`, which `create` makes if it is absent.
    pub(crate) fn add(
        &mut self,
        hash: u64,
        weight: u64,
        now: u64,
        create: impl FnOnce() -> R,
    ) -> &mut R {
        let (set, epoch) = (&mut self.sets[self.set_of(hash)], now / HALF_LIFE_MICROS);
        if epoch > set.epoch {
            set.weights = std::array::from_fn(|way| set.weight(way, epoch));
            set.epoch = epoch;
        }
        let way = set.find(hash).unwrap_or_else(|| {
            let mut way = set.length;
            if way < WAYS {
                set.rows[way] = self.rows.len() as u16;
                set.length += 1;
                self.rows.push(create());
            } else {
                way = (0..WAYS).min_by_key(|way| set.weights[*way]).unwrap_or(0);
                self.rows[usize::from(set.rows[way])] = create();
                self.evicted += 1;
            }
            (set.hashes[way], set.weights[way]) = (hash, 0);
            way
        });
        set.weights[way] = set.weights[way].saturating_add(weight);
        &mut self.rows[usize::from(set.rows[way])]
    }

    pub(crate) fn get(&self, hash: u64) -> Option<&R> {
        let set = &self.sets[self.set_of(hash)];
        set.find(hash).map(|way| &self.rows[usize::from(set.rows[way])])
    }

    /// Up to `limit` rows, heaviest first.
    pub(crate) fn heaviest(&self, limit: usize, now: u64) -> impl Iterator<Item = &R> {
        let epoch = now / HALF_LIFE_MICROS;
        let mut rows = Vec::with_capacity(self.rows.len());
        for set in &self.sets {
            rows.extend((0..set.length).map(|way| (set.weight(way, epoch), set.rows[way])));
        }
        rows.sort_unstable_by(|a, b| b.cmp(a));
        rows.into_iter().take(limit).map(|(_, row)| &self.rows[usize::from(row)])
    }

    fn set_of(&self, hash: u64) -> usize {
        (((hash >> 32) * self.sets.len() as u64) >> 32) as usize
    }
}
