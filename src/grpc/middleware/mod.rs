//! The steps around every handler: etcd's checks, credentials, metrics, tracing and the deadline.

pub(crate) mod availability;
pub mod bodies;
pub mod credentials;
pub mod metrics;
pub mod observer;
pub(crate) mod read_ahead;
pub mod traces;

use crate::actors::handle::NodeHandle;
use crate::grpc::activity::{Activity, CallRecord, current_call};
use crate::grpc::admission::Permit;
use crate::grpc::context::GrpcContext;
use crate::grpc::{status, wire};
use availability::{CLIENT_API_VERSION, Rejection};
use bodies::{Interrupt, RequestBody, ResponseBody};
use http::{HeaderMap, HeaderName, Request, Response};
use observer::{Call, Observer};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Error;
use rusd_cluster::lifecycle::{Availability, CallKind, Lifecycle};
use rusd_cluster::self_join::JoinPhase;
use rusd_pb::methods::{self, Kind, Lookup, Method};
use rusd_transport::disconnect::Disconnect;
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

/// The method of a call, and the options in its headers.
pub struct CallHead {
    pub method: &'static Method,
    timeout: Option<Duration>,
    may_compress: bool,
    trace: Option<Box<Trace>>,
    activity: Option<Arc<Activity>>,
}

/// Parses the path and the headers of a call. The error is the response that rejects it.
pub fn read_head<B>(request: &mut Request<B>) -> Result<CallHead, Box<Response<ResponseBody>>> {
    let timeout = wire::timeout(request.headers()).map_err(|malformed| {
        let mut response = reject(malformed);
        *response.status_mut() = http::StatusCode::BAD_REQUEST;
        response
    })?;
    let method = match methods::find(request.uri().path()) {
        Lookup::Found(method) => Ok(method),
        Lookup::UnknownMethod { service, name } => Err(status::unknown_method(service, name)),
        Lookup::UnknownService { service } => Err(status::unknown_service(service)),
    };
    let method = method.map_err(reject)?;
    let may_compress = wire::answer_alike(request.headers_mut()).map_err(reject)?;
    Ok(CallHead { method, timeout, may_compress, trace: None, activity: None })
}

/// Makes the checks of etcd's interceptors, and passes the call to [`run_call`].
pub async fn intercept<B, F: Future<Output = Response<Body>>>(
    context: &GrpcContext,
    mut request: Request<B>,
    serve: impl FnOnce(&'static Method, Request<RequestBody<B>>) -> F,
) -> Response<ResponseBody> {
    let GrpcContext { node, options, .. } = context;
    let mut head = match read_head(&mut request) {
        Ok(head) => head,
        Err(rejection) => return *rejection,
    };
    let (method, kind) = (head.method, availability::kind_of(head.method));
    let lifecycle = availability::lifecycle_for(node.state(), kind, request.headers()).await;
    let rejection = (lifecycle.availability() != Availability::Serving)
        .then(|| Rejection::new(lifecycle, &request));
    let marked = |mut response| {
        rejection.inspect(|rejection| rejection.mark(&mut response));
        response
    };
    let admitted = rejection.map_or(Ok(()), |rejection| {
        availability::admit(context, lifecycle, method, &mut request, rejection)
    });
    if let Err(status) = admitted.and_then(|()| check(context, method, &request)) {
        options.observer.refused(method, status.code());
        let (activity, peer) = (options.activity.clone(), request.extensions().get());
        let record = CallRecord::new(activity, method, peer, SystemClock.now());
        record.end(status.code(), || status.clone());
        return marked(reject(status));
    }
    credentials::attach(&mut request, method, context.enabled_auth().is_some());
    let mut interrupts: Vec<Interrupt> = Vec::new();
    // A watch ends itself: see `watch_interrupt`.
    if method.kind != Kind::Unary && method.service != "etcdserverpb.Watch" {
        if requires_leader(request.headers()) {
            interrupts.push(Box::pin(leader_lost(node.clone(), options.election_timeout)));
        }
        interrupts.push(Box::pin(availability::interrupt(node.clone(), kind)));
    }
    head.trace = options.tracer.as_ref().map(|tracer| tracer.coming(&request));
    head.activity = Some(&options.activity).filter(|it| it.records_calls()).cloned();
    let observer = options.observer.clone();
    marked(run_call(head, observer, context.message_bytes_max(), interrupts, request, serve).await)
}

/// Yields the status that ends a watch stream. Its handler polls this, since it has to tell the
/// watchers where to resume first.
pub(crate) fn watch_interrupt(context: &GrpcContext, headers: &HeaderMap) -> Interrupt {
    let (node, election_timeout) = (context.node.clone(), context.options.election_timeout);
    let requires_leader = requires_leader(headers);
    Box::pin(async move {
        tokio::select! {
            biased;
            status = availability::interrupt(node.clone(), CallKind::Replicated) => status,
            status = leader_lost(node.clone(), election_timeout), if requires_leader => status,
            status = availability::long_stall(node), if requires_leader => status,
        }
    })
}

/// Passes a call to `serve`, counts its messages, and ends it at its deadline or by an interrupt.
pub async fn run_call<B, F: Future<Output = Response<Body>>>(
    head: CallHead,
    observer: Arc<dyn Observer>,
    message_bytes_max: usize,
    mut interrupts: Vec<Interrupt>,
    request: Request<B>,
    serve: impl FnOnce(&'static Method, Request<RequestBody<B>>) -> F,
) -> Response<ResponseBody> {
    let CallHead { method, timeout, may_compress, trace, activity } = head;
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    // etcd's Go client repeats any call that ends as DeadlineExceeded or Canceled before its own
    // timer has fired (v3.5.17 `client/v3/retry_interceptor.go`). A write would be applied twice.
    let is_go_write = may_write(method) && availability::is_go_client(request.headers());
    let call = Call::new(observer, method, trace, request.extensions().get(), activity);
    let request =
        request.map(|body| RequestBody::new(body, call.clone(), message_bytes_max, may_compress));
    let handler = current_call::scope(call.clone(), serve(method, request));
    let served = match deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, handler).await,
        None => Ok(handler.await),
    };
    let mut response = served.unwrap_or_else(|_| match is_go_write {
        true => Status::unavailable(Error::DeadlineExceeded.text()).into_http(),
        false => Status::from(Error::DeadlineExceeded).into_http(),
    });
    // That client resets the stream itself when its time is up.
    let deadline = deadline.filter(|_| !is_go_write);
    if let Some(code) = wire::end_in(response.headers_mut()) {
        call.ended_in(response.headers(), code);
        return response.map(ResponseBody::uncounted);
    }
    if let Some(permit) = response.extensions_mut().remove::<Permit>() {
        call.record().inspect(|record| record.begin_sending());
        response = permit.guard(response, deadline.map(Instant::into_std)).map(Body::new);
        if is_go_write {
            response.extensions_mut().insert(Disconnect::OnReset);
        }
    }
    if let Some(deadline) = deadline {
        interrupts.push(Box::pin(async move {
            tokio::time::sleep_until(deadline).await;
            Status::from(Error::DeadlineExceeded)
        }));
    }
    response.map(|body| ResponseBody::new(body, call, interrupts))
}

