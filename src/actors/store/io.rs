//! All that StoreActor's state needs of the disk, the network and timers. `actix_io.rs` has the
//! real ones.

use crate::actors::raft::messages::Waiter;
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
use rusd_cluster::v2::Image;
use rusd_mvcc::{CompactionScan, RemovedVersions, ScanResult};
use rusd_pb::raftpb::Message;
use rusd_state::consistency::digests::DigestResponse;
use rusd_state::repair::{RepairEffect, RepairEvent};
use rusd_state::replica::{Replica, ReplicatedState};
use std::ops::Range;
use std::time::Duration;

/// What comes back from a [`StoreIo`]. `F` is the file of a copied store.
#[derive(actix::Message)]
#[rtype(result = "()")]
pub enum StoreEvent<F: 'static> {
    CompactionDue,
    CompactionScanned(ScanResult),
    /// `None` if the peer has not responded.
    Digests(MemberId, Option<DigestResponse>),
    Repair(RepairEvent<F>),
}

/// No method waits, except for the small files that a repair writes.
pub trait StoreIo<F> {
    /// Delivers [`StoreEvent::CompactionDue`] after `delay`.
    fn schedule_compaction(&mut self, delay: Duration);
    /// On another thread, drops `removed` and runs `scan`, whose result it delivers.
    fn scan(&mut self, removed: RemovedVersions, scan: Option<CompactionScan>);
    /// Opens the database of the leader's snapshot at `index`, for `Replica::replace_store`.
    fn open_snapshot(&mut self, index: u64);
    fn snapshot_installed(&mut self, index: u64);
    /// Sends the store to a peer, and reports the outcome to RaftActor.
    fn send_snapshot(&mut self, message: Message, tree: Image, state: &ReplicatedState);
    /// Has a snapshot taken as soon as possible.
    fn request_snapshot(&mut self);
    /// The index of the newest snapshot, and the commit index that the WAL has durably.
    fn log_bounds(&self) -> (u64, u64);
    fn is_connected(&self, peer: MemberId) -> bool;
    /// Delivers [`StoreEvent::Digests`].
    fn request_digests(&mut self, peer: Member, entries: Range<u64>);
    /// Runs an effect other than `Quarantine`, `RaiseCorruptAlarm` and `Exit`, which need no I/O.
    fn repair(&mut self, effect: RepairEffect<F>, replica: &mut Replica<Waiter>);
    /// Stops the member, once its peers have had time to learn of its removal.
    fn leave(&mut self);
}
