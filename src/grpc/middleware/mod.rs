//! What every call passes around its service: etcd's checks, who calls, counting, deadline.

mod availability;
pub mod bodies;
pub mod credentials;
pub mod metrics;
pub mod observer;
pub mod traces;

use crate::actors::handle::NodeHandle;
use crate::grpc::activity::{Activity, CallRecord, current_call};
use crate::grpc::admission::Permit;
use crate::grpc::context::GrpcContext;
use crate::grpc::{status, wire};
use availability::CLIENT_API_VERSION;
use bodies::{Interrupt, RequestBody, ResponseBody};
use http::{HeaderMap, HeaderName, Request, Response};
use observer::{Call, Observer};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::{Error, Result};
use rusd_cluster::lifecycle::{CallKind, Lifecycle};
use rusd_pb::methods::{self, Kind, Lookup, Method};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use traces::Trace;

/// Metadata with which a client asks for an error when its member has no leader.
static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
/// Election timeouts without a leader after which streams that require one end (etcd v3.5.17
/// `v3rpc/interceptor.go` maxNoLeaderCnt).
const NO_LEADER_ELECTIONS_MAX: u32 = 3;

/// What the head of a call says.
pub struct CallHead {
    pub method: &'static Method,
    timeout: Option<Duration>,
    may_compress: bool,
    trace: Option<Box<Trace>>,
    activity: Option<Arc<Activity>>,
}

/// Reads the head of a call that can be answered.
pub fn read_head<B>(
    request: &mut Request<B>,
) -> std::result::Result<CallHead, Box<Response<ResponseBody>>> {
    let timeout = wire::timeout(request.headers()).map_err(|malformed| {
        let mut response = refused(malformed);
        *response.status_mut() = http::StatusCode::BAD_REQUEST;
        Box::new(response)
    })?;
    let unknown = match methods::find(request.uri().path()) {
        Lookup::Found(method) => {
            let may_compress = wire::answer_alike(request.headers_mut());
            let head = |may_compress| CallHead {
                method,
                timeout,
                may_compress,
                trace: None,
                activity: None,
            };
            return may_compress.map(head).map_err(|refusal| Box::new(refused(refusal)));
        }
        Lookup::UnknownMethod { service, name } => status::unknown_method(service, name),
        Lookup::UnknownService { service } => status::unknown_service(service),
    };
    Err(Box::new(refused(unknown)))
}

