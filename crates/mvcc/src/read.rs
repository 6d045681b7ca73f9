//! The published store, as readers on any thread have it.

use crate::chunks::Chunks;
use crate::contents::{Contents, Slot};
use crate::corrupt::KvHash;
use crate::counts::{Counts, Tally};
use crate::estimate::{RangeDelivery, ReadCost};
use crate::hash;
use crate::range_cursor::{Listed, Listing};
use crate::row::Row;
use crate::select::ReadError;
use arc_swap::Guard;
use bytes::Bytes;
use rusd_base::error::{Error, Result};
use rusd_base::ids::LeaseId;
use rusd_pb::etcdserverpb as rpc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The published store, for any number of readers on any thread.
#[derive(Clone)]
pub struct Reader {
    /// Another one takes its place when the member gets a leader's snapshot.
    slot: Arc<Slot>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("revision", &self.revision()).finish_non_exhaustive()
    }
}

fn verified(response: rpc::RangeResponse) -> std::result::Result<rpc::RangeResponse, ReadError> {
    crate::unverified::reject(&response.kvs)?;
    Ok(response)
}

impl Reader {
    pub(crate) fn new(slot: Arc<Slot>) -> Self {
        Self { slot }
    }

    /// The store as it is now, for several looks that must be at the same one. What is read of its
    /// rows may go away with a compaction.
    pub(crate) fn shared(&self) -> Guard<Arc<Contents>> {
        self.slot.load()
    }

    /// The newest published revision; 1 in an empty store.
    pub fn revision(&self) -> i64 {
        self.shared().revision.load(Ordering::Acquire)
    }

    /// What the store has done.
    pub fn counts(&self) -> Arc<Counts> {
        self.shared().counts.clone()
    }

    /// Counts a transaction that only read.
    pub fn end_tally(&self, tally: Tally) {
        self.shared().counts.end(tally);
    }

    /// Bytes of etcd's file, and of what is on its way there.
    pub fn size_bytes(&self) -> u64 {
        let shared = self.shared();
        shared.backend.file_bytes(shared.on_disk.load(Ordering::Relaxed))
    }

    /// What counts against the quota: the file, or what it would be if etcd had written it, which
    /// is what entries are refused for after the log. Growth that slow readers have caused does not
    /// count: they must never raise NOSPACE.
    pub fn quota_bytes(&self) -> u64 {
        let shared = self.shared();
        let on_disk = shared.on_disk.load(Ordering::Relaxed);
        let file_bytes = shared.backend.file_bytes(on_disk);
        file_bytes.saturating_sub(shared.backend.pin_growth_bytes()).max(on_disk)
    }

    /// Bytes that the file would have if etcd had written it.
    #[doc(hidden)]
    pub fn estimated_size_bytes(&self) -> u64 {
        self.shared().on_disk.load(Ordering::Relaxed)
    }

    /// Bytes that the rows would take in etcd's file. Unlike [`Reader::size_in_use_bytes`], it is
    /// not cut to a file that the next checkpoint has yet to enlarge.
    #[doc(hidden)]
    pub fn estimated_in_use_bytes(&self) -> u64 {
        self.shared().in_use.load(Ordering::Relaxed)
    }

    /// The part of [`Reader::size_bytes`] that holds rows, as follows from the log.
    pub fn size_in_use_bytes(&self) -> u64 {
        self.shared().in_use.load(Ordering::Relaxed).min(self.size_bytes())
    }

