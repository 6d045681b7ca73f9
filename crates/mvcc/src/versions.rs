//! Which versions are in an answer, until their rows are read. Half a million of them may wait for
//! a slow client, so that all but the first are packed.

use crate::row::kv_len;
use crate::version_chain::KeyVersion;
use rusd_base::ids::Revision;
use rusd_base::varint::{put_varint, take_varint};
use std::collections::VecDeque;

/// Versions that are kept as they come: most answers have no more.
const PLAIN_MAX: usize = 1024;
/// Packed versions that are let go together once they are read.
const BLOCK_VERSIONS: usize = 4096;
/// Memory that a packed version takes, nearly always.
pub(super) const PACKED_BYTES: u64 = 8;

/// Versions in the order in which they came, none a deletion.
pub(super) struct Versions {
    /// None is newer.
    at: i64,
    plain: VecDeque<KeyVersion>,
    /// Those behind them.
    blocks: VecDeque<Block>,
    len: usize,
    bytes: u64,
}

#[derive(Default)]
struct Block {
    /// For each version, as varints: how far its main revision is below `at`, its sub revision, and
    /// the length of its row.
    packed: Vec<u8>,
    /// How many are left, and how many bytes have been read.
    len: usize,
    read: usize,
}

impl Versions {
    /// None yet, and none to come that is newer than `at`.
    pub(super) fn new(at: i64) -> Self {
        let (plain, blocks) = (VecDeque::new(), VecDeque::new());
        Self { at, plain, blocks, len: 0, bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Bytes that their rows take in the response.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn push(&mut self, version: KeyVersion) {
        self.len += 1;
        self.bytes += kv_len(version.bytes);
        if self.len <= PLAIN_MAX {
            return self.plain.push_back(version);
        }
        let is_full = |block: &Block| block.len == BLOCK_VERSIONS;
        if self.blocks.back().is_none_or(is_full) {
            if let Some(full) = self.blocks.back_mut() {
                full.packed.shrink_to_fit();
            }
            self.blocks.push_back(Block::default());
        }
        if let Some(block) = self.blocks.back_mut() {
            let KeyVersion { revision, bytes, .. } = version;
            for number in [(self.at - revision.main) as u64, revision.sub as u64, bytes.into()] {
                put_varint(&mut block.packed, number);
            }
            block.len += 1;
        }
    }

    /// The length of each row, in bytes.
    pub(super) fn row_lengths(&self) -> impl Iterator<Item = u64> {
        let packed = self.blocks.iter().flat_map(|block| {
            let mut rest = &block.packed[block.read..];
            // Each follows the two parts of its revision.
            std::iter::from_fn(move || take_varint(&mut rest)).skip(2).step_by(3)
        });
        self.plain.iter().map(|version| version.bytes.into()).chain(packed)
    }

    /// Takes out all.
    pub(super) fn take_all(&mut self) -> Vec<KeyVersion> {
        if self.blocks.is_empty() {
            (self.len, self.bytes) = (0, 0);
            return std::mem::take(&mut self.plain).into();
        }
        self.take(usize::MAX, u64::MAX)
    }

    /// Takes out the first, as many as are wanted and their rows have so many bytes, one at least.
    pub(super) fn take(&mut self, count: usize, bytes: u64) -> Vec<KeyVersion> {
        let mut items = Vec::with_capacity(count.min(self.len).min(BLOCK_VERSIONS));
        let mut left = bytes;
        while items.len() < count
            && let Some((version, read)) = self.first()
        {
            let row_len = kv_len(version.bytes);
            if row_len > left && !items.is_empty() {
                break;
            }
            self.drop_first(read);
            items.push(version);
            left = left.saturating_sub(row_len);
            self.len -= 1;
            self.bytes -= row_len;
        }
        items
    }

    /// The first version, and how far its block is read behind it.
    fn first(&self) -> Option<(KeyVersion, usize)> {
        if let Some(version) = self.plain.front() {
            return Some((*version, 0));
        }
        let block = self.blocks.front()?;
        let mut rest = &block.packed[block.read..];
        let mut next = || take_varint(&mut rest).unwrap_or_default();
        let (below, sub, bytes) = (next() as i64, next() as i64, next() as u32);
        let revision = Revision { main: self.at - below, sub };
        let read = block.packed.len() - rest.len();
        Some((KeyVersion { revision, tombstone: false, bytes }, read))
    }

    fn drop_first(&mut self, read: usize) {
        if self.plain.pop_front().is_some() {
            return;
        }
        if let Some(block) = self.blocks.front_mut() {
            (block.read, block.len) = (read, block.len - 1);
            if block.len == 0 {
                self.blocks.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(main: i64) -> KeyVersion {
        let (revision, bytes) = (Revision { main, sub: main % 5 }, 700 + main as u32 % 300);
        KeyVersion { revision, tombstone: false, bytes }
    }

    #[test]
    fn half_a_million_take_a_few_megabytes() {
        let mut versions = Versions::new(10_000_000);
        (1..=500_000).for_each(|main| versions.push(version(main)));
        let packed: usize = versions.blocks.iter().map(|block| block.packed.capacity()).sum();
        assert!(packed < 500_000 * PACKED_BYTES as usize, "{packed}");
        let items = versions.take(usize::MAX, u64::MAX);
        assert_eq!((items.len(), versions.blocks.len()), (500_000, 0));
        assert_eq!(items[499_999], version(500_000));
    }

    #[test]
    fn they_come_out_as_they_went_in() {
        for len in [0, 1, 1_023, 1_024, 1_025, 5_119, 5_120, 5_121, 20_000] {
            let all: Vec<KeyVersion> = (1..=len).map(version).collect();
            let filled = || {
                let mut versions = Versions::new(1 << 40);
                all.iter().for_each(|version| versions.push(*version));
                versions
            };
            assert_eq!(filled().take_all(), all);
            let (mut versions, mut taken) = (filled(), Vec::new());
            assert_eq!(versions.bytes(), all.iter().map(|v| kv_len(v.bytes)).sum::<u64>());
            while versions.len() > 0 {
                let some = versions.take(700, 100_000);
                assert!((1..=150).contains(&some.len()));
                taken.extend(some);
            }
            assert!(taken == all && versions.bytes() == 0, "{len}");
        }
    }
}
