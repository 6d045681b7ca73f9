//! What every service shares: the node, the reader, the options and the response headers.

use super::activity::{Activity, current_call, proposal};
use super::admission::Admission;
use super::middleware::observer::Observer;
use super::middleware::traces::Tracer;
use super::validate;
use crate::actors::handle::NodeHandle;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::{Error, Result};
use rusd_base::limits::GRPC_OVERHEAD_BYTES;
use rusd_mvcc::Reader;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{self, QuotaReader, Reply};
use rusd_storage::image::Image;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::{Code, Status, Streaming};

/// The store as the edge reads it.
pub struct Reads {
    pub reader: Reader,
    pub quota: QuotaReader,
    /// Begins an image of the store as etcd's database file; blocks a moment.
    pub image: Box<dyn Fn() -> std::result::Result<Box<dyn Image>, String> + Send + Sync>,
}

impl Reads {
    /// Hash of the keys up to `rev` (0: now): the hash, the current and the compacted revision.
    pub fn hash_kv(&self, rev: i64) -> Result<(u32, i64, i64)> {
        let begin = SystemClock.now();
        let hash = self.reader.hash_kv(rev);
        metrics().hash_rev_duration.observe(begin.elapsed().as_secs_f64());
        hash
    }

    /// Hash of the whole backend.
    pub fn hash(&self) -> Result<u32> {
        let begin = SystemClock.now();
        let hash = self.reader.hash();
        metrics().hash_duration.observe(begin.elapsed().as_secs_f64());
        hash
    }
}

/// What the caller decides about the edge.
#[derive(Clone)]
pub struct GrpcOptions {
    /// Largest raft request in bytes; a received message may be `GRPC_OVERHEAD_BYTES` larger.
    pub max_request_bytes: usize,
    /// The gate for requests, shared with the v2 API.
    pub admission: Arc<Admission>,
    /// Operations one transaction may hold.
    pub max_txn_ops: usize,
    /// How long an election may take; after three of them without a leader, streams that require
    /// one end.
    pub election_timeout: Duration,
    /// A read that takes longer is worth a warning (etcd: `--experimental-warning-apply-duration`).
    pub slow_read: Duration,
    /// Draws a candidate lease id; the edge clears the sign bit and draws again on 0.
    pub lease_ids: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// How often watchers that want it are told of progress when there are no events.
    pub watch_progress_interval: Duration,
    /// Gets the calls counted.
    pub observer: Arc<dyn Observer>,
    /// The statistics and the audit log.
    pub activity: Arc<Activity>,
    /// Makes spans of the calls, if somebody collects them.
    pub tracer: Option<Arc<Tracer>>,
    /// What `grpc.health.v1` answers for the whole server; a dropped sender freezes it.
    pub serving: watch::Receiver<bool>,
}

/// The node, the reader and the options, shared by the services.
pub struct GrpcContext {
    pub node: NodeHandle,
    pub reads: Arc<Reads>,
    /// The caller's choices.
    pub options: GrpcOptions,
}

impl GrpcContext {
    /// Joins the parts.
    pub fn new(node: NodeHandle, reads: Arc<Reads>, options: GrpcOptions) -> Self {
        Self { node, reads, options }
    }

    pub fn admission(&self) -> &Arc<Admission> {
        &self.options.admission
    }

    /// Largest message a client may send.
    pub fn message_bytes_max(&self) -> usize {
        self.options.max_request_bytes.saturating_add(GRPC_OVERHEAD_BYTES)
    }

    /// Fills in cluster, member and term; a revision that apply left at 0 becomes the current one.
    pub fn fill(&self, header: &mut Option<rpc::ResponseHeader>) {
        let header = header.get_or_insert_default();
        self.fill_identity(header);
        if header.revision == 0 {
            header.revision = self.reads.reader.revision();
        }
    }

    /// A header at the current revision.
    pub fn header(&self) -> Option<rpc::ResponseHeader> {
        let mut header = None;
        self.fill(&mut header);
        header
    }

