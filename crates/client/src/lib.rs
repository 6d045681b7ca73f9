//! The etcd client that rusd's commands, its gRPC proxy and cluster discovery share. [`Members`]
//! keeps a connection to each endpoint and fails over between them. [`Client`] adds login and
//! timeouts. It works with any etcd, and never repeats a write that a member may have processed.

mod client;
mod diagnosis;
pub mod members;
mod options;

pub use client::{Client, Stored, prefix_end};
pub use members::{Dialer, Members};
pub use options::{ConnectOptions, Login};
