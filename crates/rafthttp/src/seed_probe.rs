//! Probes a seed of `--self-join`. A member without data responds to `GET /rusd/empty`. One with
//! data responds to etcd's `GET /members`, and never says that it is empty.

use crate::client::{exchange, get, get_members, request};
use crate::wire;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::release;
use rusd_base::url::Url;
use rusd_cluster::self_join::{EmptyReport, FoundingFlags, RaftDial, SeedState};
use rusd_transport::tls::Connector;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Where a member without data serves its [`EmptyResponse`], as JSON.
pub const EMPTY_PATH: &str = "/rusd/empty";
/// Characters of a dial's header that are kept, and may be logged.
const HEADER_CHARS_MAX: usize = 1024;

/// The body at [`EMPTY_PATH`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EmptyResponse {
    #[serde(flatten)]
    pub report: EmptyReport,
    /// Older versions neither send nor read them.
    pub flags: Option<FoundingFlags>,
}

/// The state of the seed with these peer URLs. `timeout` bounds each step of each request.
pub async fn probe(connector: &Connector, urls: &[String], timeout: Duration) -> SeedState {
    probe_with_flags(connector, urls, timeout).await.0
}

/// [`probe`], and the flags that an empty seed reports.
pub async fn probe_with_flags(
    connector: &Connector,
    urls: &[String],
    timeout: Duration,
) -> (SeedState, Option<FoundingFlags>) {
    let mut state = SeedState::Silent("it has no peer URL".to_owned());
    for url in urls.iter().filter_map(|url| Url::parse(url).ok()) {
        let response = get(connector, &url, EMPTY_PATH, timeout).await;
        state = match response.map(|(_, body)| serde_json::from_slice(&body).ok()) {
            Err(error) => SeedState::Silent(error.to_string()),
            Ok(Some(EmptyResponse { report, flags })) => return (SeedState::Empty(report), flags),
            Ok(None) => match get_members(connector, &[url], timeout).await {
                Ok((cluster, members)) => SeedState::InCluster(cluster, members).verified(urls),
                Err(_) => SeedState::Silent("it is not empty, but lists no members".to_owned()),
            },
        };
        if !matches!(state, SeedState::Silent(_)) {
            break;
        }
    }
    (state, None)
}

/// The dial that a request to the peer port is, if it has the headers of one.
pub fn parse_dial(headers: &HeaderMap) -> Option<RaftDial> {
    let text = |name: HeaderName| {
        String::from_iter(wire::text(headers, &name).chars().take(HEADER_CHARS_MAX))
    };
    let id = |name| u64::from_str_radix(&text(name), 16).ok();
    Some(RaftDial {
        cluster: ClusterId(id(wire::X_CLUSTER_ID)?),
        to: MemberId(id(wire::X_RAFT_TO)?),
        authority: text(http::header::HOST),
        caller_urls: text(wire::X_PEER_URLS).split(',').map(str::to_owned).collect(),
    })
}

/// Whether the member at `url` responds that `cluster` has removed `own`. The request is for a Raft
/// stream without a recipient, so none is opened (etcd v3.5.17 `rafthttp/http.go` streamHandler).
pub async fn is_removed(
    connector: &Connector,
    url: &Url,
    (cluster, own): (ClusterId, MemberId),
    timeout: Duration,
) -> bool {
    let headers = [
        (wire::X_SERVER_FROM, own.to_string()),
        (wire::X_SERVER_VERSION, release::name().to_owned()),
        (wire::X_MIN_CLUSTER_VERSION, wire::MIN_CLUSTER_VERSION.to_owned()),
        (wire::X_CLUSTER_ID, cluster.to_string()),
    ];
    let header =
        |(name, text): (HeaderName, String)| Some((name, HeaderValue::try_from(text).ok()?));
    let headers = headers.into_iter().filter_map(header).collect();
    let path = format!("/raft/stream/message/{own}");
    let Ok(request) = request(Method::GET, url, &path, headers, Bytes::new()) else { return false };
    let response = exchange(connector, url, request, timeout, timeout).await;
    response.is_ok_and(|(response, _)| response.status() == StatusCode::GONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_response_is_compatible_with_a_bare_report() {
        let (name, nonce) = ("a".to_owned(), u64::MAX);
        let report = EmptyReport { name, seeds_digest: 1, nonce, has_seen_cluster: false };
        let bare = serde_json::to_string(&report).unwrap();
        let response: EmptyResponse = serde_json::from_str(&bare).unwrap();
        assert_eq!((&response.report, response.flags), (&report, None));
        let response = EmptyResponse { flags: Some(FoundingFlags::default()), ..response };
        let full = serde_json::to_string(&response).unwrap();
        assert_eq!(serde_json::from_str::<EmptyReport>(&full).unwrap(), report);
    }
}
