//! The page by which members compare their stores.

use crate::actors::handle::NodeHandle;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use rusd_base::error::{self, Error};
use rusd_base::threads;
use rusd_transport::response::{Answer, allow, refuse, typed};
use std::sync::Arc;

/// The cluster's id on answers about members.
pub(super) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(super) const HASH_KV: &str = "/members/hashkv";

/// HashKV up to a revision (0: the newest): the hash, the newest revision, the compact revision.
pub type HashRead = Arc<dyn Fn(i64) -> error::Result<(u32, i64, i64)> + Send + Sync>;

/// A body, or why it could not be read.
pub(super) type Received = Result<Bytes, BytesRejection>;

#[derive(serde::Deserialize)]
struct HashQuestion {
    #[serde(default)]
    revision: i64,
}

/// (etcd v3.5.17 `server/etcdserver/corrupt.go` hashKVHandler)
pub(super) async fn hash_kv(
    State(node): State<NodeHandle>,
    Extension(hash): Extension<HashRead>,
    method: Method,
    headers: HeaderMap,
    body: Received,
) -> Answer {
    allow(&method, "GET")?;
    let own = node.cluster_id().to_string();
    let asked = headers.get(CLUSTER_ID).map(HeaderValue::as_bytes).unwrap_or_default();
    if !asked.is_empty() && asked != own.as_bytes() {
        return Err(refuse(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch"));
    }
    let bad = |text: &str| refuse(StatusCode::BAD_REQUEST, text);
    let body = body.map_err(|_| bad("error reading body"))?;
    let HashQuestion { revision } = serde_json::from_slice(&body).map_err(|error| {
        tracing::warn!(%error, "failed to unmarshal request");
        bad("error unmarshalling request")
    })?;
    let told = threads::blocking(move || hash(revision)).await;
    let (hash, newest, compacted) = told.unwrap_or(Err(Error::Stopped)).map_err(|error| {
        let text = match error {
            Error::Compacted => "mvcc: required revision has been compacted",
            Error::FutureRev => "mvcc: required revision is a future revision",
            error => error.text(),
        };
        tracing::warn!("requested-revision" = revision, error = text, "failed to get hashKV");
        bad(text)
    })?;
    let mut response =
        typed(StatusCode::OK, "application/json", hash_json(hash, newest, compacted));
    if let Ok(id) = HeaderValue::from_str(&own) {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    Ok(response)
}

/// Go's encoder leaves out zeros.
fn hash_json(hash: u32, newest: i64, compacted: i64) -> String {
    let mut object = serde_json::Map::new();
    object.insert("header".to_owned(), serde_json::json!({ "revision": newest }));
    if hash != 0 {
        object.insert("hash".to_owned(), hash.into());
    }
    if compacted != 0 {
        object.insert("compact_revision".to_owned(), compacted.into());
    }
    serde_json::Value::from(object).to_string()
}
