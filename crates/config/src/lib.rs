//! The server's configuration: etcd's flags, `ETCD_*` variables and configuration file become one
//! [`Config`], or are rejected with etcd's error text and exit code. It never starts anything.

pub mod file;
pub mod flags;
pub mod gates;
pub mod parse;
pub mod prefix_quota;
pub mod self_join;
pub mod settings;
mod startup_log;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod values;
pub mod yaml;

pub use parse::{ServerCommand, parse};
use rusd_base::govalue;
pub use settings::{Config, TlsConfig};
