//! The store from the rows of the engine.

use crate::backend::{Backend, BackendError, Bucket};
use crate::cache::RowCache;
use crate::compact::{self, Job, RemovedVersions};
use crate::contents::Contents;
use crate::counts::Counts;
use crate::index::{Head, Index, Keys};
use crate::index_checkpoint;
use crate::restore_map::Gathered;
use crate::row::{REVISION_LEN, Row, deletion_len, parse_revision_key, revision_key};
use crate::size::{KeyCost, row_cost};
use crate::store::Store;
use crate::version_chain::KeyVersion;
use arc_swap::ArcSwap;
use bytes::Bytes;
use rusd_base::ids::Revision;
use rusd_base::limits::READ_ROWS_BYTES_MAX;
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

impl Store {
    /// Builds the index from the one that was saved, or from all rows. Also gives the live keys
    /// that hang on leases.
    pub fn open(backend: Arc<dyn Backend>) -> Result<(Self, BTreeMap<Bytes, i64>), BackendError> {
        let read = |name: &[u8]| match backend.get(Bucket::Meta, name)? {
            Some(value) => parse_revision_key(&value).map(|(revision, _)| revision.main),
            None => Ok(-1),
        };
        let (scheduled, finished) = (read(compact::SCHEDULED)?, read(compact::FINISHED)?);
        let compacted = scheduled.max(finished);
        let shared = Arc::new(Contents {
            index: Index::default(),
            cache: RowCache::new(READ_ROWS_BYTES_MAX),
            backend: Arc::clone(&backend),
            revision: AtomicI64::new(1),
            compacted: AtomicI64::new(compacted),
            purged: AtomicI64::new(compacted),
            hashes: ArcSwap::default(),
            on_disk: AtomicU64::default(),
            in_use: AtomicU64::default(),
            counts: Arc::new(Counts::default()),
            saved: ArcSwap::default(),
        });
        let mut store = Self {
            slot: Arc::new(ArcSwap::new(shared.clone())),
            shared,
            revision: 1,
            changes: Vec::new(),
            ops: Vec::new(),
            undo: Vec::new(),
            jobs: VecDeque::new(),
            looking: None,
            cut_off: RemovedVersions::default(),
            finished,
            cost: KeyCost::new(compacted),
            tally: Cell::default(),
            observer: None,
        };
        if scheduled > finished {
            store.jobs.push_back(Job::new(scheduled, finished, false));
        }
        if !store.open_saved()? {
            store.open_rows()?;
        }
        let leased = store.survey();
        store.survey_deletions()?;
        store.publish();
        Ok((store, leased))
    }

    /// Makes the index by one scan of bucket Key.
    fn open_rows(&mut self) -> Result<(), BackendError> {
        self.revision = self.compact_revision().max(1);
        let mut keys = Gathered::default();
        let backend = Arc::clone(&self.shared.backend);
        backend.try_scan(Bucket::Key, &[], None, &mut |key, value| {
            let (revision, tombstone) = parse_revision_key(key)?;
            self.reach(revision)?;
            let row = Row::parse(value)?;
            keys.push(row.key, head(revision, tombstone, row, value.len()));
            Ok(ControlFlow::Continue(()))
        })?;
        self.shared.index.replace(&keys.index());
        Ok(())
    }

    /// Takes the index that was saved, and the rows that came after it. Gives false if there is
    /// none that is of use.
    fn open_saved(&mut self) -> Result<bool, BackendError> {
        let shared = Arc::clone(&self.shared);
        let parts = shared.backend.parts();
        let Some((keys, saved, through)) = index_checkpoint::read(parts, self.compact_revision())
        else {
            return Ok(false);
        };
        // Who has the files has told of the damage.
        let Ok(index) = keys.index() else { return Ok(false) };
        shared.index.replace(&index);
        self.revision = saved.from;
        let from = revision_key(Revision { main: saved.from, sub: 0 });
        let mut first = None;
        shared.backend.try_scan(Bucket::Key, &from, None, &mut |key, value| {
            let (revision, tombstone) = parse_revision_key(key)?;
            first.get_or_insert(revision.main);
            self.reach(revision)?;
            let row = Row::parse(value)?;
            shared.index.learn(row.key, head(revision, tombstone, row, value.len()));
            Ok(ControlFlow::Continue(()))
        })?;
        // The engine may have lost what the index has, and the log brings it again.
        let is_whole = first == Some(saved.from) && self.revision >= through;
        if is_whole {
            shared.saved.store(Arc::new(saved));
        } else {
            shared.backend.drop_parts();
        }
        Ok(is_whole)
    }

