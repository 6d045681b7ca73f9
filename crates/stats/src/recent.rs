//! Lists of the latest events.

use rusd_pb::rusdpb::Deletion;
use std::cmp::Reverse;
use std::collections::VecDeque;

/// Entries of a [`Recent`].
const RECENT_MAX: usize = 128;

/// The latest [`RECENT_MAX`] entries, and the number of all.
#[derive(Default)]
pub struct Recent<T> {
    entries: VecDeque<T>,
    count: u64,
}

impl<T: Clone> Recent<T> {
    pub fn push(&mut self, entry: T) {
        self.entries.truncate(RECENT_MAX - 1);
        self.entries.push_front(entry);
        self.count += 1;
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Up to `limit` entries, newest first.
    pub fn newest(&self, limit: usize) -> Vec<T> {
        self.entries.iter().take(limit).cloned().collect()
    }
}

/// The latest deletions in three lists by size, so that routine ones cannot push out a large one.
#[derive(Default)]
pub struct Deletions {
    /// Of one key, of fewer than 100, and of more.
    by_size: [Recent<Deletion>; 3],
}

impl Deletions {
    pub fn push(&mut self, deletion: Deletion) {
        let size = match deletion.keys_deleted {
            ..=1 => 0,
            2..100 => 1,
            100.. => 2,
        };
        self.by_size[size].push(deletion);
    }

    /// Up to `limit` deletions, newest first. If there are more, the smallest are left out.
    pub fn newest(&self, limit: usize) -> Vec<Deletion> {
        let large_first = self.by_size.iter().rev().flat_map(|list| &list.entries);
        let mut deletions: Vec<Deletion> = large_first.take(limit).cloned().collect();
        deletions.sort_by_key(|deletion| Reverse(deletion.revision));
        deletions
    }
}
