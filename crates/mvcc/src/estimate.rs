//! Estimates from the key index what reads will cost, before they are admitted.

use crate::contents::Contents;
use crate::index::Keys;
use crate::range_cursor::pieces_memory;
use crate::row::kv_len;
use crate::select::{Plan, READ_BYTES_MAX, WHOLE_BYTES_MAX, within};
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
        let (mut keys, mut rows) = (0, 0);
        let (mut stored_bytes, mut returned_bytes, mut row_bytes_max) = (0, 0, 0);
        self.index.visit(Keys::new(&request.key, &request.range_end), |entry| {
            keys += 1;
            if request.count_only {
                return keys < COUNTED_KEYS_MAX && keys <= keys_max;
            }
            let found = entry.record.find(at).filter(|found| !found.tombstone);
            if let Some(found) = found.filter(|found| within(found.revision.main, min, max)) {
                let bytes = kv_len(found.bytes);
                let without_value = entry.key_len() as u64 + ROW_FIELDS_BYTES;
                rows += 1;
                stored_bytes += bytes;
                returned_bytes += if plan.drops_values { bytes.min(without_value) } else { bytes };
                row_bytes_max = row_bytes_max.max(bytes);
            }
            rows < plan.rows_max as u64 && keys <= keys_max
        });
        if keys > keys_max {
            return None;
        }
        let walked_bytes = keys * ROW_OVERHEAD_BYTES;
        Some(match delivery {
            RangeDelivery::Streamed { chunk_bytes }
                if plan.is_plain && stored_bytes > WHOLE_BYTES_MAX =>
            {
                let chunks = pieces_memory(chunk_bytes.max(row_bytes_max)).min(2 * stored_bytes);
                let memory_bytes = rows * PACKED_BYTES + chunks;
                ReadCost { keys, scanned_bytes: walked_bytes, memory_bytes }
            }
            _ => {
                // Values that are dropped are in memory for one batch.
                let dropped = (stored_bytes - returned_bytes).min(READ_BYTES_MAX);
                let memory_bytes = rows * ROW_OVERHEAD_BYTES + returned_bytes + dropped;
                ReadCost { keys, scanned_bytes: walked_bytes + stored_bytes, memory_bytes }
            }
        })
    }
}
