//! Connections: listeners, HTTP/1 and HTTP/2 servers, TLS and DNS, each behaving as Go's does where
//! clients can tell. It never looks into etcd's requests or Raft messages.

pub mod ack_timeout;
mod address_literal;
mod address_order;
pub mod addresses;
pub mod app;
pub mod bulk_queue;
pub mod client;
mod conn_task;
pub mod connection_workers;
pub mod disconnect;
pub mod dns;
mod dns_query;
pub mod http1;
mod last_addresses;
pub mod listen;
mod other_runtime;
pub mod progress;
pub mod proxy;
pub mod reset;
mod resolv_conf;
pub mod response;
pub mod tcpproxy;
pub mod tls;
mod uri;
pub mod web;

#[cfg(test)]
mod certificate_tests;
#[cfg(test)]
mod http1_tests;
#[cfg(test)]
mod http2_tests;
#[cfg(test)]
mod tests;
