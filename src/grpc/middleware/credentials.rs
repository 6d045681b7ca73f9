//! Who makes a call, by its headers and its connection. It is found out once, before the service
//! gets the request, and travels with it.

use crate::actors::handle::auth::Credentials;
use http::{Extensions, HeaderMap};
use rusd_pb::methods::{Kind, Method};
use rusd_transport::app::PeerInfo;
use std::sync::Arc;
use tonic::Request;

/// Metadata with a token; what etcd's gateway makes of an HTTP header comes second.
const TOKEN_NAMES: [&str; 2] = ["token", "authorization"];
/// How HTTP clients begin the value of that header.
const BEARER: &str = "Bearer ";
/// Metadata of calls that come through a gateway, whose certificate is not the caller's.
const GATEWAY: &str = "grpcgateway-accept";

/// Notes in a request who makes it. While authentication is off nobody asks, unless the call may
/// outlive the moment in which it is turned on.
pub(crate) fn note<B>(request: &mut http::Request<B>, method: &Method, is_auth_enabled: bool) {
    if is_auth_enabled || may_last(method) {
        let credentials = tell(request.headers(), request.extensions().get::<PeerInfo>());
        request.extensions_mut().insert(credentials);
    }
}

/// Streams, locks and elections.
fn may_last(method: &Method) -> bool {
    method.kind != Kind::Unary || !method.service.starts_with("etcdserverpb.")
}

fn tell(headers: &HeaderMap, peer: Option<&PeerInfo>) -> Credentials {
    let token = TOKEN_NAMES.iter().find_map(|name| headers.get(*name));
    if let Some(value) = token {
        let value = String::from_utf8_lossy(value.as_bytes());
        let token = value.strip_prefix(BEARER).unwrap_or(&value);
        return Credentials { token: Some(token.into()), common_name: None };
    }
    let direct = !headers.contains_key(GATEWAY);
    let peer = peer.filter(|peer| peer.tls && direct);
    let name = |peer: &PeerInfo| peer.common_name.clone().unwrap_or_else(|| Arc::from(""));
    Credentials { token: None, common_name: peer.map(name) }
}

/// Who makes `request`; nobody if it does not say.
pub fn of<T>(request: &Request<T>) -> Credentials {
    request.extensions().get::<Credentials>().cloned().unwrap_or_default()
}

/// What another request carries that is made in the same name.
pub(crate) fn same(credentials: &Credentials) -> Extensions {
    let mut extensions = Extensions::new();
    extensions.insert(credentials.clone());
    extensions
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_pb::methods::{Lookup, find};
    use tonic::metadata::MetadataMap;

    fn parse(
        headers: &[(&'static str, &str)],
        peer: Option<PeerInfo>,
    ) -> (Option<String>, Option<String>) {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        let found = tell(&map, peer.as_ref());
        (found.token.map(String::from), found.common_name.map(|name| name.to_string()))
    }

    #[test]
    fn tokens_come_before_certificates() {
        let some = |text: &str| Some(text.to_owned());
        let peer = |common_name: Option<&str>, tls| {
            let common_name = common_name.map(Arc::from);
            Some(PeerInfo { common_name, tls, addr: "".into() })
        };
        assert_eq!(parse(&[], None), (None, None));
        assert_eq!(parse(&[("token", "a.1"), ("token", "b.2")], None), (some("a.1"), None));
        assert_eq!(parse(&[("authorization", "a"), ("token", "b")], None), (some("b"), None));
        assert_eq!(parse(&[("authorization", "Bearer a.b.c")], None), (some("a.b.c"), None));
        assert_eq!(parse(&[("token", "")], peer(Some("cn"), true)), (some(""), None));
        assert_eq!(parse(&[], peer(Some("cn"), true)), (None, some("cn")));
        assert_eq!(parse(&[], peer(None, true)), (None, some("")));
        assert_eq!(parse(&[], peer(None, false)), (None, None));
        assert_eq!(parse(&[(GATEWAY, "*/*")], peer(Some("cn"), true)), (None, None));
    }

    #[test]
    fn nobody_looks_before_it_matters() {
        for (path, is_auth_enabled, noted) in [
            ("/etcdserverpb.KV/Put", false, false),
            ("/etcdserverpb.KV/Put", true, true),
            ("/etcdserverpb.Watch/Watch", false, true),
            ("/v3lockpb.Lock/Lock", false, true),
        ] {
            let Lookup::Found(method) = find(path) else { panic!("{path}") };
            let mut request = http::Request::new(());
            request.headers_mut().insert("token", "a.1".parse().unwrap());
            note(&mut request, method, is_auth_enabled);
            let (parts, ()) = request.into_parts();
            let request = Request::from_parts(MetadataMap::new(), parts.extensions, ());
            let token = of(&request).token;
            assert_eq!(token.is_some(), noted, "{path}");
        }
    }
}
