//! Reads a call's credentials from its metadata and its connection, once, and attaches them to the
//! request.

use crate::actors::handle::auth::Credentials;
use http::HeaderMap;
use rusd_pb::methods::{Kind, Method};
use rusd_transport::app::PeerInfo;
use std::sync::Arc;
use tonic::Request;

/// Metadata keys with a token. etcd's gateway makes the second from the HTTP header.
const TOKEN_NAMES: [&str; 2] = ["token", "authorization"];
/// The prefix that HTTP clients put before the token.
const BEARER: &str = "Bearer ";
/// Metadata of calls that come through a gateway, whose certificate is not the caller's.
const GATEWAY: &str = "grpcgateway-accept";

/// Attaches its credentials to `request`. While authentication is disabled, only streams, locks
/// and elections need them: they may still be running when it is enabled.
pub(super) fn attach<B>(request: &mut http::Request<B>, method: &Method, is_auth_enabled: bool) {
    let may_last = method.kind != Kind::Unary || !method.service.starts_with("etcdserverpb.");
    if is_auth_enabled || may_last {
        let credentials = parse(request.headers(), request.extensions().get());
        request.extensions_mut().insert(credentials);
    }
}

pub(super) fn parse(headers: &HeaderMap, peer: Option<&PeerInfo>) -> Credentials {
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

/// The credentials of `request`; empty for an anonymous call.
pub fn of<T>(request: &Request<T>) -> Credentials {
    request.extensions().get::<Credentials>().cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_pb::methods::{Lookup, find};

    fn parsed(
        headers: &[(&'static str, &str)],
        peer: Option<PeerInfo>,
    ) -> (Option<String>, Option<String>) {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        let found = parse(&map, peer.as_ref());
        (found.token.map(String::from), found.common_name.map(|name| name.to_string()))
    }

    #[test]
    fn tokens_come_before_certificates() {
        let some = |text: &str| Some(text.to_owned());
        let peer = |common_name: Option<&str>, tls| {
            let common_name = common_name.map(Arc::from);
            Some(PeerInfo { common_name, tls, addr: "".into() })
        };
        assert_eq!(parsed(&[], None), (None, None));
        assert_eq!(parsed(&[("token", "a.1"), ("token", "b.2")], None), (some("a.1"), None));
        assert_eq!(parsed(&[("authorization", "a"), ("token", "b")], None), (some("b"), None));
        assert_eq!(parsed(&[("authorization", "Bearer a.b.c")], None), (some("a.b.c"), None));
        assert_eq!(parsed(&[("token", "")], peer(Some("cn"), true)), (some(""), None));
        assert_eq!(parsed(&[], peer(Some("cn"), true)), (None, some("cn")));
        assert_eq!(parsed(&[], peer(None, true)), (None, some("")));
        assert_eq!(parsed(&[], peer(None, false)), (None, None));
        assert_eq!(parsed(&[(GATEWAY, "*/*")], peer(Some("cn"), true)), (None, None));
    }

    #[test]
    fn credentials_are_attached_only_if_they_may_be_needed() {
        for (path, is_auth_enabled, is_attached) in [
            ("/etcdserverpb.KV/Put", false, false),
            ("/etcdserverpb.KV/Put", true, true),
            ("/etcdserverpb.Watch/Watch", false, true),
            ("/v3lockpb.Lock/Lock", false, true),
        ] {
            let Lookup::Found(method) = find(path) else { panic!("{path}") };
            let mut request = http::Request::new(());
            request.headers_mut().insert("token", "a.1".parse().unwrap());
            attach(&mut request, method, is_auth_enabled);
            let token = of(&Request::from_http(request)).token;
            assert_eq!(token.is_some(), is_attached, "{path}");
        }
    }
}
