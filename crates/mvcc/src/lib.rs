//! The multi-version key-value store: the key index, revisions, ranges, transactions, compaction,
//! hashes and the table of watchers.
//!
//! It is deterministic and does no I/O: rows are read and written through [`backend::Backend`]. It
//! never starts a thread or reads a clock.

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
mod hash;
mod index;
mod index_checkpoint;
mod previous_row;
mod range_cursor;
mod range_options;
mod rank;
mod read;
mod read_snapshot;
mod restore;
mod restore_map;
mod row;
mod select;
pub mod size;
mod store;
#[cfg(test)]
mod testing;
pub mod unverified;
#[doc(hidden)]
pub mod usage;
mod value_sort;
mod version_chain;
mod versions;
pub mod watch;

pub use chunks::{Chunk, Chunks};
pub use compact::{
    CompactProgress, CompactionScan, FINISHED as FINISHED_COMPACTION, RemovedVersions,
    SCHEDULED as SCHEDULED_COMPACTION, ScanResult, compacted_revision,
};
#[doc(hidden)]
pub use compact::{CompactionScan as Look, RemovedVersions as CutOff, ScanResult as Looked};
pub use estimate::{ROW_OVERHEAD_BYTES, RangeDelivery, ReadCost};
pub use hash::BUCKETS;
pub use index_checkpoint::Due;
pub use range_cursor::{Listed, Listing};
pub use read::Reader;
pub use row::{Change, Row, is_deletion, key_only, kv_deleted, main_revision};
pub use row::{parse_revision_key, revision_key, tombstone_key};
pub use select::header;
pub use select::{ReadError, WHOLE_BYTES_MAX};
pub use store::{Current, Store};
