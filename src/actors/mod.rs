//! The actors, each in a folder with its state, its messages and its handle. They never wait for
//! each other. What any thread may read without a message is in `node_state`, and what the
//! protocols may use is in [`handle`].

pub mod auth;
pub mod checkpointer;
pub mod compactor;
pub(crate) mod consistency;
pub mod defragment;
pub mod disk_keeper;
pub mod handle;
pub mod ids;
pub mod lease_keeper;
pub(crate) mod mailbox;
pub(crate) mod node_state;
pub(crate) mod quota_keeper;
pub mod raft;
pub mod rt;
pub(crate) mod shutdown;
pub mod store;
#[cfg(test)]
pub(crate) mod testing;
pub mod watch_hub;

pub use consistency::periodic as corruption;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::paths::*;
