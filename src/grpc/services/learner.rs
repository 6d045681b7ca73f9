//! rusd's Learner service (`proto/stats.proto`).

use super::{RpcResult, maintenance};
use crate::grpc::context::GrpcContext;
use rusd_pb::etcdserverpb::maintenance_server::Maintenance as _;
use rusd_pb::etcdserverpb::{HashKvRequest, HashKvResponse};
use rusd_pb::rusdpb::learner_server::Learner;
use std::sync::Arc;
use tonic::Request;

/// Serves HashKV under a name that the middleware lets through to a learner.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl Learner for Service {
    async fn hash_kv(&self, request: Request<HashKvRequest>) -> RpcResult<HashKvResponse> {
        maintenance::Service(self.0.clone()).hash_kv(request).await
    }
}
