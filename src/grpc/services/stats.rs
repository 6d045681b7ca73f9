//! rusd's statistics services (`proto/stats.proto`).

use super::RpcResult;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::credentials;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::threads;
use rusd_cluster::lifecycle::State;
use rusd_obs::{busy, metrics::metrics};
use rusd_pb::rusdpb::stats_request::Section;
use rusd_pb::rusdpb::{MemberHealth, ReportRequest, ReportResponse, monitor_server};
use rusd_pb::rusdpb::{StatsRequest, StatsResponse, stats_server};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// Most watchers in a response.
const WATCHERS_MAX: usize = 4096;
/// Reports that each service makes at a time. Each copies the tables.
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
        let report = self.tables(request.into_inner(), 0).await?;
        Ok(Response::new(report.stats.unwrap_or_default()))
    }
}

#[tonic::async_trait]
impl monitor_server::Monitor for Service {
    async fn report(&self, request: Request<ReportRequest>) -> RpcResult<ReportResponse> {
        self.context.permit_admin(&credentials::of(&request)).await?;
        let request = request.into_inner().stats.unwrap_or_default();
        let client_prefixes =
            rows(&request, Section::Clients).min(rows(&request, Section::Prefixes));
        let report = self.tables(request, client_prefixes).await?;
        Ok(Response::new(ReportResponse { health: Some(self.health()), ..report }))
    }
}

impl Service {
    fn health(&self) -> MemberHealth {
        let GrpcContext { node, reads, .. } = &*self.context;
        let (raft, lifecycle) = (node.raft_status(), node.state().lifecycle.get());
        let states = State::ALL.into_iter().filter(|it| *it != State::Serving && lifecycle.is(*it));
        MemberHealth {
            has_leader: raft.leader.0 != 0,
            is_leader: self.context.header().is_some_and(|it| it.member_id == raft.leader.0),
            is_learner: raft.is_learner,
            states: states.map(|state| state.name().to_owned()).collect(),
            alarms: node.alarms(),
            db_bytes: reads.reader.size_bytes(),
            quota_bytes: reads.quota.bytes_max().try_into().unwrap_or(0),
            fsyncs: metrics().wal_fsync.get_sample_count(),
            fsync_micros: busy::WAL_FSYNC.micros(SystemClock.now()),
        }
    }

    async fn tables(
        &self,
        request: StatsRequest,
        client_prefixes: usize,
    ) -> Result<ReportResponse, Status> {
        if !self.context.options.activity.has_statistics() {
            return Err(Status::failed_precondition(
                "the member runs with --call-statistics=false",
            ));
        }
        let permit = self.reports.clone().acquire_owned().await;

        let limit = rows(&request, Section::Watchers).min(WATCHERS_MAX);
        let watchers = match limit {
            0 => Default::default(),
            _ => self.context.node.watchers(limit).await,
        };
        let context = self.context.clone();
        let report = threads::blocking(move || {
            let (_permit, leases) = (permit, context.node.lease_reader());
            let rows = |section| rows(&request, section);
            context.options.activity.extended_report(rows, client_prefixes, leases)
        });
        let mut report = report.await.map_err(|error| Status::internal(error.to_string()))?;
        let stats = report.stats.get_or_insert_default();
        stats.header = self.context.header();
        (stats.watchers, stats.watcher_count) = (watchers.rows, watchers.count);
        Ok(report)
    }
}
