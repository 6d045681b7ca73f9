//! The actors and the handles by which edges reach them. What actors tell each other is in
//! [`messages`]; nobody waits. Edges ask raft by way of [`inbox`], events go to WatchHub by
//! [`feed`], and what everybody may read without asking is in [`published`].

mod alarm_log;
pub mod auth;
pub mod checkpointer;
pub mod compactor;
pub mod core;
pub mod corruption;
pub mod defragment;
pub mod disk_keeper;
mod downgrade;
pub mod feed;
pub mod handle;
pub(crate) mod history_guard;
pub mod ids;
pub mod inbox;
pub mod lease_expiries;
pub mod lease_keeper;
mod lease_predecessor;
mod lifecycle;
pub mod maintenance;
mod member_log;
pub mod membership;
pub mod messages;
pub mod published;
pub mod raft;
pub mod rt;
pub mod store;
#[cfg(test)]
pub(crate) mod testing;
mod timings;
pub mod tree;
pub mod watch_hub;
