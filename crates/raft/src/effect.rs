//! What a [`RaftNode`](crate::node::RaftNode) asks its caller to do.

use crate::driver::NodeStatus;
use rusd_pb::raftpb::{Entry, HardState, Message, Snapshot};

/// One step for RaftActor. Effects must be run in order, and all before the node is asked for more;
/// `ready.rs` says why. `W` waits for a proposal's result, and `R` for a read index.
pub enum RaftEffect<W, R> {
    /// Publish the node's status, which has changed from this one.
    PublishStatus(NodeStatus),
    /// Send these messages to peers. They may be lost.
    Send(Vec<Message>),
    /// Append to the WAL, and call `on_persisted` once that is fsynced.
    Append(WalWrite),
    /// Durably record the leader's snapshot. It replaces the log once a hard state commits it.
    PersistSnapshot(Box<Snapshot>),
    /// Wait until everything that was appended is fsynced.
    Sync,
    /// Pass this on to StoreActor.
    ToStore(StoreWork<W>),
    /// Give these readers their read index.
    ReadIndex(u64, Vec<R>),
    /// Count a read index that got no response in time, and is requested again.
    CountSlowRead,
    /// Fail these readers, because the leader has changed.
    FailReads(Vec<R>),
    /// Fail these proposals, which Raft has dropped.
    FailProposals(Vec<W>),
}

/// The records of the Ready with the number `ready`.
#[derive(Default)]
pub struct WalWrite {
    pub ready: u64,
    pub hard_state: Option<HardState>,
    pub entries: Vec<Entry>,
}

/// What the store must do, in the order of the log.
pub enum StoreWork<W> {
    Apply(CommittedBatch<W>),
    /// Replace everything that was applied by the leader's snapshot, whose files are on disk.
    Install(Snapshot),
    /// Send a snapshot to a peer, in this message.
    Send(Box<Message>),
}

/// Consecutive entries that are committed, and in this member's WAL.
pub struct CommittedBatch<W> {
    /// The proposers of these or later entries, by request ID.
    pub waiters: Vec<(u64, W)>,
    pub entries: Vec<Entry>,
    /// The node's status when it released the entries.
    pub standing: NodeStatus,
}
