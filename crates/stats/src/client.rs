//! The identity of a client.

use rusd_pb::rusdpb;
use std::sync::Arc;

/// Bytes of a name that the tables keep.
const NAME_BYTES_MAX: usize = 128;

/// The user, certificate name and address of a call. The names are shared with its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    pub user: Option<Arc<str>>,
    pub common_name: Option<Arc<str>>,
    /// `host:port`, or `@` for a Unix socket.
    pub address: Option<Arc<str>>,
}

impl Client {
    /// The user, the common name and the address; empty if absent.
    pub fn names(&self) -> [&str; 3] {
        [&self.user, &self.common_name, &self.address].map(|name| name.as_deref().unwrap_or(""))
    }

    /// Cuts long names, so that a row has a bounded size.
    pub fn bounded(mut self) -> Client {
        for name in [&mut self.user, &mut self.common_name].into_iter().flatten() {
            if name.len() > NAME_BYTES_MAX {
                *name = cut(name).into();
            }
        }
        self
    }

    pub fn to_message(&self) -> rusdpb::Client {
        message(self.names())
    }

    /// [`Client::names`] without the port, which changes with each connection.
    pub(crate) fn row_key(&self) -> [&str; 3] {
        let [user, common_name, address] = self.names();
        [user, common_name, address.rsplit_once(':').map_or(address, |(host, _)| host)]
    }

    pub(crate) fn to_row_message(&self) -> rusdpb::Client {
        message(self.row_key())
    }
}

fn message(names: [&str; 3]) -> rusdpb::Client {
    let [user, common_name, address] = names.map(|name| cut(name).to_owned());
    rusdpb::Client { user, common_name, address }
}

fn cut(name: &str) -> &str {
    (0..=name.len().min(NAME_BYTES_MAX)).rev().find_map(|end| name.get(..end)).unwrap_or("")
}
