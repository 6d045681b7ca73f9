//! rusd's statistics service (`proto/stats.proto`).

use super::RpcResult;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::credentials;
use rusd_base::threads;
use rusd_pb::rusdpb::stats_request::Section;
use rusd_pb::rusdpb::{StatsRequest, StatsResponse, stats_server};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// Most watchers in a response.
const WATCHERS_MAX: usize = 4096;
/// Reports that are made at a time. Each copies the tables.
const REPORTS_MAX: usize = 1;

pub struct Service {
    context: Arc<GrpcContext>,
    reports: Arc<Semaphore>,
}

impl Service {
    pub fn new(context: Arc<GrpcContext>) -> Service {
        Service { context, reports: Arc::new(Semaphore::new(REPORTS_MAX)) }
    }
}

/// The number of rows of `section` that `request` asks for.
fn rows(request: &StatsRequest, section: Section) -> usize {
    let is_wanted = request.sections.is_empty() || request.sections.contains(&section.into());
    match request.limit {
        _ if !is_wanted => 0,
        0 => usize::MAX,
        limit => limit as usize,
    }
}

#[tonic::async_trait]
impl stats_server::Stats for Service {
    async fn stats(&self, request: Request<StatsRequest>) -> RpcResult<StatsResponse> {
        self.context.permit_admin(&credentials::of(&request)).await?;
        if !self.context.options.activity.has_statistics() {
            return Err(Status::failed_precondition(
                "the member runs with --call-statistics=false",
            ));
        }
        let request = request.into_inner();
        let permit = self.reports.clone().acquire_owned().await;

        let limit = rows(&request, Section::Watchers).min(WATCHERS_MAX);
        let watchers = match limit {
            0 => Default::default(),
            _ => self.context.node.watchers(limit).await,
        };
        let context = self.context.clone();
        let report = threads::blocking(move || {
            let (_permit, leases) = (permit, context.node.lease_reader());
            context.options.activity.report(|section| rows(&request, section), leases)
        });
        let report = report.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(StatsResponse {
            header: self.context.header(),
            watchers: watchers.rows,
            watcher_count: watchers.count,
            ..report
        }))
    }
}
