//! What RaftActor receives: requests through its bounded queue, and everything else as messages.

use actix::Message;
use bytes::Bytes;
use rusd_base::error::Result;
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
use rusd_pb::raftpb::{ConfChange, ConfState, Message as RaftMessage};
use rusd_raft::node::Proposal;
use rusd_state::apply::Reply;
use rusd_state::replica::AppliedChange;
use tokio::sync::oneshot;

/// Receives the result of a proposal, once this member has applied it.
pub type Waiter = oneshot::Sender<Result<Reply>>;

/// Receives a read index.
pub type ReadWaiter = oneshot::Sender<Result<u64>>;

/// An item of the [`RequestQueue`](super::RequestQueue).
pub enum RaftRequest {
    Propose(Proposal<Waiter>),
    /// Asks for an index at or above everything that was committed before the request.
    ReadIndex(ReadWaiter),
    /// Entries that only the leader of `term` may propose. They are never forwarded.
    ProposeAsLeader {
        term: u64,
        payloads: Vec<Bytes>,
    },
    /// Starts a leadership transfer, if this member leads.
    TransferTo(MemberId),
    /// Proposes a membership change. The reply comes when Raft has applied it.
    Change {
        change: ConfChange,
        reply: Waiter,
    },
    /// Asks the leader for a member's match index and its own.
    Progress {
        member: MemberId,
        reply: oneshot::Sender<Result<(u64, u64)>>,
    },
    /// Advances the election timer by so many ticks.
    Advance(usize),
}

/// A message for RaftActor.
#[derive(Message)]
#[rtype(result = "()")]
pub enum ToRaft {
    /// Takes the queued requests, and then proposes, persists and sends.
    Flush,
    /// A peer's message. `done` gets whether Raft has accepted it.
    Step { message: RaftMessage, done: oneshot::Sender<std::result::Result<(), String>> },
    /// A message to this peer was lost.
    Unreachable(MemberId),
    /// This peer's port refuses connections.
    Refused(MemberId),
    /// StoreActor has applied membership changes. Of other entries it only publishes the index.
    Changed(Vec<AppliedChange<Waiter>>),
    /// StoreActor has installed the leader's snapshot at `index`, which has these members.
    Installed { index: u64, members: Vec<Member> },
    /// The checkpointer has made a snapshot file durable.
    SnapSaved { index: u64, term: u64, conf_state: ConfState },
    /// Whether a snapshot has reached this peer.
    SnapStatus { to: MemberId, delivered: bool },
    /// Persists everything, and then replies.
    Stop(oneshot::Sender<()>),
}

/// What the WAL's writer has made durable.
#[derive(Message)]
#[rtype(result = "()")]
pub enum WalSynced {
    /// The entries and hard states of all Readys up to this number.
    Ready(u64),
    /// That these membership changes are committed.
    Changes(Vec<AppliedChange<Waiter>>),
    /// The record of the member's own snapshot at this index.
    Snapshot(u64),
}
