//! A member's data directory: etcd's write-ahead log (WAL), the fjall engine, and checkpoints into
//! etcd's database file. Calls block. It never uses async code or the network.
//!
//! # What counts after a crash
//! * The log. A write is answered when it is synced there, on a quorum and on this member.
//! * etcd's database file is never written ahead of what the log durably commits, nor left behind
//!   the newest snapshot that the log records. An error while it is written costs nothing but its
//!   being late. `recovery` decides about files that a copy or a restore has put together.
//! * The engine is a cache of the two. Damage, a missing table or another member's identity has it
//!   removed and made again, loudly. That is possible since a segment of the log is let go of only
//!   when the file and a `.snap` that cover it are durable.
//! * Damage in the log or in the file is found by checksums and named with its place, and a start
//!   that meets it ends, unless it is the file's and can be repaired, by `salvage.rs` or with
//!   another member's store. Only a torn tail of the log's last segment is cut off, and only if it
//!   was never synced.

pub mod check;
pub mod checkpoint;
pub mod checkpointer;
pub mod datadir;
#[doc(hidden)]
pub mod deprecated;
pub mod engine;
mod file_identity;
mod files;
pub mod founding;
#[cfg(test)]
mod fuzz;
pub mod image;
pub mod import;
pub mod initial_state;
pub mod install;
pub mod markers;
pub mod ownership;
pub mod quarantine;
pub mod recovery;
pub mod salvage;
pub mod snap;
pub mod space;
#[cfg(test)]
mod testing;
pub mod wal;