    /// The newest compacted revision; −1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.shared().compact_revision()
    }

    /// Whether `key` exists, by the index alone. It may see a write that is not published yet.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.shared().index.head(key).is_some_and(|head| !head.tombstone)
    }

    /// etcd's Range. The header holds the current revision only. [`Error::Corrupt`] stands for an
    /// engine that failed or lost a row.
    pub fn range(&self, request: &rpc::RangeRequest) -> Result<rpc::RangeResponse> {
        self.end_tally(Tally { ranges: 1, ..Tally::default() });
        self.range_of_txn(request)
    }

    /// [`Reader::range`] without counting it.
    pub fn range_of_txn(&self, request: &rpc::RangeRequest) -> Result<rpc::RangeResponse> {
        self.read(request, |shared, current| verified(shared.range(request, current, &[])?))
    }

    /// [`Reader::range`], but a long answer is read while it is sent.
    pub fn list(&self, request: &rpc::RangeRequest) -> Result<Listed> {
        self.end_tally(Tally { ranges: 1, ..Tally::default() });
        self.read(request, |shared, current| {
            match Listing::new(&self.slot, shared, shared.select(request, current)?)? {
                Ok(listing) => Ok(Listed::Long(Box::new(listing))),
                Err(selected) => {
                    verified(shared.finish(request, selected, &[])?).map(Listed::Whole)
                }
            }
        })
    }

    /// Estimates the cost of a range from the index, without reading the disk. Visits at most
    /// `keys_max` entries, and returns `None` if the range has more.
    pub fn estimate(
        &self,
        request: &rpc::RangeRequest,
        delivery: RangeDelivery,
        keys_max: u64,
    ) -> Option<ReadCost> {
        self.shared().estimate(request, self.revision(), delivery, keys_max)
    }

    /// [`Reader::range`] in chunks, each read when it is asked for. Rows come in key order, and
    /// filters by revision do not count.
    pub fn chunks(&self, request: &rpc::RangeRequest) -> Result<Chunks> {
        self.end_tally(Tally { ranges: 1, ..Tally::default() });
        self.chunks_of_txn(request)
    }

    /// [`Reader::chunks`] without counting it.
    #[doc(hidden)]
    pub fn chunks_of_txn(&self, request: &rpc::RangeRequest) -> Result<Chunks> {
        self.read(request, |shared, current| Chunks::begin(&self.slot, shared, request, current))
    }

    fn read<T>(
        &self,
        request: &rpc::RangeRequest,
        look: impl Fn(&Arc<Contents>, i64) -> std::result::Result<T, ReadError>,
    ) -> Result<T> {
        loop {
            let shared = self.shared();
            let current = shared.revision.load(Ordering::Acquire);
            let answer = look(&shared, current);
            // A compaction may have dropped rows while they were collected.
            let asked = if request.revision > 0 { request.revision } else { current };
            if asked < shared.compact_revision() {
                if request.revision > 0 {
                    return Err(match answer {
                        Err(ReadError::Refused(error)) => error,
                        _ => Error::Compacted,
                    });
                }
                continue;
            }
            return answer.map_err(Error::from);
        }
    }

    /// The lease of a live key, or 0.
    pub fn lease_of(&self, key: &[u8]) -> Result<LeaseId> {
        let request = rpc::RangeRequest { key: Bytes::copy_from_slice(key), ..Default::default() };
        match self.range_of_txn(&request)?.kvs.first() {
            Some(row) => Ok(LeaseId(Row::parse(row).map_err(|_| Error::Corrupt)?.lease)),
            None => Ok(LeaseId(0)),
        }
    }

    /// etcd's HashKV: the hash of all rows up to `revision` (0: the current one), the current
    /// revision, and the compact revision that the hash belongs to.
    pub fn hash_kv(&self, revision: i64) -> Result<(u32, i64, i64)> {
        // Not a guard: it is held for long.
        let shared = self.slot.load_full();
        let now = || shared.revision.load(Ordering::Acquire);
        if let Some(known) = shared.hashes.load().iter().find(|h| h.revision == revision) {
            return Ok((known.hash, now(), known.compact_revision));
        }
        loop {
            let (compacted, current) = (shared.compact_revision(), now());
            if revision > 0 && revision < compacted {
                return Err(Error::Compacted);
            }
            if revision > current {
                return Err(Error::FutureRev);
            }
            let upto = if revision == 0 { current } else { revision };
            let hash = hash::rows_upto(&shared, compacted, upto);
            if shared.compact_revision() == compacted {
                return Ok((hash.map_err(|_| Error::Corrupt)?, current, compacted));
            }
        }
    }

    /// What finished compactions have hashed, oldest first, at most ten.
    pub fn hashes(&self) -> Vec<KvHash> {
        self.shared().hashes.load().as_ref().clone()
    }

    /// etcd's Hash: over all buckets.
    pub fn hash(&self) -> Result<u32> {
        hash::all_buckets(&*self.slot.load_full().backend).map_err(|_| Error::Corrupt)
    }
}
