//! Estimates from the key index what reads will cost, before they are admitted.

use crate::contents::Contents;
use crate::index::Keys;
use crate::range_cursor::pieces_memory;
use crate::range_options::{READ_BYTES_MAX, within};
use crate::rank::candidates_max;
use crate::row::kv_len;
use crate::select::{Method, Plan, WHOLE_BYTES_MAX};
use crate::value_sort::LargestRows;
use crate::versions::PACKED_BYTES;
use rusd_pb::etcdserverpb as rpc;

/// Bytes that a row costs beside its own: in the index walk, and in a response being sorted.
pub const ROW_OVERHEAD_BYTES: u64 = 96;
/// Bytes of a row without its key and value, at most: three revisions, a lease and the tags.
const ROW_FIELDS_BYTES: u64 = 48;
/// Keys that are looked at for a `count_only` range. The index counts whole blocks without
/// visiting them, so a longer range costs little more.
const COUNTED_KEYS_MAX: u64 = 256;

/// The estimated cost of one read, or the sum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCost {
    /// Index entries visited, deleted keys included.
    pub keys: u64,
    /// Bytes scanned before the response begins.
    pub scanned_bytes: u64,
    /// Bytes held in memory at once until the response has been sent.
    pub memory_bytes: u64,
}

impl std::ops::AddAssign for ReadCost {
    fn add_assign(&mut self, other: ReadCost) {
        self.keys += other.keys;
        self.scanned_bytes += other.scanned_bytes;
        self.memory_bytes += other.memory_bytes;
    }
}

/// How the rows of a range reach the client.
#[derive(Clone, Copy, Debug)]
pub enum RangeDelivery {
    /// All rows are in memory before the response begins.
    Buffered,
    /// Rows are read in chunks of this many bytes while they are sent, if the request allows it.
    Streamed { chunk_bytes: u64 },
}

impl Contents {
    /// See [`Reader::estimate`](crate::Reader::estimate).
    pub(super) fn estimate(
        &self,
        request: &rpc::RangeRequest,
        current: i64,
        delivery: RangeDelivery,
        keys_max: u64,
    ) -> Option<ReadCost> {
        let at = if request.revision > 0 { request.revision } else { current };
        let plan = Plan::of(request);
        let (min, max) = (request.min_mod_revision, request.max_mod_revision);
        let (rows_held_max, references_max) = match plan.method {
            Method::KeyOrder => (usize::MAX, usize::MAX),
            Method::Ranked(_) => (plan.limit, candidates_max(plan.limit)),
            Method::ByValue => (candidates_max(plan.limit), candidates_max(plan.limit)),
        };
        let (mut stored, mut returned) =
            (LargestRows::new(rows_held_max), LargestRows::new(rows_held_max));
        let (mut keys, mut considered, mut rows, mut row_bytes_max) = (0, 0, 0, 0);
        // The rows that are read to find their place in the order.
        let (mut unranked, mut unranked_bytes) = (0, 0);
        self.index.visit(Keys::new(&request.key, &request.range_end), |entry| {
            keys += 1;
            if request.count_only {
                return keys < COUNTED_KEYS_MAX && keys <= keys_max;
            }
            let found = entry.record.find(at).filter(|found| !found.tombstone);
            if let Some(found) = found.filter(|found| within(found.revision.main, min, max)) {
                considered += 1;
                let bytes = kv_len(found.bytes);
                let is_accepted = match plan.method {
                    Method::KeyOrder => Some(true),
                    Method::Ranked(criteria) => {
                        criteria.counters(entry.record, found).map(|it| criteria.accepts(it))
                    }
                    Method::ByValue => None,
                };
                if is_accepted.is_none() {
                    (unranked, unranked_bytes) = (unranked + 1, unranked_bytes + bytes);
                }
                if is_accepted != Some(false) {
                    let without_value = entry.key_len() as u64 + ROW_FIELDS_BYTES;
                    rows += 1;
                    stored.add(bytes);
                    returned.add(if plan.drops_values { bytes.min(without_value) } else { bytes });
                    row_bytes_max = row_bytes_max.max(bytes);
                }
            }
            considered < plan.rows_max && keys <= keys_max
        });
        if keys > keys_max {
            return None;
        }
        let (stored_bytes, returned_bytes) = (stored.bytes, returned.bytes);
        let references = rows.min(references_max as u64);
        let scanned_bytes = keys * ROW_OVERHEAD_BYTES + unranked_bytes;
        // Each has a packed version and a position, and they are read a batch at a time.
        let ranking_bytes = unranked * 2 * PACKED_BYTES + unranked_bytes.min(READ_BYTES_MAX);
        Some(match delivery {
            RangeDelivery::Streamed { chunk_bytes }
                if plan.is_plain && stored_bytes > WHOLE_BYTES_MAX =>
            {
                let chunks = pieces_memory(chunk_bytes.max(row_bytes_max)).min(2 * stored_bytes);
                let reference_bytes = match plan.method {
                    Method::KeyOrder => PACKED_BYTES,
                    Method::Ranked(_) | Method::ByValue => ROW_OVERHEAD_BYTES,
                };
                let memory_bytes = references * reference_bytes + ranking_bytes + chunks;
                ReadCost { keys, scanned_bytes, memory_bytes }
            }
            _ => {
                // Values that are dropped are in memory for one batch.
                let dropped = (stored_bytes - returned_bytes).min(READ_BYTES_MAX);
                let memory_bytes =
                    references * ROW_OVERHEAD_BYTES + ranking_bytes + returned_bytes + dropped;
                let read_bytes = match plan.method {
                    Method::KeyOrder | Method::Ranked(_) => stored_bytes,
                    Method::ByValue => 0,
                };
                ReadCost { keys, scanned_bytes: scanned_bytes + read_bytes, memory_bytes }
            }
        })
    }
}
