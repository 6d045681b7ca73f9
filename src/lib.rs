//! The rusd server, a drop-in replacement for etcd: the [`actors`] that own a member's state, the
//! protocols that clients use ([`grpc`], [`gateway`], [`http`], [`v2http`], [`grpcproxy`]), and
//! [`node`], which starts and stops a member.
//!
//! The lower layers are the crates in `crates/`, and are re-exported here. This crate never
//! decides what an entry does to the store, and defines no disk format.

pub mod actors;
mod deprecated;
pub mod gateway;
pub mod grpc;
pub mod grpcproxy;
pub mod http;
pub mod node;
mod reexports;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod simulation;
pub mod v2http;

pub use reexports::{
    apply, auth, base, cli, cluster, history, lease, mvcc, obs, pb, raft, replica, storage,
    transport, v2,
};
