//! What actors tell each other: plain values, by who gets them. No actor names another: each has
//! the way to whom it tells something from `node`, which puts them together.

use crate::actors::feed::Feed;
use crate::actors::handle::tree::Events;
use crate::actors::lease_expiries::AppliedRevoke;
use actix::{Message, Recipient};
use bytes::Bytes;
use rusd_base::error::Result;
use rusd_base::ids::{LeaseId, MemberId};
use rusd_cluster::members::Member;
use rusd_cluster::v2::{self, Image, Stats, Watch};
use rusd_pb::raftpb::{ConfState, Message as RaftMessage};
use rusd_raft::node::StoreWork;
use rusd_rafthttp::stores::Asked;
use rusd_state::apply::{Machine, Reply};
use rusd_state::lease::Change;
use rusd_state::replica::AppliedChange;
use tokio::sync::oneshot;

/// The proposer's end of an entry.
pub type Waiter = oneshot::Sender<Result<Reply>>;

#[derive(Message)]
#[rtype(result = "()")]
#[expect(clippy::large_enum_variant, reason = "actix puts each message into a box")]
pub enum ToStore {
    /// The ways to others, which exist only after this actor.
    Connect { raft: Recipient<ToRaft>, lease_keeper: Recipient<ToLeaseKeeper> },
    /// What raft has committed, or wants, in the order of the log.
    Work(StoreWork<Waiter>),
    /// The checkpointer has made a machine of a leader's snapshot, or of another member's store.
    Installed(Machine),
    /// Of the latter it could not, for this reason.
    NotExchanged(String),
    /// By another member.
    Asked(Asked),
    /// WatchHub wants to be told events from now on, or no longer. The number comes back with
    /// [`Fed::Live`].
    Watch { epoch: u64, hub: Option<Feed> },
    /// Of the v2 API.
    Tree(Box<AskTree>),
    /// The engine was defragmented: the size told is what is in use from now on.
    Shrink(oneshot::Sender<()>),
    /// Brings everything applied to the engine; answered before the process ends.
    Stop(oneshot::Sender<()>),
}

/// What the v2 API asks of the tree that this member has, without the log.
pub enum AskTree {
    /// The tree for a read of this node.
    Open {
        /// Whether all that is below is read, too; for the count of reads.
        recursive: bool,
        path: Bytes,
        reply: oneshot::Sender<std::result::Result<Image, v2::Error>>,
    },
    Watch {
        watch: Watch,
        reply: oneshot::Sender<std::result::Result<Events, v2::Error>>,
    },
    Stats(oneshot::Sender<Stats>),
    /// The tree as it is now, without counting a read.
    Image(oneshot::Sender<Image>),
}

#[derive(Message)]
#[rtype(result = "()")]
pub enum ToRaft {
    /// Takes up what is in the inbox, proposes, saves and sends.
    Flush,
    /// A message from a peer; answered when raft has taken or refused it.
    Step { message: RaftMessage, done: oneshot::Sender<std::result::Result<(), String>> },
    /// A message to this peer was lost.
    Unreachable(MemberId),
    /// The port of this peer refuses connections.
    Refused(MemberId),
    /// Conf changes are applied. That other entries are, RaftActor sees from `Published`.
    Changed(Vec<AppliedChange<Waiter>>),
    /// The leader's snapshot at `index` is in the machine, and the cluster has these members.
    Installed { index: u64, members: Vec<Member> },
    /// A snapshot file is durable: the log may begin behind it.
    SnapSaved { index: u64, term: u64, conf_state: ConfState },
    /// A snapshot has reached this peer, or not.
    SnapStatus { to: MemberId, delivered: bool },
    /// Writes everything down; answered before the process ends.
    Stop(oneshot::Sender<()>),
}

#[derive(Message)]
#[rtype(result = "()")]
pub enum ToLeaseKeeper {
    /// What a batch of entries did to leases, in order.
    Changes(Vec<Change>),
    /// The revocations in a batch of entries.
    Revokes(Vec<AppliedRevoke>),
    /// This member leads in this term and has applied everything before its leadership.
    Promoted(u64),
    /// This member no longer leads in this term.
    Demoted(u64),
    /// The leases are those of a leader's snapshot.
    Restored,
    /// Starts a lease's time anew; its TTL in seconds.
    Renew { id: LeaseId, reply: oneshot::Sender<Result<i64>> },
    /// TTL and remaining time of a lease, in seconds.
    Remaining { id: LeaseId, reply: oneshot::Sender<Result<(i64, i64)>> },
    /// All leases, the first to end first.
    ByDeadline(oneshot::Sender<Vec<i64>>),
}

/// Messages for DiskKeeper. They are sent with `try_send`, since each is repeated while it holds.
#[derive(Message)]
#[rtype(result = "()")]
pub enum ToDiskKeeper {
    /// A peer reports whether its disk is full.
    Peer { id: MemberId, is_full: bool },
    /// A leader's snapshot of at least so many bytes did not fit on the disk.
    SnapshotTooLarge(u64),
}
