//! Consensus: a driver around the raft crate's `RawNode`, with etcd's settings. It takes messages,
//! proposals and ticks, and returns what to persist, send and apply. Start at [`node`].
//!
//! It never does I/O or reads a clock, so that the simulation can run it unchanged.

pub mod bootstrap;
#[doc(hidden)]
pub mod deprecated;
pub mod driver;
pub mod effect;
mod follower_reads;
mod hung_write;
pub mod log;
pub mod node;
mod persist;
mod probes;
pub mod reads;
pub mod ready;
pub mod snapshot_transfers;
pub mod validate;

#[doc(hidden)]
pub use deprecated::leader_only;
