//! All that RaftActor needs of the disk and the network. `wal_io.rs` has the real ones.

use super::messages::{ReadWaiter, Waiter, WalSynced};
use rusd_cluster::members::{Member, PeerChange};
use rusd_pb::raftpb::{ConfState, Entry, Message, Snapshot};
use rusd_raft::effect::WalWrite;
use rusd_raft::log::LogReader;
use rusd_raft::node::{Acknowledged, RaftNode};
use std::time::Instant;

/// The Raft node as RaftActor runs it, on the log `L`.
pub type Raft<L> = RaftNode<L, Waiter, ReadWaiter>;

/// The WAL and the transport. Writes take effect in order. After an error the member must exit.
pub trait RaftIo<L: LogReader> {
    fn send(&mut self, messages: Vec<Message>);
    /// Returns whether the write is durable already. If not, [`WalSynced::Ready`] follows.
    fn append(&mut self, write: WalWrite) -> Result<bool, String>;
    /// Returns once the leader's snapshot is durable.
    fn persist_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String>;
    /// Returns once all writes are durable.
    fn sync(&mut self);
    /// Delivers `event` once all earlier writes are durable.
    fn after_sync(&mut self, event: WalSynced);
    /// When the write in progress began.
    fn busy_since(&mut self) -> Option<Instant>;
    /// Called before each flush. With `is_allowed`, appends may block the caller for a short time.
    fn allow_inline_writes(&mut self, is_allowed: bool);
    /// Whether the WAL can take a peer's entries.
    fn has_space_for(&self, entries: &[Entry]) -> bool;
    /// Persists, or clears, the proof that the log has lost an acknowledged entry.
    fn save_lost_entry(&mut self, entry: Option<Acknowledged>);
    /// Records the member's own snapshot in the WAL, and then delivers [`WalSynced::Snapshot`].
    fn record_snapshot(&mut self, index: u64, term: u64, conf_state: ConfState);
    /// Releases the entries that are no longer needed.
    fn compact_log(&mut self, raft: &mut Raft<L>, cause: LogCompaction);
    fn change_peer(&mut self, change: PeerChange);
    fn replace_peers(&mut self, members: Vec<Member>);
    /// A context for a read index, which no other request of the cluster has.
    fn unique_id(&mut self) -> u64;
}

/// Why the log may be compacted.
#[derive(Clone, Copy, Debug)]
pub enum LogCompaction {
    /// The WAL has a snapshot at this index, the member's own or the leader's.
    Snapshot(u64),
    /// The member's own snapshot at this index releases nothing.
    Skipped(u64),
    /// Time has passed, or space is low.
    Periodic,
}
