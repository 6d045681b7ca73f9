//! What gRPC calls get from a member that is slow or gone (`rusd_cluster::lifecycle`).
//!
//! A member that is gone rejects a call before it has any effect, in the form after which the
//! client's library repeats it elsewhere. A slow member lets it wait. Only etcd's Go client is
//! rejected there too: it repeats the call by itself, at this member if it knows no other, so its
//! caller sees a response or a delay.

use super::credentials;
use crate::actors::handle::{NodeHandle, NodeState};
use crate::grpc::context::GrpcContext;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, Request, Response};
use rusd_base::error::Error;
use rusd_cluster::lifecycle::{Availability, CallKind, JOINING, Lifecycle, State};
use rusd_pb::methods::{self, Kind, Lookup, Method};
use rusd_pb::wire::{ACCEPT_MEMBER_STATE, MEMBER_STATE};
use rusd_transport::disconnect::{Disconnect, is_grpc_core};
use std::time::Duration;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// Metadata with the client's version, which etcd's Go client sends with every call.
pub(super) static CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
/// The text by which etcd's Go client knows that a call has reached no server. Only after it does
/// the client retry a write on another endpoint (etcd v3.5.17 `client/v3/retry.go`
/// isSafeRetryMutableRPC). IMPORTANT: only for calls that have had no effect.
const NOT_DELIVERED: &str = "there is no connection available";
/// etcd's Go client makes this call before it reopens a watch, and closes the watch for good if it
/// fails with a text that the client knows as etcd's (v3.5.17 `client/v3/client.go` isHaltErr). An
/// etcd that is gone sends none. A login may always be repeated: it only adds a token.
const LOGIN_PATH: &str = "/etcdserverpb.Auth/Authenticate";
/// How long a slow member holds a call that it cannot begin, and keeps a watch that requires a
/// leader: etcd's request timeout with default flags.
const STALL_WAIT_MAX: Duration = Duration::from_secs(7);

/// How a call is turned away before it has any effect. As an extension of a request, it is for the
/// handler to use: see [`require_replicated`].
#[derive(Clone, Copy)]
pub(super) struct Rejection {
    message: &'static str,
    state: &'static str,
    disconnect: Option<Disconnect>,
}

impl Rejection {
    /// The rejection for the client that has sent `request`.
    pub(super) fn new<B>(lifecycle: Lifecycle, request: &Request<B>) -> Rejection {
        let headers = request.headers();
        let has_peers = lifecycle.redirects_clients()
            || lifecycle.is(State::DiskStalled)
            || lifecycle.join_phase().is_some();
        let is_go_client = is_go_client(headers);
        let is_repeated = is_go_client && (has_peers || request.uri().path() == LOGIN_PATH);
        let wants_status = is_go_client || headers.contains_key(ACCEPT_MEMBER_STATE);
        let (message, disconnect) = match lifecycle.availability() {
            // Others join through a member that awaits voters, and need their connections.
            Availability::Gone if is_repeated => (NOT_DELIVERED, None),
            Availability::Gone if !wants_status => {
                let may_retry = !hangs_in_retry(request);
                let disconnect = if may_retry { Disconnect::Refuse } else { Disconnect::Drain };
                (Error::Unhealthy.text(), Some(disconnect))
            }
            _ if is_repeated => (NOT_DELIVERED, Some(Disconnect::Drain)),
            _ => (Error::Unhealthy.text(), None),
        };
        Rejection { message, state: state_name(lifecycle), disconnect }
    }

    pub(super) fn status(self) -> Status {
        with_state(Status::unavailable(self.message), self.state)
    }

    /// Tells the transport what to do with the connection, if `response` has this rejection.
    pub(super) fn mark<B>(self, response: &mut Response<B>) {
        if let Some(disconnect) = self.disconnect
            && response.headers().contains_key(MEMBER_STATE)
        {
            response.extensions_mut().insert(disconnect);
        }
    }
}

