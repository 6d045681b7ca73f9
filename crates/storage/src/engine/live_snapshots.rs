//! Snapshots of fjall's tables, and which of them are still in use.
//!
//! fjall's own reads take a lock that it holds through several fsyncs whenever it changes its list
//! of tables (lsm-tree 3.1 `src/version/super_version.rs` upgrade_version). A snapshot here keeps
//! the list itself, so that no read waits for the disk to sync, as none does in etcd.

use bytes::Bytes;
use fjall::{AbstractTree as _, Database, Keyspace, SeqNo, Snapshot};
use lsm_tree::table::filter::standard_bloom::Builder as BloomFilter;
use lsm_tree::{InternalValue, Result, Tree};
use parking_lot::Mutex;
use rusd_mvcc::backend::Bucket;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// Rows in the order of their keys, without those that were removed.
pub(super) type TableRows = Box<dyn Iterator<Item = Result<InternalValue>> + Send>;

type Lookup = dyn Fn(&[u8]) -> Result<Option<Bytes>> + Send + Sync;
type Scan = dyn Fn(Range<Bytes>) -> TableRows + Send + Sync;

/// The tables of one keyspace. Closures hold their list, since lsm-tree does not export its type.
struct KeyspaceTables {
    lookup: Box<Lookup>,
    scan: Box<Scan>,
}

impl KeyspaceTables {
    /// Waits while fjall changes the list.
    fn newest(keyspace: &Keyspace) -> KeyspaceTables {
        let for_lookups = keyspace.tree.current_version();
        let for_scans = keyspace.tree.get_version_history_lock().latest_version();
        // All rows come by ingestion, so fjall's memtables are empty. Newer runs come first.
        let lookup = move |key: &[u8]| {
            let hash = BloomFilter::get_hash(key);
            let mut runs = for_lookups.iter_levels().flat_map(|level| level.iter());
            let newest =
                runs.find_map(|run| run.get_for_key(key)?.get(key, SeqNo::MAX, hash).transpose());
            Ok(newest.transpose()?.filter(|row| !row.is_tombstone()).map(|row| row.value.into()))
        };
        let scan = move |keys: Range<Bytes>| -> TableRows {
            Box::new(Tree::create_internal_range(for_scans.clone(), &keys, SeqNo::MAX, None))
        };
        KeyspaceTables { lookup: Box::new(lookup), scan: Box::new(scan) }
    }
}

/// The tables of both keyspaces. They may have a part of the memtable that was being written, which
/// readers find there first.
pub(super) struct TablesSnapshot {
    revisions: KeyspaceTables,
    state: KeyspaceTables,
    /// Dropped last, so that the engine's threads delete the files and not a reader.
    _in_use: Arc<Snapshot>,
}

impl TablesSnapshot {
    fn of(&self, bucket: u8) -> &KeyspaceTables {
        if bucket == Bucket::Key as u8 { &self.revisions } else { &self.state }
    }

    pub(super) fn get(&self, bucket: u8, row_key: &[u8]) -> Result<Option<Bytes>> {
        (self.of(bucket).lookup)(row_key)
    }

    pub(super) fn range(&self, bucket: u8, row_keys: Range<Bytes>) -> TableRows {
        (self.of(bucket).scan)(row_keys)
    }
}

/// The snapshots in use. Readers never take its lock.
#[derive(Default)]
pub(super) struct LiveSnapshots(Mutex<Vec<(SeqNo, Weak<Snapshot>)>>);

impl LiveSnapshots {
    /// Takes a snapshot, which may wait for fsyncs, and passes it to `publish` before any later one
    /// is taken.
    pub(super) fn take<T>(
        &self,
        db: &Database,
        [revisions, state]: [&Keyspace; 2],
        publish: impl FnOnce(Arc<TablesSnapshot>) -> T,
    ) -> T {
        let mut live = self.0.lock();
        let snapshot = Arc::new(db.snapshot());
        live.retain(|(_, snapshot)| snapshot.strong_count() > 0);
        live.push((snapshot.seqno(), Arc::downgrade(&snapshot)));
        let [revisions, state] = [revisions, state].map(KeyspaceTables::newest);
        publish(Arc::new(TablesSnapshot { revisions, state, _in_use: snapshot }))
    }

    /// The sequence number of the oldest. IMPORTANT: not while holding a lock of fjall's.
    pub(super) fn oldest(&self) -> SeqNo {
        let live = self.0.lock();
        let held = live.iter().filter(|(_, snapshot)| snapshot.strong_count() > 0);
        held.map(|(at, _)| *at).min().unwrap_or(0)
    }
}
