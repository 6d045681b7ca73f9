//! Who makes a call: what it says of that, and what follows.

use rusd_state::auth::Caller;
use std::sync::Arc;

/// What a call says about who makes it.
#[derive(Clone, Default)]
pub struct Credentials {
    /// From the call's metadata.
    pub token: Option<Box<str>>,
    /// The name in the certificate of the connection, empty if it has none; there if certificates
    /// are demanded of clients and the call may use it.
    pub common_name: Option<Arc<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub name: Arc<str>,
    pub revision: u64,
}

impl Identity {
    /// As checks take it.
    pub fn caller(&self) -> Caller<'_> {
        Caller { name: &self.name, revision: self.revision }
    }
}