/// Checks a call, hands it to `serve` and watches over the answer.
pub async fn intercept<B, F>(
    context: &GrpcContext,
    mut request: Request<B>,
    serve: impl FnOnce(&'static Method, Request<RequestBody<B>>) -> F,
) -> Response<ResponseBody>
where
    F: Future<Output = Response<Body>>,
{
    let mut head = match read_head(&mut request) {
        Ok(head) => head,
        Err(refusal) => return *refusal,
    };
    let method = head.method;
    let kind = availability::kind_of(method);
    let lifecycle = availability::lifecycle_for(context.node.state(), kind).await;
    if let Err(status) = check(context, method, kind, lifecycle, request.headers()) {
        context.options.observer.refused(method, status.code());
        let (activity, peer) = (context.options.activity.clone(), request.extensions().get());
        let record = CallRecord::new(activity, method, peer, SystemClock.now());
        record.end(status.code(), || status.clone());
        return refused(status);
    }
    credentials::attach(&mut request, method, context.enabled_auth().is_some());
    let mut interrupts: Vec<Interrupt> = Vec::new();
    if method.kind != Kind::Unary && requires_leader(request.headers()) {
        interrupts
            .push(Box::pin(leader_lost(context.node.clone(), context.options.election_timeout)));
    }
    if method.kind != Kind::Unary {
        interrupts.push(Box::pin(availability::interrupt(context.node.clone(), kind)));
    }
    head.trace = context.options.tracer.as_ref().map(|tracer| tracer.coming(&request));
    head.activity = Some(&context.options.activity).filter(|it| it.records_calls()).cloned();
    let observer = context.options.observer.clone();
    run_call(head, observer, context.message_bytes_max(), interrupts, request, serve).await
}

/// Hands a call to `serve`, counts what passes, and ends it at its deadline or by an interrupt.
pub async fn run_call<B, F>(
    head: CallHead,
    observer: Arc<dyn Observer>,
    message_bytes_max: usize,
    mut interrupts: Vec<Interrupt>,
    request: Request<B>,
    serve: impl FnOnce(&'static Method, Request<RequestBody<B>>) -> F,
) -> Response<ResponseBody>
where
    F: Future<Output = Response<Body>>,
{
    let CallHead { method, timeout, may_compress, trace, activity } = head;
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let call = Call::start_from(observer, method, trace, request.extensions().get(), activity);
    let request =
        request.map(|body| RequestBody::new(body, call.clone(), message_bytes_max, may_compress));
    let served = before(deadline, current_call::scope(call.clone(), serve(method, request)));
    let mut response = match served.await {
        Ok(response) => response,
        Err(error) => Status::from(error).into_http(),
    };
    if let Some(code) = wire::end_in(response.headers_mut()) {
        call.ended_in(response.headers(), code);
        return response.map(ResponseBody::uncounted);
    }
    if let Some(permit) = response.extensions_mut().remove::<Permit>() {
        call.record().inspect(|record| record.begin_sending());
        response = permit.guard(response, deadline.map(Instant::into_std)).map(Body::new);
    }
    if let Some(deadline) = deadline {
        interrupts.push(Box::pin(async move {
            tokio::time::sleep_until(deadline).await;
            Status::from(Error::DeadlineExceeded)
        }));
    }
    response.map(|body| ResponseBody::new(body, call, interrupts))
}

fn refused(status: Status) -> Response<ResponseBody> {
    let mut response = status.into_http();
    wire::end_in(response.headers_mut());
    response.map(ResponseBody::uncounted)
}

/// The checks of etcd's interceptors. A learner also refuses a linearizable Range, which only its
/// service can tell from a serializable one.
fn check(
    context: &GrpcContext,
    method: &Method,
    kind: CallKind,
    lifecycle: Lifecycle,
    headers: &HeaderMap,
) -> std::result::Result<(), Status> {
    let raft = context.node.raft_status();
    if raft.is_learner && !served_by_learner(method) {
        return Err(Error::NotSupportedForLearner.into());
    }
    availability::admit(lifecycle, kind, headers)?;
    let version = headers.get(&CLIENT_API_VERSION).and_then(|value| value.to_str().ok());
    let kind = if method.kind == Kind::Unary { "unary" } else { "stream" };
    context.options.observer.client_request(kind, version.unwrap_or("unknown"));
    if requires_leader(headers) && raft.leader.0 == 0 {
        return Err(Error::NoLeader.into());
    }
    Ok(())
}

fn served_by_learner(method: &Method) -> bool {
    matches!(
        (method.service, method.name),
        ("etcdserverpb.Maintenance", "Status" | "Snapshot")
            | ("etcdserverpb.KV", "Range")
            | ("rusdpb.Stats", _)
    )
}

fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(&HAS_LEADER).is_some_and(|value| value.as_bytes() == b"true")
}

/// Returns when the member has been without leader for so long that streams should move on.
async fn leader_lost(node: NodeHandle, election_timeout: Duration) -> Status {
    let mut elections = 0;
    while elections < NO_LEADER_ELECTIONS_MAX {
        tokio::time::sleep(election_timeout).await;
        elections = if node.raft_status().leader.0 == 0 { elections + 1 } else { 0 };
    }
    Status::from(Error::NoLeader)
}

async fn before<T>(deadline: Option<Instant>, call: impl Future<Output = T>) -> Result<T> {
    match deadline {
        None => Ok(call.await),
        Some(deadline) => {
            tokio::time::timeout_at(deadline, call).await.map_err(|_| Error::DeadlineExceeded)
        }
    }
}
