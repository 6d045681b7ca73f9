//! The services of the client port, one file each, and the routing of a call to them.

pub mod auth;
pub mod cluster;
pub mod election;
pub mod health;
mod keep_alive;
pub mod kv;
mod learner;
pub mod lease;
mod local_client;
pub mod lock;
pub mod maintenance;
mod prefix_quota;
pub mod stats;
pub mod watch;

use super::activity::CallRecord;
use super::admission::Admission;
use super::context::{GrpcContext, GrpcOptions, Reads};
use super::middleware::{self, bodies::ResponseBody, read_ahead::ReadAheadBody};
use super::streaming::large_response;
use super::{port, status};
use crate::actors::handle::NodeHandle;
use bytes::Bytes;
use futures_util::Stream;
use hyper::body::Incoming;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_cluster::lifecycle::{Availability, Lifecycle, State};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb::{
    auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
    lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
};
use rusd_pb::methods::{self, Kind, Lookup};
use rusd_pb::rusdpb::{learner_server::LearnerServer, monitor_server::MonitorServer};
use rusd_pb::{health::health_server::HealthServer, rusdpb::stats_server::StatsServer};
use rusd_pb::{v3electionpb::election_server::ElectionServer, v3lockpb::lock_server::LockServer};
use rusd_state::apply::Reply;
use rusd_transport::app::{PeerInfo, ReceiveWindows};
use std::pin::Pin;
use std::sync::Arc;
use tonic::codec::CompressionEncoding;
use tonic::codegen::{Service as _, StdError};
use tonic::{Code, Status, Streaming};

/// The result of a handler.
pub(super) type RpcResult<T> = Result<tonic::Response<T>, Status>;
/// The messages of a streaming method.
type RpcStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// All services of the client port, with the middleware around them. Other methods get
/// `Unimplemented`.
#[derive(Clone)]
pub struct Services(Arc<Servers>);

struct Servers {
    context: Arc<GrpcContext>,
    kv: KvServer<kv::Service>,
    watch: WatchServer<watch::Service>,
    lease: LeaseServer<lease::Service>,
    cluster: ClusterServer<cluster::Service>,
    maintenance: MaintenanceServer<maintenance::Service>,
    auth: AuthServer<auth::Service>,
    lock: LockServer<lock::Service>,
    election: ElectionServer<election::Service>,
    health: HealthServer<health::Service>,
    stats: StatsServer<stats::Service>,
    monitor: MonitorServer<stats::Service>,
    learner: LearnerServer<learner::Service>,
}

impl Services {
    /// Creates the services of a node and its store.
    pub fn new(node: NodeHandle, reads: Arc<Reads>, options: GrpcOptions) -> Self {
        let context = Arc::new(GrpcContext::new(node, reads, options));
        macro_rules! serve {
            ($server:ident, $service:expr) => {
                $server::new($service(context.clone()))
                    .accept_compressed(CompressionEncoding::Gzip)
                    .send_compressed(CompressionEncoding::Gzip)
                    // The middleware rejects larger messages first, with grpc-go's text.
                    .max_decoding_message_size(context.message_bytes_max())
                    .max_encoding_message_size(usize::MAX)
            };
        }
        Self(Arc::new(Servers {
            kv: serve!(KvServer, kv::Service),
            watch: serve!(WatchServer, watch::Service),
            lease: serve!(LeaseServer, lease::Service),
            cluster: serve!(ClusterServer, cluster::Service),
            maintenance: serve!(MaintenanceServer, maintenance::Service),
            auth: serve!(AuthServer, auth::Service),
            lock: serve!(LockServer, lock::Service),
            election: serve!(ElectionServer, election::Service),
            health: serve!(HealthServer, health::Service),
            stats: serve!(StatsServer, stats::Service::new),
            monitor: serve!(MonitorServer, stats::Service::new),
            learner: serve!(LearnerServer, learner::Service),
            context,
        }))
    }

    pub fn message_bytes_max(&self) -> usize {
        self.0.context.message_bytes_max()
    }

    pub fn is_auth_enabled(&self) -> bool {
        self.0.context.enabled_auth().is_some()
    }

    /// Records a call to the gRPC `path` that was denied before it reached [`Services::call`].
    pub(crate) fn record_denial(&self, path: &str, peer: Option<&PeerInfo>, reason: &str) {
        if let Lookup::Found(method) = methods::find(path) {
            let activity = self.0.context.options.activity.clone();
            let record = CallRecord::new(activity, method, peer, SystemClock.now());
            record.end(Code::Unauthenticated, || Status::unauthenticated(reason));
        }
    }

