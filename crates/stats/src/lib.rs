//! The statistics of one member: bounded tables of calls by client, prefix and key, of leases by
//! holder, and of the latest deletions and slow requests. `proto/stats.proto` describes the rows.
//!
//! Time is a parameter, in microseconds since the member started. This crate never reads a clock,
//! starts a thread or timer, or does I/O.

mod call_tables;
mod client;
mod heavy_table;
mod key;
mod lease_holders;
mod recent;
mod recorder;
mod usage;

pub use call_tables::{CallTables, Sample};
pub use client::Client;
pub use key::{InlineKey, KEY_BYTES_MAX, prefix_of};
pub use lease_holders::{LeaseHolders, LeaseState};
pub use recent::{Deletions, Recent};
pub use recorder::CallRecorder;
pub use usage::{CallCounts, WriteCounts};
