//! The space that each key takes, for quotas per prefix. It follows from the key index alone.

use crate::index::{Head, Keys};
use crate::read::Reader;
use crate::row::{Change, REVISION_LEN, deletion_len};
use crate::size::row_cost;
use arc_swap::Guard;
use bytes::Bytes;
use std::ops::AddAssign;

/// The usage of some keys, or a change of it. Bytes are those of stored rows: the key, the value,
/// and up to 50 bytes of revisions, version and lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Keys that exist.
    pub keys: i64,
    /// The newest revisions of those keys.
    pub live_bytes: i64,
    /// Overwritten and deleted revisions, and the deletions, until they are compacted.
    pub old_bytes: i64,
}

impl Usage {
    pub fn bytes(&self) -> i64 {
        self.live_bytes + self.old_bytes
    }

    /// What `change` adds, if the key's newest revision was `before`.
    pub(crate) fn of_change(change: &Change, before: Option<Head>) -> Usage {
        let (row, replaced) = (change.row.len() as i64, before.map_or(0, |it| it.bytes.into()));
        let existed = i64::from(before.is_some_and(|it| !it.tombstone));
        match change.delete {
            true => Usage { keys: -existed, live_bytes: -replaced, old_bytes: replaced + row },
            false => Usage { keys: 1 - existed, live_bytes: row - replaced, old_bytes: replaced },
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.old_bytes += other.old_bytes;
    }
}

/// Receives the changes of usage on the writer's thread, so it must not block.
pub trait UsageObserver: Send + Sync {
    /// The transaction of `revision`, which is not published yet, has changed `key`.
    fn changed(&self, revision: i64, key: &[u8], change: Usage);
    /// A compaction at `revision` was accepted. What it frees is not reported.
    fn compacted(&self, _revision: i64) {}
    /// The store is another one, at `revision`. All usage must be counted again.
    fn replaced(&self, revision: i64);
}

/// Bytes that the row of a put takes in etcd's database file.
#[doc(hidden)]
pub fn put_file_bytes(row_bytes: usize) -> i64 {
    row_cost(REVISION_LEN, row_bytes) as i64
}

/// Bytes that the tombstone of a key takes in etcd's database file.
#[doc(hidden)]
pub fn tombstone_file_bytes(key_bytes: usize) -> i64 {
    // Its revision has a mark.
    row_cost(REVISION_LEN + 1, deletion_len(key_bytes)) as i64
}

impl Reader {
    /// Visits all keys in order, with their usage at the committed `revision` after a compaction at
    /// `compacted`. Reads no row. A newer compaction may make the numbers too small.
    #[doc(hidden)]
    pub fn visit_usage(&self, revision: i64, compacted: i64, mut visit: impl FnMut(&[u8], Usage)) {
        self.visit_file_usage(revision, compacted, |key, usage, _| {
            if usage != Usage::default() {
                visit(key, usage);
            }
        });
    }

    /// As [`Reader::visit_usage`], and with the bytes of each key's rows in etcd's database file.
    #[doc(hidden)]
    pub fn visit_file_usage(
        &self,
        revision: i64,
        compacted: i64,
        mut visit: impl FnMut(&[u8], Usage, i64),
    ) {
        let (contents, mut key) = (Guard::into_inner(self.shared()), Vec::new());
        contents.index.visit(Keys::From(&[]), |entry| {
            let (mut usage, mut file_bytes, mut replaced_at) = (Usage::default(), 0, None);
            entry.record.each(|version| {
                let at = version.revision.main;
                if at > revision {
                    return;
                }
                let replaced_at = replaced_at.replace(at);
                if version.tombstone {
                    // A compaction leaves the tombstones of its own revision in the file.
                    if at >= compacted {
                        file_bytes += tombstone_file_bytes(entry.key_len());
                    }
                    if at > compacted {
                        usage.old_bytes += deletion_len(entry.key_len()) as i64;
                    }
                    return;
                }
                match replaced_at {
                    None => (usage.keys, usage.live_bytes) = (1, version.bytes.into()),
                    Some(at) if at > compacted => usage.old_bytes += i64::from(version.bytes),
                    Some(_) => return,
                }
                file_bytes += put_file_bytes(version.bytes as usize);
            });
            if file_bytes > 0 {
                key.clear();
                entry.parts().into_iter().for_each(|part| key.extend_from_slice(part));
                visit(&key, usage, file_bytes);
            }
            true
        });
    }

    /// Visits the existing keys of a range in order, until `visit` returns false. It may see a
    /// write that is not published.
    #[doc(hidden)]
    pub fn visit_keys(&self, key: &[u8], range_end: &[u8], mut visit: impl FnMut(Bytes) -> bool) {
        let contents = Guard::into_inner(self.shared());
        contents.index.visit(Keys::new(key, range_end), |entry| {
            entry.record.head().tombstone || visit(entry.key())
        });
    }

    /// Bytes of the stored row of `key`, if it exists. It may see a write that is not published.
    #[doc(hidden)]
    pub fn row_bytes(&self, key: &[u8]) -> Option<u32> {
        self.shared().index.head(key).filter(|head| !head.tombstone).map(|head| head.bytes)
    }
}