    /// Whether the member is to look to clients as if it had exited.
    pub(crate) fn is_gone(&self) -> bool {
        self.0.context.node.state().lifecycle.is(Availability::Gone)
    }

    /// Whether the member is gone for every call to the gRPC `path`.
    pub(crate) fn is_gone_for(&self, path: &str) -> bool {
        let lifecycle = self.0.context.node.state().lifecycle.get();
        let Lookup::Found(method) = methods::find(path) else { return false };
        self.is_gone() && !middleware::availability::serves(lifecycle, method)
    }

    pub(crate) fn admission(&self) -> &Arc<Admission> {
        self.0.context.admission()
    }

    /// Serves a call from within this process, such as the gateway's.
    pub async fn call<B>(&self, request: http::Request<B>) -> http::Response<ResponseBody>
    where
        B: http_body::Body<Data = Bytes, Error: Into<StdError>> + Send + Unpin + 'static,
    {
        self.route(request, false).await
    }

    /// A request that `is_from_wire` still needs admission to be received.
    async fn route<B>(
        &self,
        request: http::Request<B>,
        is_from_wire: bool,
    ) -> http::Response<ResponseBody>
    where
        B: http_body::Body<Data = Bytes, Error: Into<StdError>> + Send + Unpin + 'static,
    {
        let servers = &*self.0;
        middleware::intercept(&servers.context, request, |method, request| async move {
            let (mut request, mut upload) = (request.map(ReadAheadBody::new), None);
            let peer = request.extensions().get().cloned();
            if is_from_wire && method.kind == Kind::Unary {
                let (body, bytes_max) = (request.body_mut(), self.message_bytes_max());
                match body.admit(self.admission(), peer.as_ref(), bytes_max).await {
                    Ok(admitted) => upload = admitted,
                    Err(error) => return Status::from(error).into_http(),
                }
            }
            let _upload = upload.filter(|_| !may_wait_for_others(method.service));
            let response = match method.service {
                "etcdserverpb.KV" => servers.kv.clone().call(request),
                "etcdserverpb.Watch" => {
                    request.extensions_mut().insert(large_response::TakesDeferredBody);
                    servers.watch.clone().call(request)
                }
                "etcdserverpb.Lease" => servers.lease.clone().call(request),
                "etcdserverpb.Cluster" => servers.cluster.clone().call(request),
                "etcdserverpb.Maintenance" => servers.maintenance.clone().call(request),
                "etcdserverpb.Auth" => servers.auth.clone().call(request),
                "v3lockpb.Lock" => servers.lock.clone().call(request),
                "v3electionpb.Election" => servers.election.clone().call(request),
                "grpc.health.v1.Health" => servers.health.clone().call(request),
                "rusdpb.Stats" => servers.stats.clone().call(request),
                "rusdpb.Monitor" => servers.monitor.clone().call(request),
                "rusdpb.Learner" => servers.learner.clone().call(request),
                other => return status::unknown_service(other).into_http(),
            };
            let Ok(response) = response.await;
            large_response::take_deferred_body(response)
        })
        .await
    }
}

impl port::Calls for Services {
    async fn answer(&self, request: http::Request<Incoming>) -> http::Response<ResponseBody> {
        self.route(request, true).await
    }

    fn receive_windows(&self) -> ReceiveWindows {
        self.admission().receive_windows()
    }

    fn is_slow(&self) -> bool {
        self.0.context.node.state().lifecycle.get().is(State::DiskStalled)
    }

    async fn redirects(&self) {
        self.0.context.node.state().lifecycle.wait_for(Lifecycle::redirects_clients).await;
    }
}

/// Whether the calls of a service, or of its path, may wait for other clients without a time limit,
/// as a campaign does. They must not keep an upload's memory meanwhile.
pub(crate) fn may_wait_for_others(service: &str) -> bool {
    !service.trim_start_matches('/').starts_with("etcdserverpb.")
}

/// The status for a reply that does not belong to its request: a bug of this server.
pub fn unexpected(reply: &Reply) -> Status {
    tracing::error!(?reply, "a request was answered with another request's reply");
    Status::internal("etcdserver: unexpected reply")
}

/// The next request of a client's stream. A failure is counted unless the client has gone away
/// (etcd v3.5.17 `v3rpc/util.go` isClientCtxErr).
pub async fn next_request<T>(
    requests: &mut Streaming<T>,
    api: &'static str,
) -> Result<Option<T>, Status> {
    requests.message().await.inspect_err(|error| {
        use Code::*;
        if ![Cancelled, DeadlineExceeded, Unavailable, Unknown].contains(&error.code()) {
            metrics().stream_failures.with_label_values(&["receive", api]).inc();
        }
    })
}