/// Whether this is a stream of gRPC's C core. If no endpoint can be reached while that repeats a
/// refused stream, the stream neither fails nor goes on (grpcio 1.86). So it gets an error instead.
fn hangs_in_retry<B>(request: &Request<B>) -> bool {
    let Lookup::Found(method) = methods::find(request.uri().path()) else { return false };
    method.kind != Kind::Unary && request.headers().get(USER_AGENT).is_some_and(is_grpc_core)
}

pub(super) fn is_go_client(headers: &HeaderMap) -> bool {
    headers.contains_key(&CLIENT_API_VERSION)
}

/// What a call needs at least. Where that depends on the request, the handler has the last word.
pub(super) fn kind_of(method: &Method) -> CallKind {
    match (method.service, method.name) {
        ("etcdserverpb.Maintenance", "Status")
        | ("rusdpb.Stats" | "rusdpb.Monitor" | "grpc.health.v1.Health", _) => CallKind::Diagnostic,
        ("etcdserverpb.Maintenance", "Snapshot") => CallKind::Snapshot,
        ("etcdserverpb.KV", "Range" | "RangeStream" | "Txn")
        | ("etcdserverpb.Cluster", "MemberList")
        | ("etcdserverpb.Maintenance", "Hash" | "HashKV" | "Defragment")
        | ("rusdpb.Learner", _) => CallKind::Local,
        _ => CallKind::Replicated,
    }
}

/// Rejects a call that was admitted as [`CallKind::Local`] and turns out to be a write or a
/// linearizable read, if such calls are rejected. IMPORTANT: before the handler does anything else.
pub(crate) fn require_replicated<T>(request: &tonic::Request<T>) -> Result<(), Status> {
    request.extensions().get::<Rejection>().map_or(Ok(()), |rejection| Err(rejection.status()))
}

/// The lifecycle by which a call is admitted. A call that a slow member cannot begin waits for up
/// to [`STALL_WAIT_MAX`]: any call during a single member's repair, and a snapshot during a stall.
pub(super) async fn lifecycle_for(
    state: &NodeState,
    kind: CallKind,
    headers: &HeaderMap,
) -> Lifecycle {
    let is_held = |now: Lifecycle| {
        // At startup the members are known before DiskKeeper has reported the quorum.
        let repairs_alone =
            || now.is(State::Repairing) && state.store.members().iter().count() == 1;
        !now.rules().serves(kind)
            && (repairs_alone()
                || now.availability() == Availability::Slow && !is_go_client(headers))
    };
    let now = state.lifecycle.get();
    if !is_held(now) {
        return now;
    }
    let recovered = state.lifecycle.wait_for(|now| !is_held(now));
    // Boxed, so that the future of every other call stays small.
    let _ = Box::pin(tokio::time::timeout(STALL_WAIT_MAX, recovered)).await;
    state.lifecycle.get()
}

/// Whether a member serves a method at all in this lifecycle.
pub(crate) fn serves(lifecycle: Lifecycle, method: &Method) -> bool {
    let kind = kind_of(method);
    // Others join by these calls.
    let is_membership = method.service == "etcdserverpb.Cluster" || method.name == "Authenticate";
    let is_served_while_joining =
        kind == CallKind::Diagnostic || is_membership && !lifecycle.redirects_clients();
    lifecycle.rules().serves(kind) && (lifecycle.join_phase().is_none() || is_served_while_joining)
}

/// Decides on a call to a member that is slow or gone. If the decision depends on the message, it
/// leaves `rejection` in the request for [`require_replicated`].
pub(super) fn admit<B>(
    context: &GrpcContext,
    lifecycle: Lifecycle,
    method: &Method,
    request: &mut Request<B>,
    rejection: Rejection,
) -> Result<(), Status> {
    let is_steered = lifecycle.is(State::DiskStalled) && is_go_client(request.headers());
    if !serves(lifecycle, method)
        || is_steered && waits_for_disk(context, method, request.headers())
    {
        return Err(rejection.status());
    }
    if is_steered || !lifecycle.rules().serves(CallKind::Replicated) {
        request.extensions_mut().insert(rejection);
    }
    Ok(())
}

