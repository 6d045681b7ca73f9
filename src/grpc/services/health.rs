//! The standard health service. As in etcd, the empty name stands for the whole server. It is
//! NOT_SERVING while the member is gone, so that balancers leave it out.
//!
//! DEVIATION: the name [`LIVENESS`] always serves, for probes that restart a process.

use super::{RpcResult, RpcStream};
use crate::grpc::context::GrpcContext;
use futures_util::{StreamExt, stream};
use hyper::body::Incoming;
use pb::health_check_response::ServingStatus;
use pb::health_server::{Health, HealthServer};
use rusd_base::error::Error;
use rusd_cluster::lifecycle::{Availability, Lifecycle};
use rusd_pb::health as pb;
use std::sync::Arc;
use tonic::codegen::Service as _;
use tonic::{Request, Response, Status};

const LIVENESS: &str = "liveness";

type CheckRequest = Request<pb::HealthCheckRequest>;

/// The health of a member.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl Health for Service {
    async fn check(&self, request: CheckRequest) -> RpcResult<pb::HealthCheckResponse> {
        if !self.is_about_member(&request)? {
            return ProcessHealth.check(request).await;
        }
        Ok(Response::new(response(next_status(&self.0, None).await)))
    }

    type WatchStream = RpcStream<pb::HealthCheckResponse>;

    async fn watch(&self, request: CheckRequest) -> RpcResult<Self::WatchStream> {
        if !self.is_about_member(&request)? {
            return ProcessHealth.watch(request).await;
        }
        let changes = stream::unfold((self.0.clone(), None), async |(context, last)| {
            let status = next_status(&context, last).await;
            Some((Ok(response(status)), (context, Some(status))))
        });
        Ok(Response::new(Box::pin(changes)))
    }
}

impl Service {
    /// Whether the request has the empty name. A learner fails as etcd's does.
    fn is_about_member(&self, request: &CheckRequest) -> Result<bool, Error> {
        let (name, node) = (&request.get_ref().service, &self.0.node);
        let is_gone = node.state().lifecycle.is(Availability::Gone);
        if node.raft_status().is_learner && !is_gone && name != LIVENESS {
            return Err(Error::NotSupportedForLearner);
        }
        Ok(name.is_empty())
    }
}

/// Returns the member's status, once it is not `last`.
async fn next_status(context: &GrpcContext, last: Option<ServingStatus>) -> ServingStatus {
    let (mut serving, lifecycle) =
        (context.options.serving.clone(), &context.node.state().lifecycle);
    let is_gone = |now: Lifecycle| now.availability() == Availability::Gone;
    loop {
        let was_gone = is_gone(lifecycle.get());
        let status = match *serving.borrow_and_update() && !was_gone {
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        };
        if last != Some(status) {
            return status;
        }
        tokio::select! {
            Ok(()) = serving.changed() => {}
            () = lifecycle.wait_for(|now| is_gone(now) != was_gone) => {}
        }
    }
}

/// Serves a call at a process that is no member of a cluster.
pub(crate) async fn serve_while_waiting(
    request: http::Request<Incoming>,
) -> http::Response<tonic::body::Body> {
    let Ok(response) = HealthServer::new(ProcessHealth).call(request).await;
    response
}

/// The health of a process without its member: alive, and not serving.
struct ProcessHealth;

impl ProcessHealth {
    fn status(request: &CheckRequest) -> ServingStatus {
        match request.get_ref().service.as_str() {
            "" => ServingStatus::NotServing,
            LIVENESS => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        }
    }
}

#[tonic::async_trait]
impl Health for ProcessHealth {
    async fn check(&self, request: CheckRequest) -> RpcResult<pb::HealthCheckResponse> {
        match Self::status(&request) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(Response::new(response(status))),
        }
    }

    type WatchStream = RpcStream<pb::HealthCheckResponse>;

    async fn watch(&self, request: CheckRequest) -> RpcResult<Self::WatchStream> {
        let once = stream::iter([Ok(response(Self::status(&request)))]);
        Ok(Response::new(Box::pin(once.chain(stream::pending()))))
    }
}

fn response(status: ServingStatus) -> pb::HealthCheckResponse {
    pb::HealthCheckResponse { status: status.into() }
}
