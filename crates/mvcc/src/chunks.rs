//! The answer to etcd's RangeStream: that of a range, in chunks of whole rows. Which versions are
//! in it is known from the start; their rows are read when the client takes them.

use crate::backend::{BackendError, PinUsage};
use crate::contents::{Contents, Slot};
use crate::index::Keys;
use crate::read_snapshot::ReadSnapshot;
use crate::row::{key_only, kv_len};
use crate::select::{ReadError, header};
use crate::versions::Versions;
use rusd_pb::etcdserverpb as rpc;
use std::sync::Arc;

/// Rows of the first chunk (etcd v3.7.4 `etcdserver/v3_server.go` initialStreamChunkLimit).
const FIRST_ROWS_MAX: usize = 10;

/// What [`Reader::chunks`] gives.
pub struct Chunks {
    moment: ReadSnapshot,
    /// Those that are left.
    versions: Versions,
    keys_only: bool,
    /// Rows of the next chunk.
    rows_max: usize,
    /// The whole answer without its rows.
    answer: rpc::RangeResponse,
}

/// A chunk, and whether it is the last.
pub type Chunk = (rpc::RangeResponse, bool);

impl std::fmt::Debug for Chunks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunks").field("left", &self.versions.len()).finish_non_exhaustive()
    }
}

