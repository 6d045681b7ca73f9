//! Bytes between processes: listeners, TLS and the peer protocol.
//! Uses: apply, base, cluster, mvcc, obs, pb, replica, storage, v2

mod address_order;
pub mod addresses;
pub mod answer;
pub mod app;
pub mod bulk_turn;
pub(crate) mod client;
mod conn_task;
pub mod dns;
pub mod edge_threads;
pub mod http1;
pub mod listen;
pub mod progress;
pub mod rafthttp;
pub mod reset;
mod resolv_conf;
pub mod tcpproxy;
pub mod tls;
mod wakes;
pub mod web;

#[cfg(test)]
mod certificate_tests;
#[cfg(test)]
mod http1_tests;
#[cfg(test)]
mod http2_tests;
#[cfg(test)]
mod tests;
