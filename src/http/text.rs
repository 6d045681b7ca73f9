//! What both listeners' pages need: the version, and queries as Go's `net/http` reads them.

use crate::actors::handle::NodeHandle;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use rusd_base::release;
use rusd_transport::response::{Answer, allow, typed};

/// `/version` of both listeners.
pub(super) async fn versions(State(node): State<NodeHandle>, method: Method) -> Answer {
    allow(&method, "GET")?;
    let cluster = node.cluster_version();
    let cluster = cluster.unwrap_or_else(|| "not_decided".to_owned());
    let mut body = serde_json::json!({ "etcdserver": release::name(), "etcdcluster": cluster });
    if release::minor().has_online_downgrade {
        body["storage"] = node.storage_version().to_string().into();
    }
    Ok(typed(StatusCode::OK, "application/json", body.to_string()))
}

/// Values of one query parameter, decoded.
pub(crate) fn query(query: Option<&str>, name: &str) -> Vec<String> {
    query
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty() && !pair.contains(';'))
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .filter(|(key, _)| decode(key) == name)
        .map(|(_, value)| decode(value))
        .collect()
}

/// Text with what is written as `%41` or, for a space, `+`.
pub(crate) fn decode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        let hex = |at: usize| rest.get(at).and_then(|c| char::from(*c).to_digit(16));
        match (byte, hex(0), hex(1)) {
            (b'+', ..) => bytes.push(b' '),
            (b'%', Some(high), Some(low)) => {
                bytes.push(u8::try_from(high * 16 + low).unwrap_or_default());
                rest = rest.get(2..).unwrap_or_default();
            }
            _ => bytes.push(byte),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_decode() {
        assert_eq!(query(Some("exclude=a&exclude=b%20c&x=1"), "exclude"), ["a", "b c"]);
        assert_eq!(query(Some("verbose"), "verbose"), [""]);
        assert_eq!(query(Some("a=%zz&%61=+"), "a"), ["%zz", " "]);
        assert!(query(None, "a").is_empty());
    }
}
