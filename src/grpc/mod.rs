//! etcd's gRPC API, over a `Node` and a reader of the store.
//!
//! A call passes `middleware` and reaches its handler in `services`. The handler checks it, gets a
//! permit from [`admission`], and proposes or reads through the `GrpcContext`. `streaming` sends
//! large responses, and [`activity`] records the call. Only admission control and the statistics
//! have state that outlives a call.

pub mod activity;
pub mod admission;
pub(crate) mod context;
pub(crate) mod middleware;
pub mod port;
pub(crate) mod services;
pub mod status;
pub(crate) mod streaming;
pub mod validate;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::grpc::paths::*;
pub use context::{GrpcOptions, Reads};
pub(crate) use middleware::metrics::CallMetrics;
pub use middleware::{observer::Observer, traces};
pub use rusd_pb::{methods, wire};
pub use services::Services;
