//! The proxy's web pages: a member's metrics and its own, and whether each can be used (etcd
//! v3.5.17 `server/proxy/grpcproxy/health.go`, `metrics.go`).

use crate::http::client::page;
use crate::http::health::answer;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Method, Response, StatusCode, Uri};
use axum::routing::any;
use futures_util::stream::{self, StreamExt as _};
use rpc::kv_client::KvClient;
use rpc::watch_client::WatchClient;
use rpc::watch_request::RequestUnion;
use rusd_client::members::{Dialer, Members};
use rusd_pb::etcdserverpb as rpc;
use rusd_transport::response::{Answer, allow, failure, typed};
use rusd_transport::web::{Question, Web};
use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tonic::Code;

/// How long a member may take for a read, and the proxy for a watch (etcd: the same).
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member may take for its metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);
/// The key that is read; it need not exist.
const KEY: &[u8] = b"a";

pub(super) struct Pages {
    pub members: Members,
    /// For members' own pages.
    pub web: Web,
    /// Where the proxy can be reached, and how.
    pub advertised: Option<(String, Dialer)>,
    /// The proxy as its own client, from the first question on.
    pub own: OnceLock<Members>,
}

impl Pages {
    /// All pages but the fallback.
    pub fn router(self) -> Router {
        Router::new()
            .route("/metrics", any(metrics))
            .route("/proxy/metrics", any(|| async { page(&|| {}) }))
            .route("/health", any(health))
            .route("/proxy/health", any(own_health))
            .with_state(Arc::new(self))
    }

    /// The page of the first member that has one.
    async fn metrics(&self) -> Response<Body> {
        for endpoint in self.members.urls() {
            let Ok(uri) = format!("{endpoint}/metrics").parse::<Uri>() else { continue };
            let (method, form, wait) = (Method::GET, String::new(), METRICS_TIMEOUT);
            match self.web.ask(&Question { method, uri, form, wait }).await {
                Ok(page) => {
                    return typed(StatusCode::OK, "text/plain; version=0.0.4", page.body);
                }
                Err(error) => tracing::debug!(endpoint, %error, "no metrics from a member"),
            }
        }
        failure(StatusCode::INTERNAL_SERVER_ERROR, "Internal server error")
    }

    async fn own(&self) -> Result<(), String> {
        let Some((endpoint, dialer)) = &self.advertised else {
            return Err("no connection to proxy".to_owned());
        };
        let connect = || Members::new(std::slice::from_ref(endpoint), dialer.clone());
        let own = self.own.get_or_init(connect);
        read(own).await?;
        let create = rpc::WatchCreateRequest { key: KEY.into(), ..Default::default() };
        let create = RequestUnion::CreateRequest(create);
        let question = rpc::WatchRequest { request_union: Some(create) };
        // The watch lasts as long as its client has more to ask.
        let questions = stream::once(ready(question)).chain(stream::pending());
        let mut client = WatchClient::new(own.clone());
        let watched = async { client.watch(questions).await?.into_inner().message().await };
        match tokio::time::timeout(WATCH_TIMEOUT, watched).await {
            Ok(_) => Ok(()),
            Err(_) => Err("WATCH TIMEOUT".to_owned()),
        }
    }
}

async fn metrics(State(pages): State<Arc<Pages>>) -> Response<Body> {
    pages.metrics().await
}

async fn health(State(pages): State<Arc<Pages>>, method: Method) -> Answer {
    allow(&method, "GET")?;
    Ok(answer(read(&pages.members).await.err()))
}

async fn own_health(State(pages): State<Arc<Pages>>, method: Method) -> Answer {
    allow(&method, "GET")?;
    Ok(answer(pages.own().await.err()))
}

async fn read(members: &Members) -> Result<(), String> {
    let question = rpc::RangeRequest { key: KEY.into(), ..Default::default() };
    let mut client = KvClient::new(members.clone());
    let why = match tokio::time::timeout(READ_TIMEOUT, client.range(question)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(status)) if status.code() == Code::PermissionDenied => return Ok(()),
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => "context deadline exceeded".to_owned(),
    };
    Err(format!("GET ERROR:{why}"))
}
