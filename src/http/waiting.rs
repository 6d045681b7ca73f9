//! The endpoints of a process that is no member of a cluster, and waits (`--self-join`).

use crate::http::{client, health, text::query};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::routing::get;
use axum::{Router, response::Response};
use rusd_cluster::self_join::{RaftDial, WaitReason};
use rusd_rafthttp::seed_probe::{EMPTY_PATH, EmptyResponse, parse_dial};
use rusd_transport::disconnect::aborted;
use rusd_transport::response::{failure, plain, typed};
use std::sync::Arc;
use tokio::sync::watch;

/// What a waiting process tells its probes and its peers.
#[derive(Clone, Debug)]
pub struct WaitStatus {
    pub reason: WaitReason,
    /// `None` unless the data directory is known to be empty.
    pub report: Option<EmptyResponse>,
}

/// The needs of the peer port of a waiting process, beyond its [`WaitStatus`].
pub trait PeerPortEnv: Send + Sync {
    /// Whether the data directory has data at this moment. It blocks.
    fn has_data(&self) -> bool;
    fn record_dial(&self, dial: RaftDial);
}

type Status = State<watch::Receiver<WaitStatus>>;

/// For the client and metrics ports: liveness probes pass, data calls lose their connection, and
/// all else gets 503 with the reason.
pub fn client_router(status: watch::Receiver<WaitStatus>) -> Router {
    let alive = get(async || plain(StatusCode::OK, "ok\n"));
    Router::new()
        .route("/metrics", get(async || client::page(&|| ())))
        .route("/health", get(health))
        .route("/livez", alive.clone())
        .route("/livez/serializable_read", alive)
        .fallback(gone)
        .with_state(status)
}

/// For the peer ports. Peers take the 503 on their streams for a member that is down.
pub fn peer_router(status: watch::Receiver<WaitStatus>, env: Arc<dyn PeerPortEnv>) -> Router {
    let recorder = env.clone();
    let other = move |status: Status, headers: HeaderMap| {
        if let Some(dial) = parse_dial(&headers) {
            recorder.record_dial(dial);
        }
        unavailable(status)
    };
    let report = get(move |status: Status| empty(status, env.clone()));
    Router::new().route(EMPTY_PATH, report).fallback(other).with_state(status)
}

async fn gone(status: Status, uri: Uri) -> Response {
    // Clients begin with `/version`, and take any response for a usable endpoint.
    let is_api =
        ["/v2/", "/v3/", "/v3beta/", "/version"].iter().any(|it| uri.path().starts_with(it));
    let is_status = uri.path().ends_with("/maintenance/status");
    if is_api && !is_status { aborted() } else { unavailable(status).await }
}

async fn unavailable(status: Status) -> Response {
    failure(StatusCode::SERVICE_UNAVAILABLE, &status.borrow().reason.to_string())
}

async fn health(status: Status, uri: Uri) -> Response {
    let is_liveness = query(uri.query(), "serializable").first().is_some_and(|it| it == "true");
    health::answer((!is_liveness).then(|| status.borrow().reason.to_string()))
}

async fn empty(status: Status, env: Arc<dyn PeerPortEnv>) -> Response {
    // A founder acts on this response, and a volume may have been mounted a moment ago.
    let has_data = tokio::task::spawn_blocking(move || env.has_data()).await.unwrap_or(true);
    let report = status.borrow().report.clone().filter(|_| !has_data);
    let Some(report) = report else { return unavailable(status).await };
    let body = serde_json::to_string(&report).expect("a report serialises");
    typed(StatusCode::OK, "application/json", body)
}
