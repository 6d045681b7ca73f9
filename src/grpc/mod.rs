//! The gRPC edge: etcd's client services over a `Node` and a reader. It checks requests, asks the
//! node or the reader, and fills in headers. Its only state is that of admission control and of
//! the statistics.

pub mod access;
pub mod activity;
pub mod admission;
pub mod auth;
mod availability;
mod caller;
pub mod calls;
pub mod cluster;
mod current_call;
pub mod edge;
pub mod election;
pub mod health;
pub mod kv;
pub mod layer;
pub mod lease;
mod listing;
pub mod lock;
pub mod maintenance;
pub mod messages;
pub mod observer;
pub mod port;
mod proposal;
mod range_stream;
mod sections;
mod slow_read;
pub mod snapshot;
pub mod stats;
pub mod status;
pub mod traces;
mod txn_precheck;
pub mod validate;
pub mod watch;
pub mod who;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub use calls::Calls;
pub use edge::{Edge, GrpcOptions, Reads};
pub use observer::Observer;
pub use rusd_pb::{methods, wire};

use crate::actors::handle::NodeHandle;
use bytes::Bytes;
use hyper::body::Incoming;
use messages::Sent;
use rusd_cluster::lifecycle::Lifecycle;
use rusd_pb::rusdpb::stats_server::StatsServer;
use rusd_pb::{
    etcdserverpb as rpc, health as healthpb, v3electionpb as electionpb, v3lockpb as lockpb,
};
use std::sync::Arc;
use tonic::codec::CompressionEncoding;
use tonic::codegen::{Service as _, StdError};

/// Every service of the client port behind [`layer`]'s checks. Methods nobody serves answer
/// Unimplemented.
#[derive(Clone)]
pub struct Services(Arc<Parts>);

struct Parts {
    edge: Arc<Edge>,
    kv: rpc::kv_server::KvServer<kv::Service>,
    watch: rpc::watch_server::WatchServer<watch::Service>,
    lease: rpc::lease_server::LeaseServer<lease::Service>,
    cluster: rpc::cluster_server::ClusterServer<cluster::Service>,
    maintenance: rpc::maintenance_server::MaintenanceServer<maintenance::Service>,
    auth: rpc::auth_server::AuthServer<auth::Service>,
    lock: lockpb::lock_server::LockServer<lock::Service>,
    election: electionpb::election_server::ElectionServer<election::Service>,
    health: healthpb::health_server::HealthServer<health::Service>,
    stats: StatsServer<stats::Service>,
}

impl Services {
    /// The services around a node and its store.
    pub fn new(node: NodeHandle, reads: Arc<Reads>, options: GrpcOptions) -> Self {
        let edge = Arc::new(Edge::new(node, reads, options));
        // The layer refuses larger messages first and with grpc-go's text; this one only has to
        // agree.
        let received_max = edge.message_bytes_max();
        macro_rules! serve {
            ($server:path, $service:expr) => {
                <$server>::new($service)
                    .accept_compressed(CompressionEncoding::Gzip)
                    .send_compressed(CompressionEncoding::Gzip)
                    .max_decoding_message_size(received_max)
                    .max_encoding_message_size(usize::MAX)
            };
        }
        Self(Arc::new(Parts {
            kv: serve!(rpc::kv_server::KvServer<_>, kv::Service(edge.clone())),
            watch: serve!(rpc::watch_server::WatchServer<_>, watch::Service(edge.clone())),
            lease: serve!(rpc::lease_server::LeaseServer<_>, lease::Service(edge.clone())),
            cluster: serve!(rpc::cluster_server::ClusterServer<_>, cluster::Service(edge.clone())),
            maintenance: serve!(
                rpc::maintenance_server::MaintenanceServer<_>,
                maintenance::Service(edge.clone())
            ),
            auth: serve!(rpc::auth_server::AuthServer<_>, auth::Service(edge.clone())),
            lock: serve!(lockpb::lock_server::LockServer<_>, lock::Service(edge.clone())),
            election: serve!(
                electionpb::election_server::ElectionServer<_>,
                election::Service(edge.clone())
            ),
            health: serve!(healthpb::health_server::HealthServer<_>, health::Service(edge.clone())),
            stats: serve!(StatsServer<_>, stats::Service::new(edge.clone())),
            edge,
        }))
    }

    pub fn message_bytes_max(&self) -> usize {
        self.0.edge.message_bytes_max()
    }

    /// Whether callers have to say who they are.
    pub fn is_auth_enabled(&self) -> bool {
        self.0.edge.authority().is_some()
    }

    pub async fn call<B>(&self, request: http::Request<B>) -> http::Response<Sent>
    where
        B: http_body::Body<Data = Bytes, Error: Into<StdError>> + Send + Unpin + 'static,
    {
        let parts = &*self.0;
        layer::guard(&parts.edge, request, |method, request| async move {
            macro_rules! to {
                ($server:ident) => {
                    parts.$server.clone().call(request)
                };
            }
            let answer = match method.service {
                "etcdserverpb.KV" => to!(kv),
                "etcdserverpb.Watch" => to!(watch),
                "etcdserverpb.Lease" => to!(lease),
                "etcdserverpb.Cluster" => to!(cluster),
                "etcdserverpb.Maintenance" => to!(maintenance),
                "etcdserverpb.Auth" => to!(auth),
                "v3lockpb.Lock" => to!(lock),
                "v3electionpb.Election" => to!(election),
                "grpc.health.v1.Health" => to!(health),
                "rusdpb.Stats" => to!(stats),
                other => return status::unknown_service(other).into_http(),
            };
            match answer.await {
                Ok(response) => listing::sent_in_pieces(response),
                Err(never) => match never {},
            }
        })
        .await
    }
}

impl port::Calls for Services {
    async fn answer(&self, request: http::Request<Incoming>) -> http::Response<Sent> {
        self.call(request).await
    }

    async fn redirects(&self) {
        self.0.edge.node.state().lifecycle.wait_for(Lifecycle::redirects_clients).await;
    }
}
