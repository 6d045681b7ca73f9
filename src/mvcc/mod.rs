//! The multi-version store: key index, revisions, ranges, transactions, compaction, hashes.
//! Uses: base, pb

pub mod auto_compact;
pub mod backend;
mod cache;
mod chunks;
mod compact;
mod contents;
pub mod corrupt;
pub mod counts;
mod estimate;
mod fetch;
mod gathered;
mod hash;
mod index;
mod listing;
mod moment;
mod older;
mod read;
mod restore;
mod row;
mod saved;
mod select;
pub mod size;
mod store;
#[cfg(test)]
mod testing;
mod versions;
pub mod watch;

pub use chunks::{Chunk, Chunks};
pub use compact::{
    CompactProgress, CutOff, FINISHED as FINISHED_COMPACTION, Look, Looked,
    SCHEDULED as SCHEDULED_COMPACTION, compacted_revision,
};
pub use estimate::{ROW_OVERHEAD_BYTES, RangeDelivery, ReadCost};
pub use hash::BUCKETS;
pub use listing::{Listed, Listing};
pub use read::Reader;
pub use row::{Change, Row, is_deletion, key_only, kv_deleted, main_revision};
pub(crate) use row::{parse_revision_key, revision_key, tombstone_key};
pub use saved::Due;
pub(crate) use select::header;
pub use select::{ReadError, WHOLE_BYTES_MAX};
pub use store::{Current, Store};
