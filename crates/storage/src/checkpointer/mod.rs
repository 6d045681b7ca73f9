//! The checkpointer keeps etcd's database file close behind the engine, writes `.snap` files and
//! does the data directory's housekeeping (docs/decisions/checkpoint.md).
//!
//! - `inbox.rs` holds what other threads have requested.
//! - `schedule.rs` decides the next job, and `pacer.rs` the pauses within one. Both are pure.
//! - `executor.rs` runs the jobs, and reports to its [`Host`].

mod executor;
mod inbox;
mod pacer;
pub mod schedule;
#[cfg(test)]
mod tests;

pub use executor::Checkpointer;
pub use inbox::Inbox;
pub use schedule::{MemberStatus, Schedule, Urgency};

use rusd_state::replica::SnapshotState;

/// The member that the checkpointer works for. No method blocks.
pub trait Host: Send + Sync {
    fn status(&self) -> MemberStatus;
    /// The database file now has everything in the first `log_bytes` of the WAL.
    fn checkpointed(&self, log_bytes: u64);
    /// The snapshot's file is durable. The host has the WAL record it, then tells the [`Inbox`].
    fn snapshot_saved(&self, snapshot: &SnapshotState);
    /// The member must stop.
    fn fail(&self, reason: String);
}