/// The status for an admitted call that requires a leader, at a member that knows none. A member
/// that is out of Raft knows none although the others have one, and no client repeats a Txn after
/// `no leader`. So a call that [`admit`] has left to its handler gets its rejection instead.
pub(super) fn no_leader_status<B>(method: &Method, request: &Request<B>) -> Status {
    match request.extensions().get::<Rejection>() {
        Some(rejection) if kind_of(method) == CallKind::Local => rejection.status(),
        _ => Error::NoLeader.into(),
    }
}

/// The status for a login that was admitted and has failed with `status`. See [`LOGIN_PATH`].
pub(crate) fn login_failure(state: &NodeState, headers: &HeaderMap, status: Status) -> Status {
    if !is_go_client(headers) || status.message() != Error::Unhealthy.text() {
        return status;
    }
    with_state(Status::unavailable(NOT_DELIVERED), state_name(state.lifecycle.get()))
}

/// Whether a call is sure to wait until a stalled disk is back.
fn waits_for_disk(context: &GrpcContext, method: &Method, headers: &HeaderMap) -> bool {
    let needs_no_disk =
        matches!(method.name, "LeaseKeepAlive" | "LeaseTimeToLive" | "LeaseLeases" | "Watch");
    match kind_of(method) {
        CallKind::Diagnostic => false,
        CallKind::Replicated if !needs_no_disk => true,
        _ => {
            let token = credentials::parse(headers, None).token;
            context.enabled_auth().zip(token).is_some_and(|(auth, token)| auth.is_unapplied(&token))
        }
    }
}

/// Returns the status that ends an open stream, once the member stops serving its kind.
pub(super) async fn interrupt(node: NodeHandle, kind: CallKind) -> Status {
    // A snapshot that was fit to be a backup when it began still is.
    let kind = if kind == CallKind::Snapshot { CallKind::Local } else { kind };
    node.state().lifecycle.stops_serving(kind).await;
    with_state(Error::Unhealthy.into(), state_name(node.state().lifecycle.get()))
}

/// Returns the status that ends a watch which requires a leader, once one stall has kept it silent
/// for [`STALL_WAIT_MAX`]. Its client has asked not to be left at a member that falls behind.
pub(super) async fn long_stall(node: NodeHandle) -> Status {
    let lifecycle = &node.state().lifecycle;
    loop {
        lifecycle.wait_for(|now| now.is(State::DiskStalled)).await;
        let recovered = lifecycle.wait_for(|now| !now.is(State::DiskStalled));
        if tokio::time::timeout(STALL_WAIT_MAX, recovered).await.is_err() {
            return with_state(Error::Unhealthy.into(), State::DiskStalled.name());
        }
    }
}

fn state_name(lifecycle: Lifecycle) -> &'static str {
    match lifecycle.join_phase() {
        Some(_) => JOINING,
        None => lifecycle.unready().unwrap_or(lifecycle.state()).name(),
    }
}

fn with_state(mut status: Status, state: &'static str) -> Status {
    status.metadata_mut().insert(MEMBER_STATE, MetadataValue::from_static(state));
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_cluster::lifecycle::Event;
    use rusd_cluster::space::{DiskState, Quorum};

    #[test]
    fn single_member_that_cannot_serve_has_the_go_client_repeat_only_its_login() {
        let single = |disk| Lifecycle::default().after(Event::Disk(disk, Quorum::OnlyMember));
        let repairing = single(DiskState::HasSpace).after(Event::StoreLost);
        for lifecycle in [single(DiskState::Exhausted), repairing] {
            let message = |path| {
                let request = Request::post(path).header(&CLIENT_API_VERSION, "3.5").body(());
                Rejection::new(lifecycle, &request.unwrap()).message
            };
            assert_eq!(message("/etcdserverpb.Auth/Authenticate"), NOT_DELIVERED);
            assert_eq!(message("/etcdserverpb.KV/Put"), Error::Unhealthy.text());
        }
    }
}
