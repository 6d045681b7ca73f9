//! The raft endpoints as peers see them.
#![expect(clippy::result_large_err, reason = "a refusal is a response, once per request")]

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::any;
use bytes::Bytes;
use futures_util::StreamExt;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::codec::{FRAME_BYTES_MAX, decode_message};
use super::peer::Stream;
use super::receive::{self, forbidden};
use super::{Config, StepError, Transport, wire};
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_obs::metrics::metrics;
use rusd_transport::ack_timeout::AckTimeout;
use rusd_transport::http1::{Ended, WriteOn};
use rusd_transport::response::{Answer, allow, failure as refuse, no_content, typed};

/// Written frames that the connection has not taken yet.
const FRAMES_MAX: usize = 1;

/// The routes, with their answers to anything unexpected.
pub(super) fn router(transport: Transport) -> Router {
    Router::new()
        .route("/raft", any(pipeline))
        .route("/raft/stream/{*rest}", any(stream))
        .route("/raft/snapshot", any(snapshot))
        .route("/raft/probing", any(probing))
        .with_state(transport)
}

impl Transport {
    /// Adds the headers by which a peer knows whom it reached.
    fn signed(&self, mut response: Response, with_version: bool) -> Response {
        let headers = response.headers_mut();
        if let Ok(id) = HeaderValue::from_str(&self.inner.context.config.cluster.to_string()) {
            headers.insert(wire::X_CLUSTER_ID, id);
        }
        if with_version {
            let version = HeaderValue::from_static(release::name());
            headers.insert(wire::X_SERVER_VERSION, version);
        }
        response
    }

    /// Whether the sender's version and cluster fit; the refusal if not.
    pub(super) fn compatible(&self, headers: &HeaderMap) -> Result<(), Response> {
        let config = &self.inner.context.config;
        let Some(text) = wire::refusal(headers, &config.cluster.to_string()) else {
            return Ok(());
        };
        tracing::warn!(
            "local-member-id" = %config.local,
            "local-member-cluster-id" = %config.cluster,
            "remote-peer-server-name" = wire::text(headers, &wire::X_SERVER_FROM),
            "remote-peer-server-version" = wire::text(headers, &wire::X_SERVER_VERSION),
            "remote-peer-cluster-id" = wire::text(headers, &wire::X_CLUSTER_ID),
            error = text,
            "refused request from remote peer"
        );
        Err(refuse(StatusCode::PRECONDITION_FAILED, text))
    }

    /// Remembers where a sender that is no peer can be answered.
    pub(super) fn meet(&self, headers: &HeaderMap) {
        let from = u64::from_str_radix(wire::text(headers, &wire::X_SERVER_FROM), 16);
        let urls = wire::text(headers, &wire::X_PEER_URLS);
        if let (Ok(from), false) = (from, urls.is_empty()) {
            self.add_remote(MemberId(from), urls);
        }
    }
}

async fn pipeline(State(transport): State<Transport>, request: Request<Body>) -> Answer {
    allow(request.method(), "POST")?;
    let response = take_posted(&transport, request).await.unwrap_or_else(|refusal| refusal);
    Ok(transport.signed(response, false))
}

async fn take_posted(transport: &Transport, request: Request<Body>) -> Result<Response, Response> {
    transport.compatible(request.headers())?;
    transport.meet(request.headers());
    let (parts, body) = request.into_parts();
    let count_failure = || {
        if let Some(sender) = transport.sender(&parts.headers) {
            let failures = &metrics().peer_received_failures;
            failures.with_label_values(&[&sender.to_string()]).inc();
        }
    };
    let limit = usize::try_from(FRAME_BYTES_MAX).unwrap_or(usize::MAX);
    let body = Limited::new(body, limit).collect().await.map_err(|error| {
        tracing::warn!(%error, "failed to read Raft message");
        count_failure();
        refuse(StatusCode::BAD_REQUEST, "error reading raft message")
    })?;
    let body = body.to_bytes();
    let message = decode_message(&body).map_err(|error| {
        tracing::warn!(%error, "failed to unmarshal Raft message");
        count_failure();
        refuse(StatusCode::BAD_REQUEST, "error unmarshalling raft message")
    })?;
    let from = MemberId(message.from).to_string();
    // A label is only made for who may be a member: the number comes from the network.
    if transport.inner.context.sink.is_known(MemberId(message.from)) {
        metrics().peer_received_bytes.with_label_values(&[&from]).inc_by(body.len() as u64);
    }
    transport.inner.context.accept(message, false).await.map_err(|error| {
        tracing::warn!(%error, "failed to process Raft message");
        match error {
            StepError::Removed | StepError::Mismatch => forbidden(&error),
            _ => refuse(StatusCode::INTERNAL_SERVER_ERROR, "error processing raft message"),
        }
    })?;
    Ok(no_content())
}

