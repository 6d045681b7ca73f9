//! What the edges hold: cheap clones that hide the actors' addresses.

pub mod auth;
pub mod lease;
mod response_pacer;
pub mod tree;
pub mod watch;

pub use crate::actors::auth::handle::AuthHandle;
pub use crate::actors::core::{Answer, Core, Node, NodeHandle, RaftStatus};
pub use crate::actors::membership::promotion_failure;
