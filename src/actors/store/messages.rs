//! What StoreActor receives.

use crate::actors::handle::tree::Events;
use crate::actors::lease_keeper::messages::ToLeaseKeeper;
use crate::actors::raft::messages::{ToRaft, Waiter};
use crate::actors::watch_hub::feed::Feed;
use actix::{Message, Recipient};
use bytes::Bytes;
use rusd_cluster::v2::{self, Image, Stats, Watch};
use rusd_raft::effect::StoreWork;
use rusd_rafthttp::stores::Asked as PeerRequest;
use rusd_state::apply::Machine;
use tokio::sync::oneshot;

/// A message for StoreActor.
#[derive(Message)]
#[rtype(result = "()")]
#[expect(clippy::large_enum_variant, reason = "actix puts each message into a box")]
pub enum ToStore {
    /// Gives an actor that was made without handles the addresses of the others.
    Connect { raft: Recipient<ToRaft>, lease_keeper: Recipient<ToLeaseKeeper> },
    /// Committed entries, or a snapshot to install or send, in the order of the log.
    Work(StoreWork<Waiter>),
    /// The installer has opened a leader's snapshot, or another member's store.
    Installed(Machine),
    /// It has failed to open another member's store, for this reason.
    NotExchanged(String),
    /// A peer's request for this store or its digests.
    Asked(PeerRequest),
    /// WatchHub wants events from now on, or no longer. `epoch` comes back with the first.
    Watch { epoch: u64, hub: Option<Feed> },
    /// A request of the v2 API.
    Tree(Box<AskTree>),
    /// The database file was defragmented, so its reported size is now the size in use.
    Shrink(oneshot::Sender<()>),
    /// Hands everything that is applied to the engine, and then replies.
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