    /// The next row is of this revision.
    fn reach(&mut self, revision: Revision) -> Result<(), BackendError> {
        if revision.main <= self.compact_revision().max(1) {
            return Ok(());
        }
        if revision.main > self.revision + 1 {
            return Err(BackendError(format!(
                "hole: revision {} follows {} in bucket key",
                revision.main, self.revision
            )));
        }
        self.revision = revision.main;
        Ok(())
    }

    /// Finds what follows from the keys, and drops versions that are compacted: a compaction that
    /// was interrupted has left their rows. Gives the live keys that hang on leases.
    fn survey(&mut self) -> BTreeMap<Bytes, i64> {
        let compacted = self.compact_revision();
        let (mut leased, mut live, mut outdated) = (BTreeMap::new(), 0, Vec::new());
        // Many rows are as long as the one before.
        let mut last_cost = (0, row_cost(REVISION_LEN, 0));
        self.shared.index.visit(Keys::From(&[]), |entry| {
            let head = entry.record.head();
            live += i64::from(!head.tombstone);
            if head.lease != 0 {
                leased.insert(entry.key(), head.lease);
            }
            let mut count = |version: KeyVersion, next: Option<KeyVersion>| {
                let KeyVersion { revision, tombstone, bytes } = version;
                if tombstone {
                    let cost = row_cost(REVISION_LEN + 1, deletion_len(entry.key_len()));
                    self.cost.add(cost);
                    return self.cost.dies(revision.main + 1, cost);
                }
                if last_cost.0 != bytes {
                    last_cost = (bytes, row_cost(REVISION_LEN, bytes as usize));
                }
                self.cost.add(last_cost.1);
                if let Some(next) = next {
                    self.cost.dies(next.revision.main, last_cost.1);
                }
            };
            let mut newest = head.found();
            let mut is_outdated = false;
            count(newest, None);
            // Most have one version.
            if !entry.record.is_single() {
                let mut next = None;
                entry.record.each(|version| {
                    if let Some(next) = next.replace(version) {
                        count(version, Some(next));
                        is_outdated |= next.revision.main <= compacted;
                        newest = if newest.revision.main > compacted { version } else { newest };
                    }
                });
            }
            // Of what is compacted, the newest that is there.
            let is_gone = newest.tombstone && newest.revision.main < compacted;
            if is_outdated || is_gone {
                outdated.push((entry.key(), !is_gone));
            }
            true
        });
        for (key, keep) in outdated {
            self.shared.index.trim(&key, compacted, keep);
        }
        self.shared.counts.keys.store(live, Ordering::Relaxed);
        leased
    }

    /// Counts the deletions of the newest compacted revision whose keys have no other row any more:
    /// the index does not get them.
    fn survey_deletions(&mut self) -> Result<(), BackendError> {
        let compacted = self.compact_revision();
        let [from, to] =
            [compacted, compacted + 1].map(|main| revision_key(Revision { main, sub: 0 }));
        let shared = Arc::clone(&self.shared);
        shared.backend.try_scan(Bucket::Key, &from, Some(&to), &mut |key, value| {
            let (revision, tombstone) = parse_revision_key(key)?;
            let found = shared.index.find(Row::parse(value)?.key, compacted);
            if tombstone && found.is_none_or(|found| found.revision != revision) {
                let cost = row_cost(key.len(), value.len());
                self.cost.add(cost);
                self.cost.dies(compacted + 1, cost);
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}

/// The version that a row of some length has.
fn head(revision: Revision, tombstone: bool, row: Row<'_>, len: usize) -> Head {
    if tombstone {
        return Head::tombstone(revision);
    }
    let Row { create_revision, version, lease, .. } = row;
    Head { revision, create_revision, version, tombstone, bytes: len as u32, lease }
}