/// Whether a call of this method can change the store.
fn may_write(method: &Method) -> bool {
    method.kind == Kind::Unary
        && (method.name == "Txn" || availability::kind_of(method) == CallKind::Replicated)
}

/// The response to a call at a process that is no member of a cluster.
pub(crate) fn reject_while_waiting<B>(request: &Request<B>) -> Response<ResponseBody> {
    let joining = Lifecycle::default().with_join_phase(Some(JoinPhase::CatchingUp));
    let rejection = Rejection::new(joining, request);
    let mut response = reject(rejection.status());
    rejection.mark(&mut response);
    response
}

fn reject(status: Status) -> Response<ResponseBody> {
    let mut response = status.into_http();
    wire::end_in(response.headers_mut());
    response.map(ResponseBody::uncounted)
}

/// The checks of etcd's interceptors. A learner also rejects a linearizable Range and a health
/// check of the whole server, which only their services can recognise.
fn check<B>(context: &GrpcContext, method: &Method, request: &Request<B>) -> Result<(), Status> {
    let (raft, headers) = (context.node.raft_status(), request.headers());
    if raft.is_learner && !served_by_learner(method) {
        return Err(Error::NotSupportedForLearner.into());
    }
    let version = headers.get(&CLIENT_API_VERSION).and_then(|value| value.to_str().ok());
    let kind = if method.kind == Kind::Unary { "unary" } else { "stream" };
    context.options.observer.client_request(kind, version.unwrap_or("unknown"));
    if requires_leader(headers) && raft.leader.0 == 0 {
        return Err(availability::no_leader_status(method, request));
    }
    Ok(())
}

fn served_by_learner(method: &Method) -> bool {
    matches!(
        (method.service, method.name),
        ("etcdserverpb.Maintenance", "Status" | "Snapshot")
            | ("etcdserverpb.KV", "Range")
            | ("rusdpb.Stats" | "rusdpb.Monitor" | "rusdpb.Learner" | "grpc.health.v1.Health", _)
    )
}

fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(&HAS_LEADER).is_some_and(|value| value.as_bytes() == b"true")
}

/// Returns when the member has had no leader for [`NO_LEADER_ELECTIONS_MAX`] election timeouts.
async fn leader_lost(node: NodeHandle, election_timeout: Duration) -> Status {
    let mut elections = 0;
    while elections < NO_LEADER_ELECTIONS_MAX {
        tokio::time::sleep(election_timeout).await;
        elections = if node.raft_status().leader.0 == 0 { elections + 1 } else { 0 };
    }
    Status::from(Error::NoLeader)
}
