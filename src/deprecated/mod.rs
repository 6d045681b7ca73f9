//! Public items that were replaced, as wrappers around their successors, for programs that use
//! rusd as a library. The server uses none of them. Other modules name this one only to re-export
//! an item at its old path, and in the defaults of the `Node` trait.

#![allow(deprecated)]

pub mod actors;
pub mod auth_handle;
pub mod core;
pub mod grpc;
mod published;
#[cfg(test)]
mod tests;

/// Former modules of `rusd::actors`.
pub mod paths {
    pub mod core {
        pub use crate::actors::handle::{Answer, Node, NodeHandle, RaftStatus};
        pub use crate::actors::raft::handle::request_timeout;
        pub use crate::deprecated::core::Core;
    }

    pub mod feed {
        pub use crate::actors::watch_hub::feed::{Events, Fed, Feed, Skipped};

        type Batch = Vec<(i64, Vec<rusd_state::apply::Event>)>;

        #[deprecated = "WatchHub delivers all events"]
        pub type AtOnce = std::sync::Arc<dyn Fn(Batch) -> Result<Option<Fed>, Batch> + Send + Sync>;
    }

    pub mod inbox {
        pub use crate::actors::raft::messages::RaftRequest as Ask;
        pub use crate::actors::raft::queue::{
            InFlight as Waiting, RequestQueue as Inbox, RequestReceiver as Outlet,
        };
    }

    pub mod lease_expiries {
        pub use crate::actors::lease_keeper::expiries::AppliedRevoke;
    }

    pub mod maintenance {}

    pub mod membership {
        pub use crate::actors::handle::promotion_failure;
    }

    pub mod messages {
        pub use crate::actors::disk_keeper::messages::ToDiskKeeper;
        pub use crate::actors::lease_keeper::messages::ToLeaseKeeper;
        pub use crate::actors::raft::messages::{ToRaft, Waiter};
        pub use crate::actors::store::messages::{AskTree, ToStore};
    }

    pub mod published {
        pub use crate::deprecated::published::Published;
    }

    pub mod tree {}
}
