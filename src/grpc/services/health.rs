//! The standard health service. Like etcd, it knows one service: the whole server, "".

use super::{RpcResult, RpcStream};
use crate::grpc::context::GrpcContext;
use futures_util::{StreamExt, stream};
use pb::health_check_response::ServingStatus;
use rusd_pb::health as pb;
use std::sync::Arc;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};

pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl pb::health_server::Health for Service {
    async fn check(
        &self,
        request: Request<pb::HealthCheckRequest>,
    ) -> RpcResult<pb::HealthCheckResponse> {
        if !request.into_inner().service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        Ok(Response::new(answer(*self.0.options.serving.borrow())))
    }

    type WatchStream = RpcStream<pb::HealthCheckResponse>;

    async fn watch(
        &self,
        request: Request<pb::HealthCheckRequest>,
    ) -> RpcResult<Self::WatchStream> {
        if !request.into_inner().service.is_empty() {
            let unknown = pb::HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
            let once = stream::once(async move { Ok(unknown) });
            return Ok(Response::new(Box::pin(once.chain(stream::pending()))));
        }
        let changes = WatchStream::new(self.0.options.serving.clone());
        let answers = changes.map(|serving| Ok(answer(serving))).chain(stream::pending());
        Ok(Response::new(Box::pin(answers)))
    }
}

fn answer(serving: bool) -> pb::HealthCheckResponse {
    let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    pb::HealthCheckResponse { status: status.into() }
}
