//! The v2 API (`--enable-v2`): keys, members, numbers and users by plain HTTP, as etcd 3.5.17 has
//! them in `server/etcdserver/api/v2http`. etcd 3.6 has none of it.
//!
//! What it changes goes through the log as requests that every etcd of the cluster applies, too.
//! The tree that it reads and watches is this member's (`actors/store/tree.rs`).

mod answer;
mod audit;
mod auth;
mod form;
mod keys;
mod members;
mod request;
mod stats;

use crate::actors::handle::{LocalNode, Node as _};
use crate::grpc::admission::Admission;
use crate::http::paths::detour;
use audit::AuditedRequest;
use auth::Users;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderValue, Method, Response, StatusCode};
use axum::response::IntoResponse as _;
use axum::routing::any;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_cluster::lifecycle::Availability;
use rusd_obs::audit::AuditLog;
use rusd_transport::app::PeerInfo;
use rusd_transport::disconnect::aborted;
use rusd_transport::http1::Signal;
use rusd_transport::response::{Answer, allow, failure, plain};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

const KEYS: &[u8] = b"/v2/keys";
const MEMBERS: &[u8] = b"/v2/members";
/// Where users and roles are.
const AUTH: &[u8] = b"/v2/auth/";

pub struct Api {
    node: Arc<LocalNode>,
    admission: Arc<Admission>,
    start: Instant,
    /// Whether the name in a client's certificate is a user.
    certificates: bool,
    /// The directories of users and roles are there.
    ensured: AtomicBool,
    /// Ends those who wait for events.
    stopping: Signal,
    audit_log: Option<Arc<AuditLog>>,
}

/// What of a request is looked at again and again.
struct Call {
    method: Method,
    authorization: Option<HeaderValue>,
    common_name: Option<Arc<str>>,
}

impl Call {
    fn of(request: &Request) -> Call {
        let peer = request.extensions().get::<PeerInfo>();
        let said = request.headers().get(AUTHORIZATION);
        Call {
            method: request.method().clone(),
            authorization: said.filter(|said| !said.is_empty()).cloned(),
            common_name: peer.and_then(|peer| peer.common_name.clone()),
        }
    }

    /// The name and password of HTTP basic authentication.
    fn basic_credentials(&self) -> Option<(String, String)> {
        let header = self.authorization.as_ref()?.as_bytes();
        let (kind, encoded) = header.split_at_checked(b"Basic ".len())?;
        if !kind.eq_ignore_ascii_case(b"Basic ") {
            return None;
        }
        let decoded = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
        decoded.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
    }

    /// Whether it changes nothing.
    fn reads(&self) -> bool {
        [Method::GET, Method::HEAD].contains(&self.method)
    }
}

impl Api {
    /// The API of `node`, until it is `stopping`; `certificates` is `--client-cert-auth`.
    pub(crate) fn of_node(
        node: Arc<LocalNode>,
        admission: Arc<Admission>,
        certificates: bool,
        stopping: Signal,
    ) -> Api {
        let (start, ensured) = (SystemClock.now(), AtomicBool::new(false));
        Api { node, admission, start, certificates, ensured, stopping, audit_log: None }
    }

    pub fn with_audit_log(self, audit_log: Option<Arc<AuditLog>>) -> Api {
        Api { audit_log, ..self }
    }

    pub fn router(self) -> Router {
        Router::new().route("/v2/{*path}", any(serve)).with_state(Arc::new(self))
    }

    fn users(&self) -> Users<'_> {
        Users { api: self }
    }

    /// Says which cluster answers.
    fn sign(&self, response: &mut Response<Body>) {
        let id = HeaderValue::try_from(self.node.cluster_id().to_string());
        if let Ok(id) = id {
            response.headers_mut().insert("x-etcd-cluster-id", id);
        }
    }

    /// Serves a request. If it fails because the member is gone, its connection is closed instead.
    async fn answer_or_abort(&self, request: Request) -> Response<Body> {
        let response = self.answer(request).await.into_response();
        let is_gone = self.node.state().lifecycle.is(Availability::Gone);
        if is_gone && response.status().is_server_error() { aborted() } else { response }
    }

    async fn answer(&self, request: Request) -> Answer {
        let Ok(path) = form::unescaped(request.uri().path().as_bytes(), false) else {
            return Ok(plain(StatusCode::BAD_REQUEST, "400 Bad Request"));
        };
        if let Some(phase) = self.node.state().lifecycle.get().join_phase() {
            return Ok(failure(StatusCode::SERVICE_UNAVAILABLE, phase.description()));
        }
        let call = Call::of(&request);
        if let Some(key) = below(&path, KEYS) {
            allow(&call.method, "HEAD,GET,PUT,POST,DELETE")?;
            let mut response = self.keys(&call, &key, request).await;
            self.sign(&mut response);
            return Ok(response);
        }
        if let Some(id) = below(&path, MEMBERS) {
            allow(&call.method, "GET,POST,DELETE,PUT")?;
            return Ok(self.members(&call, &id, request).await);
        }
        if let Some(path) = path.strip_prefix(AUTH) {
            return Ok(self.auth(&call, path, request).await);
        }
        let reads = |methods| allow(&call.method, methods);
        match &path[..] {
            b"/v2/machines" => reads("GET,HEAD").map(|()| self.machines()),
            b"/v2/stats/self" => reads("GET").map(|()| self.self_stats()),
            b"/v2/stats/leader" => reads("GET").map(|()| self.leader_stats()),
            b"/v2/stats/store" => {
                reads("GET")?;
                Ok(self.store_stats().await)
            }
            _ => Ok(missing()),
        }
    }
}

async fn serve(State(api): State<Arc<Api>>, request: Request) -> Response<Body> {
    if let Some(elsewhere) = detour(request.method(), request.uri()) {
        return elsewhere;
    }
    let Some(log) = &api.audit_log else { return api.answer_or_abort(request).await };
    let (mut audited, call) = (AuditedRequest::new(log, &request), Call::of(&request));
    // Only a write can be trusted to have its password checked: some reads are open to all.
    if !call.reads() && api.users().are_enabled().await {
        audited.user = call.basic_credentials().map(|(name, _)| name).unwrap_or_default();
    }
    let response = api.answer_or_abort(request).await;
    audited.status = Some(response.status());
    response
}

fn missing() -> Response<Body> {
    failure(StatusCode::NOT_FOUND, "404 page not found")
}

/// What of a path stands behind `root`. IMPORTANT: without `.` and `..`, which escapes may have
/// hidden: permissions are for the key that the tree finds.
fn below(path: &[u8], root: &[u8]) -> Option<Vec<u8>> {
    let rest = path.strip_prefix(root)?;
    if rest.is_empty() {
        return Some(Vec::new());
    }
    if rest[0] != b'/' {
        return None;
    }
    let mut clean = rusd_cluster::v2::path::clean(rest);
    if rest.ends_with(b"/") && clean != b"/" {
        clean.push(b'/');
    }
    Some(clean)
}
