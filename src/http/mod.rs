//! Plain HTTP: health, version and metrics for clients; members and leases for peers.

pub mod client;
pub mod hashkv;
pub mod health;
pub mod paths;
pub mod peer;
pub mod pprof;
pub mod text;
pub(crate) mod waiting;

pub use client::{AccessControl, ClientHttp, client_router, metrics_router, with_access_control};
pub use hashkv::HashRead;
pub use health::LocalRead;
pub use paths::not_found;
pub use peer::peer_router;

#[cfg(test)]
mod tests;
