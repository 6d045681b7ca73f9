//! etcd's gRPC protocol: the messages and services generated from `proto/`, the table of methods,
//! and the formats of gRPC's headers. It never opens a connection or handles a request.

pub mod codec;
mod generated;
pub mod methods;
pub mod wire;

pub use generated::*;
pub use raft_proto::eraftpb as raftpb;
