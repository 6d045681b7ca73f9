//! rusd's commands other than the server, one module each, and the command line that chooses among
//! them. They parse arguments, print, and return an exit code. They never start a member or write
//! to a member's data directory.

pub mod audit;
pub mod check;
pub mod cluster;
mod command;
pub mod daemon;
pub mod default_release;
mod display;
pub mod du;
pub mod etcdctl_flags;
pub mod gateway;
pub mod grpc_proxy_args;
mod help;
pub mod history;
mod member_metrics;
pub mod pflag;
mod prefix_quota;
mod runtime;
pub mod salvage;
pub mod srv_discovery;
pub mod top;

pub use command::{Command, Invocation, parse};
