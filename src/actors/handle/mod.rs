//! What the protocols may use of the actors: the [`Node`] trait, and the types in its methods.

pub mod auth;
mod cluster;
mod downgrade;
mod leader;
pub mod lease;
pub(crate) mod lessor;
mod local_node;
mod node;
mod response_pacer;
pub mod tree;
mod v2_tree;
pub mod watch;

pub(crate) use crate::actors::auth::AuthClient;
pub(crate) use crate::actors::node_state::NodeState;
pub(crate) use crate::actors::node_state::ShutdownGuard;
pub(crate) use crate::actors::quota_keeper::handle::{PrefixQuotas, QuotaAttempt, QuotaPermit};
pub(crate) use crate::actors::raft::handle::request_timeout;
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::{auth_handle::AuthHandle, core::Core};
pub(crate) use cluster::ClusterAdmin;
pub use cluster::promotion_failure;
pub(crate) use downgrade::Downgrades;
pub(crate) use leader::LeaderClient;
pub(crate) use lessor::Lessor;
pub(crate) use local_node::LocalNode;
pub use node::{Answer, Node, NodeHandle, RaftStatus};
pub(crate) use v2_tree::V2Tree;
