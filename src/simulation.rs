//! The actors' states and handles, for `tests/sim` to run without threads. Only the `simulation`
//! feature has this module, and it is no part of the public API.

pub use crate::actors::disk_keeper::state::ClusterDisks;
pub use crate::actors::handle::lessor::Lessor;
pub use crate::actors::handle::watch::{Notice, Request as WatchRequest, Watching};
pub use crate::actors::ids::Ids;
pub use crate::actors::lease_keeper::state::{LeaseState, Terms};
pub use crate::actors::lease_keeper::{handle::LeaseHandle, messages::ToLeaseKeeper};
pub use crate::actors::mailbox::Mailbox;
pub use crate::actors::node_state::{NodeState, PublishedLifecycle, Publisher, Publishers};
pub use crate::actors::raft::handle::{RaftHandle, RaftTiming};
pub use crate::actors::raft::io::{LogCompaction, Raft, RaftIo};
pub use crate::actors::raft::messages::{RaftRequest, ToRaft, Waiter, WalSynced};
pub use crate::actors::raft::queue::{RequestQueue, RequestReceiver};
pub use crate::actors::raft::state::{RaftLinks, RaftState};
pub use crate::actors::store::io::{StoreEvent, StoreIo};
pub use crate::actors::store::state::{StoreLinks, StoreState};
pub use crate::actors::store::{compaction::Compaction, handle::StoreHandle, messages::ToStore};
pub use crate::actors::watch_hub::feed::{Fed, Feed};
pub use crate::actors::watch_hub::state::WatchState;

use crate::actors::handle::watch::Tell;
use rusd_base::backpressure::StreamBuffer;
use rusd_mvcc::watch::StreamId;

/// A feed with its own bound, so that a few events can overflow it.
pub fn feed(hub: Mailbox<Fed>, bytes_max: usize) -> Feed {
    Feed::bounded(hub, bytes_max)
}

/// The same for a watch stream.
pub fn watch_stream(id: StreamId, hub: Tell, eager: Tell, buffer: StreamBuffer) -> Watching {
    Watching::unpaced(id, hub, buffer).with_eager_progress(eager)
}