    /// A header without revision, as the Cluster service answers.
    pub fn header_without_revision(&self) -> Option<rpc::ResponseHeader> {
        let mut header = rpc::ResponseHeader::default();
        self.fill_identity(&mut header);
        Some(header)
    }

    /// Fills in all but the revision.
    pub(super) fn fill_identity(&self, header: &mut rpc::ResponseHeader) {
        header.cluster_id = self.node.cluster_id().0;
        header.member_id = self.node.member_id().0;
        header.raft_term = self.node.raft_status().term;
    }

    /// Refuses what does not fit into the space quota, after raising this member's alarm, before
    /// any other check (etcd v3.5.17 `api/v3rpc/quota.go`).
    pub async fn check_quota(&self, cost: u64) -> std::result::Result<(), Status> {
        if cost > 0 && !self.node.state().disk.status().needed.is_empty() {
            return Err(Error::NoSpace.into());
        }
        if cost == 0 || self.reads.quota.fits(cost) {
            return Ok(());
        }
        let alarm = rpc::AlarmType::Nospace as i32;
        let member_id = self.node.member_id().0;
        // Raising it again would only make the log longer.
        if !self.node.alarms().contains(&rpc::AlarmMember { member_id, alarm }) {
            let action = rpc::alarm_request::AlarmAction::Activate as i32;
            let raise = rpc::AlarmRequest { action, member_id, alarm };
            let request = rpc::InternalRaftRequest { alarm: Some(raise), ..Default::default() };
            if let Err(status) = self.propose(request).await {
                tracing::warn!(error = %status.message(), "failed to raise the NOSPACE alarm");
            }
        }
        Err(Error::NoSpace.into())
    }

    /// Whether some member has raised the NOSPACE alarm.
    pub fn is_full(&self) -> bool {
        let nospace = rpc::AlarmType::Nospace as i32;
        self.node.alarms().iter().any(|raised| raised.alarm == nospace)
    }

    /// Checks the size and proposes. Not an `async fn`, as an entry takes 1.4 KB: its future, and
    /// those around it once more each, would hold one until the answer.
    pub fn propose(
        &self,
        mut request: rpc::InternalRaftRequest,
    ) -> impl Future<Output = std::result::Result<Reply, Status>> + Send {
        let proposed = self.check_size(&request).map(|()| {
            // Behind the check: what is added has the length of a key, and the caller did not send
            // it.
            if let Some(txn) = &mut request.txn {
                apply::seal_txn(txn);
            }
            proposal::propose(&self.node, &self.reads.reader, request)
        });
        async { proposed?.await.map_err(Status::from) }
    }

    /// Waits until this member has applied all that was committed before the call.
    pub(super) fn read_index(&self) -> impl Future<Output = Result<()>> + Send {
        current_call::raft_wait(self.node.linearizable_read_notify())
    }

    /// Refuses what is too large for the log.
    pub fn check_size(&self, request: &rpc::InternalRaftRequest) -> Result<()> {
        let (member, max) = (self.node.member_id(), self.options.max_request_bytes);
        validate::raft_request_size(request, member, max)
    }
}

/// The status for a reply that does not belong to its request: a bug of this server.
pub fn unexpected(reply: &Reply) -> Status {
    tracing::error!(?reply, "a request was answered with another request's reply");
    Status::internal("etcdserver: unexpected reply")
}

/// The next request of a client's stream. One that ends because it cannot be read is counted, one
/// whose client goes is not (etcd v3.5.17 `v3rpc/util.go` isClientCtxErr).
pub async fn next_request<T>(
    requests: &mut Streaming<T>,
    api: &'static str,
) -> std::result::Result<Option<T>, Status> {
    requests.message().await.inspect_err(|error| {
        use Code::*;
        if ![Cancelled, DeadlineExceeded, Unavailable, Unknown].contains(&error.code()) {
            metrics().stream_failures.with_label_values(&["receive", api]).inc();
        }
    })
}
