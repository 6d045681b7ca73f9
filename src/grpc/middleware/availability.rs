//! What calls get from a member that cannot serve them (`rusd_cluster::lifecycle`).

use crate::actors::handle::{NodeHandle, NodeState};
use http::{HeaderMap, HeaderName};
use rusd_base::error::Error;
use rusd_cluster::lifecycle::{CallKind, JOINING, Lifecycle, State};
use rusd_pb::methods::Method;
use std::time::Duration;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// Metadata with the client's version, which etcd's Go client sends with every call.
pub(super) static CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
/// The trailer that names the state for which a call was rejected.
const STATE_TRAILER: &str = "rusd-member-state";
/// The text by which etcd's Go client knows that a call has reached no server. Only after it does
/// the client retry a write on another endpoint (etcd v3.5.17 `client/v3/retry.go`
/// isSafeRetryMutableRPC). IMPORTANT: only for calls that have had no effect.
const NOT_DELIVERED: &str = "there is no connection available";
/// How long a call waits for a single member's repair: etcd's request timeout with default flags.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(7);

/// What a call needs at least. A range that is not serializable fails later, in its handler, with
/// an error after which clients retry reads.
pub(super) fn kind_of(method: &Method) -> CallKind {
    match (method.service, method.name) {
        ("etcdserverpb.Maintenance", "Status")
        | ("rusdpb.Stats" | "rusdpb.Monitor" | "grpc.health.v1.Health", _) => CallKind::Diagnostic,
        ("etcdserverpb.Maintenance", "Snapshot") => CallKind::Snapshot,
        ("etcdserverpb.KV", "Range" | "RangeStream")
        | ("etcdserverpb.Cluster", "MemberList")
        | ("etcdserverpb.Maintenance", "Hash" | "HashKV" | "Defragment") => CallKind::Local,
        _ => CallKind::Replicated,
    }
}

/// The lifecycle by which a call is admitted. While the cluster's only member repairs its store,
/// the call waits for that: the client has nowhere else to go, and clientv3 cancels a watch whose
/// login is rejected.
pub(super) async fn lifecycle_for(state: &NodeState, kind: CallKind) -> Lifecycle {
    let is_held = move |now: Lifecycle| now.is(State::Repairing) && !now.rules().serves(kind);
    let now = state.lifecycle.get();
    if !is_held(now) || state.store.members().iter().count() != 1 {
        return now;
    }
    let repaired = state.lifecycle.wait_for(move |now| !is_held(now));
    // Boxed, so that the future of every other call stays small.
    let _ = Box::pin(tokio::time::timeout(REPAIR_WAIT_MAX, repaired)).await;
    state.lifecycle.get()
}

/// Rejects a call, before it has any effect, if the member does not serve its kind now.
pub(super) fn admit(
    lifecycle: Lifecycle,
    kind: CallKind,
    headers: &HeaderMap,
) -> Result<(), Status> {
    if lifecycle.rules().serves(kind) {
        return Ok(());
    }
    let is_go_client = headers.contains_key(&CLIENT_API_VERSION);
    let status = match is_go_client && lifecycle.redirects_clients() {
        true => Status::unavailable(NOT_DELIVERED),
        false => Error::Unhealthy.into(),
    };
    Err(with_state(status, lifecycle))
}

/// Whether a member that is still joining admits a call. Others join by the same calls.
pub(super) fn is_served_while_joining(method: &Method, lifecycle: Lifecycle) -> bool {
    let is_membership = method.service == "etcdserverpb.Cluster" || method.name == "Authenticate";
    kind_of(method) == CallKind::Diagnostic || is_membership && !lifecycle.redirects_clients()
}

/// The status for a call that a joining member rejects before it has any effect.
pub(super) fn joining_status(headers: &HeaderMap) -> Status {
    let mut status = match headers.contains_key(&CLIENT_API_VERSION) {
        true => Status::unavailable(NOT_DELIVERED),
        false => Error::Unhealthy.into(),
    };
    status.metadata_mut().insert(STATE_TRAILER, MetadataValue::from_static(JOINING));
    status
}

/// Returns the status that ends an open stream, once the member stops serving its kind.
pub(super) async fn interrupt(node: NodeHandle, kind: CallKind) -> Status {
    // A snapshot that was fit to be a backup when it began still is.
    let kind = if kind == CallKind::Snapshot { CallKind::Local } else { kind };
    node.state().lifecycle.stops_serving(kind).await;
    with_state(Error::Unhealthy.into(), node.state().lifecycle.get())
}

fn with_state(mut status: Status, lifecycle: Lifecycle) -> Status {
    let state = lifecycle.unready().unwrap_or(lifecycle.state());
    status.metadata_mut().insert(STATE_TRAILER, MetadataValue::from_static(state.name()));
    status
}
