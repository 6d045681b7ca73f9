//! The messages of the API and the HTTP paths of its methods: tables that `build/schema.rs` makes
//! of `proto/`, so that a new field or method is in the gateway at once.

/// A message: its fields, in the order of the proto file, which is that of etcd's JSON.
pub struct Message(pub &'static [Field]);

pub struct Field {
    pub number: u32,
    /// Name in the proto file; answers use it.
    pub name: &'static str,
    /// Name in camel case, which requests may use as well.
    pub json_name: &'static str,
    pub kind: Kind,
    /// Whether it holds any number of them.
    pub is_list: bool,
    /// The group of which it is one: it says by being there that it was chosen, even if it is zero.
    pub oneof: Option<&'static str>,
}

/// What a field holds.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "which of them are in use is for proto/ to say")]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    Int32,
    /// A number that JSON writes as text.
    Int64,
    Uint32,
    /// A number that JSON writes as text.
    Uint64,
    /// A string of UTF-8.
    Text,
    /// Bytes, in base64.
    Bytes,
    /// One of several names.
    Enum(&'static Enum),
    Message(&'static Message),
}

/// Names for numbers.
pub struct Enum {
    /// With its package.
    pub name: &'static str,
    /// Number and name.
    pub values: &'static [(i32, &'static str)],
}

/// An HTTP path of a method.
pub struct Route {
    /// `/v3/kv/put`.
    pub path: &'static str,
    /// `/etcdserverpb.KV/Put`.
    pub method: &'static str,
    pub input: &'static Message,
    pub output: &'static Message,
    pub client_streams: bool,
    pub server_streams: bool,
}

include!(concat!(env!("OUT_DIR"), "/schema.rs"));

pub fn route(path: &str) -> Option<&'static Route> {
    let at = ROUTES.binary_search_by(|route| route.path.cmp(path));
    at.ok().map(|at| &ROUTES[at])
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_pb::methods::{self, Lookup};

    /// Paths of etcd v3.5.17, aliases included.
    const PATHS: usize = 51;

    #[test]
    fn every_path_leads_to_a_method_that_is_served() {
        assert_eq!(ROUTES.len(), PATHS);
        for route in ROUTES {
            assert!(matches!(methods::find(route.method), Lookup::Found(_)), "{}", route.method);
            assert!(super::route(route.path).is_some_and(|found| found.method == route.method));
        }
        assert!(super::route("/v3/kv/lease/revoke").is_some());
        assert!(super::route("/v3/kv").is_none());
    }
}
