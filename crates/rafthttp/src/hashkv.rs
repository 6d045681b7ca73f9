//! A peer's HashKV, which members ask each other for to see whether their stores are the same
//! (etcd v3.5.17 `server/etcdserver/corrupt.go` HashByRev).

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use serde::Deserialize;
use tokio::time::timeout;

use super::client::{exchange, handshake_within, read_all, request};
use super::wire::X_CLUSTER_ID;
use rusd_base::error::Error;
use rusd_base::ids::ClusterId;
use rusd_base::url::Url;
use rusd_mvcc::corrupt::PeerHash;
use rusd_transport::tls::Connector;

/// Largest answer: three numbers, or a line of text.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Why a peer told no hash.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    #[error("{}", Error::Compacted.text())]
    Compacted,
    #[error("{}", Error::FutureRev.text())]
    FutureRev,
    #[error("etcdserver: cluster ID mismatch")]
    ClusterIdMismatch,
    #[error("{0}")]
    Other(String),
}

#[derive(Default, Deserialize)]
struct Header {
    #[serde(default)]
    revision: i64,
}

#[derive(Deserialize)]
struct Answer {
    #[serde(default)]
    header: Header,
    #[serde(default)]
    hash: u32,
    #[serde(default)]
    compact_revision: i64,
}

/// Asks one URL of a member for its hash up to `revision`, and waits so long for the answer.
pub async fn get_hash_kv(
    connector: &Connector,
    url: &str,
    cluster: ClusterId,
    revision: i64,
    wait: Duration,
) -> Result<PeerHash, HashError> {
    let asked = timeout(wait, ask(connector, url, cluster, revision, wait)).await;
    let late = || Err(io::Error::other("context deadline exceeded"));
    match asked.unwrap_or_else(|_| late()) {
        Ok((status, body)) => told(status, &body),
        Err(error) => Err(HashError::Other(error.to_string())),
    }
}

async fn ask(
    connector: &Connector,
    url: &str,
    cluster: ClusterId,
    revision: i64,
    wait: Duration,
) -> io::Result<(StatusCode, Bytes)> {
    let url = Url::parse(url).map_err(io::Error::other)?;
    let mut headers = HeaderMap::new();
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let id = HeaderValue::from_str(&cluster.to_string()).map_err(io::Error::other)?;
    headers.insert(X_CLUSTER_ID, id);
    let question = Bytes::from(serde_json::json!({ "revision": revision }).to_string());
    let request = request(Method::GET, &url, "/members/hashkv", headers, question)?;
    let (response, _connection) =
        exchange(&handshake_within(connector, wait), &url, request, wait, wait).await?;
    let status = response.status();
    Ok((status, read_all(response.into_body(), ANSWER_BYTES_MAX, wait).await?))
}

/// What an answer says.
fn told(status: StatusCode, body: &[u8]) -> Result<PeerHash, HashError> {
    let text = String::from_utf8_lossy(body);
    let says = |words: &str| text.contains(words);
    Err(match status {
        StatusCode::OK => {
            let answer = serde_json::from_slice(body);
            let Answer { header, hash, compact_revision } =
                answer.map_err(|error| HashError::Other(error.to_string()))?;
            return Ok(PeerHash { hash, compact_revision, revision: header.revision });
        }
        StatusCode::BAD_REQUEST if says("mvcc: required revision has been compacted") => {
            HashError::Compacted
        }
        StatusCode::BAD_REQUEST if says("mvcc: required revision is a future revision") => {
            HashError::FutureRev
        }
        StatusCode::PRECONDITION_FAILED if says("cluster ID mismatch") => {
            HashError::ClusterIdMismatch
        }
        _ => HashError::Other(format!("unknown error: {}", text.trim_end())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_told_apart() {
        let bad = StatusCode::BAD_REQUEST;
        let compacted = b"mvcc: required revision has been compacted\n";
        assert_eq!(told(bad, compacted), Err(HashError::Compacted));
        let future = b"mvcc: required revision is a future revision\n";
        assert_eq!(told(bad, future), Err(HashError::FutureRev));
        let other = StatusCode::PRECONDITION_FAILED;
        assert_eq!(told(other, b"cluster ID mismatch\n"), Err(HashError::ClusterIdMismatch));
        let unknown = HashError::Other("unknown error: cluster ID mismatch".to_owned());
        assert_eq!(told(bad, b"cluster ID mismatch\n"), Err(unknown));
    }
}