impl Chunks {
    pub(super) fn begin(
        slot: &Arc<Slot>,
        shared: &Arc<Contents>,
        request: &rpc::RangeRequest,
        current: i64,
    ) -> Result<Self, ReadError> {
        let at = shared.revision_of(request, current)?;
        let keys = Keys::new(&request.key, &request.range_end);
        let limit = match usize::try_from(request.limit) {
            _ if request.count_only => 0,
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        let mut versions = Versions::new(at);
        if limit > 0 {
            shared.index.visit_at(keys, at, |found| {
                versions.push(found);
                versions.len() < limit
            });
        }
        let count = match versions.len() {
            len if len < limit => len,
            _ => shared.index.count_at(keys, at),
        };
        let more = !request.count_only && count > versions.len();
        let answer = rpc::RangeResponse {
            header: Some(header(current)),
            kvs: Vec::new(),
            more,
            count: count as i64,
        };
        Ok(Self {
            moment: ReadSnapshot::new(slot, shared, at, versions.len())?,
            versions,
            keys_only: request.keys_only,
            rows_max: FIRST_ROWS_MAX,
            answer,
        })
    }

    /// The next chunk: as many rows as etcd would send with chunks of so many bytes, but never much
    /// more bytes. Reads the disk.
    pub fn next(&mut self, bytes: u64) -> Result<Chunk, BackendError> {
        let mut chunk = rpc::RangeResponse::default();
        let mut taken = 0;
        while chunk.kvs.len() < self.rows_max && taken < bytes && self.versions.len() > 0 {
            let items = self.versions.take(self.rows_max - chunk.kvs.len(), bytes - taken);
            for row in self.moment.rows(&items)? {
                let row = if self.keys_only { key_only(&row)? } else { row };
                taken += kv_len(row.len() as u32);
                chunk.kvs.push(row);
            }
        }
        // (etcd v3.7.4 `etcdserver/v3_server.go` adjustChunkLimit; a chunk is never twice too large
        // here)
        if taken < bytes / 2 {
            self.rows_max = self.rows_max.saturating_mul(2);
        }
        let is_last = self.versions.len() == 0;
        if is_last {
            chunk = rpc::RangeResponse { kvs: chunk.kvs, ..std::mem::take(&mut self.answer) };
        }
        Ok((chunk, is_last))
    }

    /// Has the disk keep what it has now, rather than what it had when the answer began. False once
    /// that cannot be any more.
    pub fn renew(&mut self) -> Result<bool, BackendError> {
        self.moment.renew()
    }

    /// Renews if that is still possible, and returns the storage pinned since the last renewal.
    pub fn refresh(&mut self) -> PinUsage {
        self.moment.refresh()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Bed;

    /// Large enough for every list here.
    const AMPLE: u64 = 1 << 40;

    fn filled(keys: usize, value: impl Fn(usize) -> usize) -> Bed {
        let mut bed = Bed::default();
        for number in 0..keys {
            bed.store.put(format!("k{number:05}").as_bytes(), &vec![b'v'; value(number)], 0);
            if number % 3 == 0 {
                bed.commit();
            }
        }
        bed.commit();
        bed
    }

    fn all() -> rpc::RangeRequest {
        rpc::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
    }

    /// Rows of each chunk, and all merged.
    fn merged(chunks: &mut Chunks, bytes: u64) -> (Vec<usize>, rpc::RangeResponse) {
        let (mut lens, mut kvs) = (Vec::new(), Vec::new());
        loop {
            let (chunk, is_last) = chunks.next(bytes).unwrap();
            lens.push(chunk.kvs.len());
            kvs.extend(chunk.kvs);
            if is_last {
                return (lens, rpc::RangeResponse { kvs, ..chunk });
            }
            let rest = (chunk.header, chunk.more, chunk.count);
            assert_eq!(rest, (None, false, 0), "only the last has them");
        }
    }

    #[test]
    fn merged_chunks_are_the_answer_of_a_range() {
        let mut bed = filled(5_000, |number| number % 300);
        let old = bed.store.revision();
        bed.store.delete_range(b"k00100", b"k00200");
        bed.commit();
        let reader = bed.store.reader();
        for request in [
            all(),
            rpc::RangeRequest { revision: old, ..all() },
            rpc::RangeRequest { limit: 25, ..all() },
            rpc::RangeRequest { limit: 4_900, ..all() },
            rpc::RangeRequest { limit: -1, ..all() },
            rpc::RangeRequest { keys_only: true, ..all() },
            rpc::RangeRequest { count_only: true, ..all() },
            rpc::RangeRequest { count_only: true, limit: 3, ..all() },
            rpc::RangeRequest { key: "k00007".into(), ..Default::default() },
            rpc::RangeRequest { key: "none".into(), ..Default::default() },
            rpc::RangeRequest { key: "z".into(), range_end: "a".into(), ..Default::default() },
        ] {
            let whole = reader.range(&request).unwrap();
            for bytes in [1, 10_000, AMPLE] {
                let (lens, answer) = merged(&mut reader.chunks(&request).unwrap(), bytes);
                assert!(answer == whole, "{request:?} in {lens:?}");
            }
        }
        let future = rpc::RangeRequest { revision: old + 100, ..all() };
        assert!(reader.chunks(&future).is_err());
    }

    /// As etcd 3.7.4 sends them.
    #[test]
    fn chunks_grow_up_to_the_size_that_is_wanted() {
        let bed = filled(1_000, |_| 500);
        let chunks = || bed.store.reader().chunks(&all()).unwrap();
        assert_eq!(merged(&mut chunks(), AMPLE).0, [10, 20, 40, 80, 160, 320, 370]);
        assert_eq!(merged(&mut chunks(), 100_000).0[..6], [10, 20, 40, 80, 160, 160]);
        // Small rows before large ones must not make a chunk of any size.
        let bed = filled(1_000, |number| if number < 600 { 1 } else { 10_000 });
        let mut chunks = bed.store.reader().chunks(&all()).unwrap();
        let lens = merged(&mut chunks, 100_000).0;
        assert_eq!(lens[..6], [10, 20, 40, 80, 160, 300]);
        assert!(lens[6..].iter().all(|len| *len <= 10), "{lens:?}");
    }

    #[test]
    fn an_answer_outlives_a_compaction() {
        let mut bed = filled(2_000, |number| number % 300);
        let reader = bed.store.reader();
        let whole = reader.range(&all()).unwrap();
        let mut chunks = reader.chunks(&all()).unwrap();
        let (first, _) = chunks.next(AMPLE).unwrap();
        for number in 0..1_000 {
            bed.store.put(format!("k{number:05}").as_bytes(), b"new", 0);
        }
        bed.commit();
        assert!(chunks.renew().unwrap());
        bed.store.delete_range(b"k", b"l");
        bed.commit();
        bed.compact(bed.store.revision());
        assert!(!chunks.renew().unwrap());
        let (_, rest) = merged(&mut chunks, AMPLE);
        let kvs = [first.kvs, rest.kvs].concat();
        assert!(rpc::RangeResponse { kvs, ..rest } == whole);
    }

    #[test]
    fn a_long_answer_takes_only_room_that_nobody_has() {
        for (keys, bytes_max, is_cached) in [(100, 5_700, true), (2_000, 5_700, false)] {
            let mut bed = filled(keys, |_| 10);
            bed.store.set_row_bytes_max(bytes_max);
            let reader = bed.store.reader();
            let newest = |key: &[u8]| reader.shared().index.head(key).unwrap().revision;
            let first = rpc::RangeRequest { key: "k00007".into(), ..Default::default() };
            // What is read twice stays.
            for _ in 0..3 {
                reader.range(&first).unwrap();
            }
            merged(&mut reader.chunks(&all()).unwrap(), AMPLE);
            let cache = &reader.shared().cache;
            assert!(cache.get(newest(b"k00007")).is_some());
            let last = format!("k{:05}", keys - 1);
            assert_eq!(cache.get(newest(last.as_bytes())).is_some(), is_cached, "{keys}");
        }
    }
}
