//! Cluster membership: member ids, the member table, the cluster version, and the rules for
//! changing them. [`v2`] is etcd's old store, which holds the members in `.snap` files.
//!
//! It is deterministic, and never does I/O or reads a clock.

pub mod advice;
pub mod identity;
pub mod lifecycle;
pub mod members;
pub mod reconfig;
pub mod record;
pub mod self_join;
pub mod space;
pub mod state;
pub mod v2;
pub mod version;