async fn stream(State(transport): State<Transport>, request: Request<Body>) -> Answer {
    allow(request.method(), "GET")?;
    let response = open_stream(&transport, &request).unwrap_or_else(|refusal| refusal);
    Ok(transport.signed(response, true))
}

fn open_stream(transport: &Transport, request: &Request<Body>) -> Result<Response, Response> {
    let headers = request.headers();
    transport.compatible(headers)?;
    let rest = request.uri().path().strip_prefix("/raft/stream/").unwrap_or_default();
    let (kind, from) = rest.split_once('/').unwrap_or((rest, ""));
    let kind = match kind {
        "message" => Stream::Message,
        "msgapp" => Stream::MsgApp,
        _ => return Err(refuse(StatusCode::NOT_FOUND, "invalid path")),
    };
    if from.contains('/') {
        return Err(refuse(StatusCode::NOT_FOUND, "invalid path"));
    }
    let from = u64::from_str_radix(from, 16)
        .map(MemberId)
        .map_err(|_| refuse(StatusCode::NOT_FOUND, "invalid from"))?;
    let context = &transport.inner.context;
    if context.sink.is_removed(from) {
        tracing::warn!(
            "local-member-id" = %context.config.local,
            "remote-peer-id-from" = %from,
            "rejected stream from remote peer because it was removed"
        );
        return Err(refuse(StatusCode::GONE, "removed member"));
    }
    // The lock waits for an `add_peer` under way, whose dials the peer may have seen already.
    let peer = transport.inner.state.read().peers.get(&from).cloned();
    let Some(peer) = peer else {
        if !context.sink.is_known(from) {
            transport.add_remote(from, wire::text(headers, &wire::X_PEER_URLS));
        }
        tracing::warn!(
            "local-member-id" = %context.config.local,
            "remote-peer-id-from" = %from,
            "cluster-id" = %context.config.cluster,
            "failed to find remote peer in cluster"
        );
        return Err(refuse(StatusCode::NOT_FOUND, "error sender not found"));
    };
    let to = wire::text(headers, &wire::X_RAFT_TO);
    if to != context.config.local.to_string() {
        tracing::warn!(
            "local-member-id" = %context.config.local,
            "remote-peer-id-header" = to,
            "remote-peer-id-from" = %from,
            "ignored streaming request; ID mismatch"
        );
        return Err(refuse(StatusCode::PRECONDITION_FAILED, "to field mismatch"));
    }
    let (frames, body) = mpsc::channel::<Bytes>(FRAMES_MAX);
    peer.attach(kind, frames);
    let ended = Box::pin(Ended::wait(request.extensions()));
    let body = ReceiverStream::new(body).map(Ok::<_, Infallible>).take_until(ended);
    let mut response = Response::new(Body::from_stream(body));
    response.extensions_mut().insert(WriteOn(context.stream_runtime.clone()));
    response.extensions_mut().insert(stream_ack_timeout(&context.config));
    Ok(response)
}

/// After how long a stream on a dead link is given up, so that its messages go by POST. A link on
/// which each direction takes just under one of the two timeouts still carries a stream.
///
/// DEVIATION: etcd has only the write timeout, which begins when the send buffer is full (v3.5.17
/// `client/pkg/transport/timeout_conn.go`). The less traffic, the longer that takes.
fn stream_ack_timeout(config: &Config) -> AckTimeout {
    AckTimeout(config.read_timeout.saturating_add(config.write_timeout))
}

async fn snapshot(State(transport): State<Transport>, request: Request<Body>) -> Answer {
    allow(request.method(), "POST")?;
    let response = receive::take(&transport, request).await.unwrap_or_else(|refusal| refusal);
    Ok(transport.signed(response, false))
}

async fn probing() -> Response {
    let nanos = i128::try_from(SystemClock.unix().as_nanos()).unwrap_or_default();
    let now = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok();
    let now = now.and_then(|now| now.format(&Rfc3339).ok()).unwrap_or_default();
    let body = format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n");
    typed(StatusCode::OK, "text/plain; charset=utf-8", body)
}
