//! The peer listener's pages that are not raft's.

use crate::actors::handle::NodeHandle;
use crate::actors::handle::promotion_failure;
use crate::http::hashkv::{CLUSTER_ID, HASH_KV, HashRead, Received, hash_kv};
use crate::http::text::versions;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderValue, Method, Response, StatusCode};
use axum::routing::any;
use axum::{Extension, Router};
use prost::Message;
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
use rusd_pb::etcdserverpb::{self as rpc, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use rusd_pb::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use rusd_transport::response::{Answer, Refused, allow, failure, refuse, typed};

/// Bytes of a request; the messages hold two numbers.
const LEASE_BODY_BYTES_MAX: usize = 64 * 1024;
/// A lease that a leader does not know has this TTL in an answer.
const NO_LEASE_TTL: i64 = -1;

/// Where a member that joins asks whether the cluster is under way to an older version.
const DOWNGRADE_ENABLED: &str = "/downgrade/enabled";

/// `/members` and what is below it, `/downgrade/enabled`, `/version`, `/leases` and
/// `/leases/internal`. It has no fallback; the listener's is [`crate::http::not_found`].
pub fn peer_router(node: NodeHandle, hash: HashRead) -> Router {
    Router::new()
        .route("/members", any(members))
        .route("/members/promote/{id}", any(promote))
        .route(HASH_KV, any(hash_kv))
        .route(DOWNGRADE_ENABLED, any(downgrade_enabled))
        .route("/version", any(versions))
        .route("/leases", any(renew))
        .route("/leases/internal", any(time_to_live))
        .layer(DefaultBodyLimit::max(LEASE_BODY_BYTES_MAX))
        .layer(Extension(hash))
        .with_state(node)
}

async fn members(State(node): State<NodeHandle>, method: Method) -> Answer {
    allow(&method, "GET")?;
    Ok(signed(&node, member_list(node.members())))
}

fn member_list(members: Vec<rpc::Member>) -> Response<Body> {
    let list: Vec<Member> = members.into_iter().map(Member::from).collect();
    let body = format!("{}\n", serde_json::to_string(&list).unwrap_or_default());
    typed(StatusCode::OK, "application/json", body)
}

fn signed(node: &NodeHandle, mut response: Response<Body>) -> Response<Body> {
    if let Ok(id) = HeaderValue::from_str(&node.cluster_id().to_string()) {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    response
}

/// A follower's request to make a learner a voter. Who asks is a member, and has checked who asked
/// it.
async fn promote(State(node): State<NodeHandle>, method: Method, Path(id): Path<String>) -> Answer {
    allow(&method, "POST")?;
    let Ok(number) = id.parse::<u64>() else {
        let text = format!("member {id} not found in cluster");
        return Ok(signed(&node, failure(StatusCode::NOT_FOUND, &text)));
    };
    let promoted = async { node.cluster()?.promote_member(MemberId(number), None).await }.await;
    let answer = promoted.map(member_list).unwrap_or_else(|error| {
        tracing::warn!("member-id" = %MemberId(number), ?error, "failed to promote a member");
        let text = promotion_failure(error);
        match error {
            Error::MemberNotFound => failure(StatusCode::NOT_FOUND, text),
            Error::MemberNotLearner | Error::LearnerNotReady => {
                failure(StatusCode::PRECONDITION_FAILED, text)
            }
            _ => typed(
                StatusCode::INTERNAL_SERVER_ERROR,
                "application/json",
                "{\"message\":\"Internal Server Error\"}",
            ),
        }
    });
    Ok(signed(&node, answer))
}

/// (etcd v3.5.17 `etcdserver/server.go` downgradeEnabledHandler)
async fn downgrade_enabled(State(node): State<NodeHandle>, method: Method) -> Answer {
    allow(&method, "GET")?;
    let enabled = async { node.downgrades()?.is_downgrading().await }.await;
    let answer = match enabled {
        Ok(enabled) => typed(StatusCode::OK, "text/plain", enabled.to_string()),
        Err(error) => {
            let text = format!("failed linearized read: {}", error.text());
            failure(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
    };
    Ok(signed(&node, answer))
}

fn posted<M: Message + Default>(method: &Method, body: Received) -> Result<M, Refused> {
    if *method != Method::POST {
        return Err(refuse(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed"));
    }
    let bad = |text: &str| refuse(StatusCode::BAD_REQUEST, text);
    let body = body.map_err(|why| match why.status() {
        // (etcd v3.5.36 `lease/leasehttp/http.go`)
        too_large @ StatusCode::PAYLOAD_TOO_LARGE => refuse(too_large, "request body too large"),
        _ => bad("error reading body"),
    })?;
    M::decode(body).map_err(|_| bad("error unmarshalling request"))
}

fn answered(message: &impl Message) -> Answer {
    Ok(typed(StatusCode::OK, "application/protobuf", message.encode_to_vec()))
}

fn is_leader(node: &NodeHandle) -> bool {
    node.raft_status().leader == node.member_id()
}

/// What goes back for an error. The member that asked tries again after all but the first.
fn lease_failure(error: Error, otherwise: StatusCode) -> Refused {
    match error {
        Error::LeaseNotFound => refuse(StatusCode::NOT_FOUND, "lease not found"),
        Error::TimeoutWaitAppliedIndex => {
            let text = "waiting for node to catch up its applied index has timed out";
            refuse(StatusCode::REQUEST_TIMEOUT, text)
        }
        error => refuse(otherwise, error.text()),
    }
}

/// Only the leader answers; members without one must not forward in a circle.
async fn renew(State(node): State<NodeHandle>, method: Method, body: Received) -> Answer {
    let LeaseKeepAliveRequest { id } = posted(&method, body)?;
    if !is_leader(&node) {
        return Err(refuse(StatusCode::BAD_REQUEST, "not a primary lessor"));
    }
    let renewed = node.lease_renew(id).await;
    let ttl = renewed.map_err(|error| lease_failure(error, StatusCode::BAD_REQUEST))?;
    answered(&LeaseKeepAliveResponse { id, ttl, ..Default::default() })
}

async fn time_to_live(State(node): State<NodeHandle>, method: Method, body: Received) -> Answer {
    let request: LeaseInternalRequest = posted(&method, body)?;
    let request = request.lease_time_to_live_request.unwrap_or_default();
    if !is_leader(&node) {
        return Err(refuse(StatusCode::INTERNAL_SERVER_ERROR, "not a primary lessor"));
    }
    let mut answer = match node.lease_time_to_live(request).await {
        Ok(answer) if answer.ttl != NO_LEASE_TTL => answer,
        Ok(_) => return Err(lease_failure(Error::LeaseNotFound, StatusCode::NOT_FOUND)),
        Err(error) => return Err(lease_failure(error, StatusCode::INTERNAL_SERVER_ERROR)),
    };
    // The member that asked fills in its own header.
    answer.header = Some(Default::default());
    answered(&LeaseInternalResponse { lease_time_to_live_response: Some(answer) })
}
