//! The Maintenance service.

use super::{RpcResult, RpcStream, unexpected};
use crate::actors::handle::auth::Identity;
use crate::grpc::activity::current_call;
use crate::grpc::admission::Flow;
use crate::grpc::context::{GrpcContext, Reads};
use crate::grpc::middleware::credentials;
use crate::grpc::status;
use crate::grpc::streaming::snapshot;
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_base::{failpoint, release, threads};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::downgrade_request::DowngradeAction;
use rusd_state::apply::Reply;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Maintenance over the node and the reader.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl rpc::maintenance_server::Maintenance for Service {
    async fn alarm(&self, request: Request<rpc::AlarmRequest>) -> RpcResult<rpc::AlarmResponse> {
        let (credentials, request) = (credentials::of(&request), request.into_inner());
        let is_get = request.action == rpc::alarm_request::AlarmAction::Get as i32;
        let identity = if is_get {
            self.0.permit_user(&credentials).await?
        } else {
            let (action, alarm) = (request.action().as_str_name(), request.alarm().as_str_name());
            let member = MemberId(request.member_id);
            current_call::admin_target(|| format!("{action} {alarm} member {member}"));
            self.0.permit_admin(&credentials).await?
        };
        let entry = rpc::InternalRaftRequest { alarm: Some(request), ..Default::default() };
        let reply = self.0.propose_by(identity, entry).await?;
        let Reply::Alarm(mut response) = reply else { return Err(unexpected(&reply)) };
        let with_nospace = [rpc::AlarmType::None as i32, rpc::AlarmType::Nospace as i32];
        if is_get && with_nospace.contains(&request.alarm) {
            self.0.node.state().disk.status().add_alarms(&mut response.alarms);
        }
        self.0.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn status(&self, request: Request<rpc::StatusRequest>) -> RpcResult<rpc::StatusResponse> {
        if release::since(28) {
            self.0.permit_user(&credentials::of(&request)).await?;
        }
        let raft = self.0.node.raft_status();
        let mut errors = Vec::new();
        let mut since_3_6 = rpc::StatusResponse::default();
        if release::minor().has_online_downgrade {
            since_3_6.storage_version = self.0.node.storage_version().to_string();
            since_3_6.db_size_quota = self.0.reads.quota.bytes_max();
            let target = (*self.0.node.state().store.downgrade()).clone();
            let (enabled, target_version) = (target.is_some(), target.unwrap_or_default());
            since_3_6.downgrade_info = Some(rpc::DowngradeInfo { enabled, target_version });
        }
        if raft.leader.0 == 0 {
            errors.push(Error::NoLeader.text().to_owned());
        }
        errors.extend(self.0.node.alarms().iter().map(alarm_text));
        errors.extend(self.0.node.state().faults());
        Ok(Response::new(rpc::StatusResponse {
            header: self.0.header(),
            version: release::name().to_owned(),
            db_size: signed(self.0.reads.reader.size_bytes()),
            leader: raft.leader.0,
            raft_index: raft.committed_index,
            raft_term: raft.term,
            raft_applied_index: raft.applied_index,
            errors,
            db_size_in_use: signed(self.0.reads.reader.size_in_use_bytes()),
            is_learner: raft.is_learner,
            ..since_3_6
        }))
    }

    async fn defragment(
        &self,
        request: Request<rpc::DefragmentRequest>,
    ) -> RpcResult<rpc::DefragmentResponse> {
        self.permit_root(&request).await?;
        tracing::info!("starting defragment");
        if let Err(reason) = self.0.node.defragment().await {
            tracing::warn!(error = reason, "failed to defragment");
            return Err(status::failed(&reason));
        }
        tracing::info!("finished defragment");
        Ok(Response::new(rpc::DefragmentResponse::default()))
    }

    async fn hash(&self, request: Request<rpc::HashRequest>) -> RpcResult<rpc::HashResponse> {
        self.permit_root(&request).await?;
        let hash = self.blocking(Reads::hash).await?;
        Ok(Response::new(rpc::HashResponse { header: self.0.header(), hash }))
    }

    async fn hash_kv(
        &self,
        request: Request<rpc::HashKvRequest>,
    ) -> RpcResult<rpc::HashKvResponse> {
        self.permit_root(&request).await?;
        let requested = request.into_inner().revision;
        let (hash, revision, compact_revision) =
            self.blocking(move |reads| reads.hash_kv(requested)).await?;
        let header = Some(self.0.header_at(revision));
        // As in etcd, the hash of a compaction at revision 0 is the response to a request for 0.
        let is_stored = self.0.reads.reader.hashes().iter().any(|it| it.revision == requested);
        let hash_revision = match release::minor().has_online_downgrade {
            true if requested == 0 && !is_stored => revision,
            true => requested,
            false => 0,
        };
        Ok(Response::new(rpc::HashKvResponse { header, hash, compact_revision, hash_revision }))
    }

    type SnapshotStream = RpcStream<rpc::SnapshotResponse>;

    async fn snapshot(
        &self,
        request: Request<rpc::SnapshotRequest>,
    ) -> RpcResult<Self::SnapshotStream> {
        let identity = self.permit_root(&request).await?;
        self.0.node.catch_up_after_fault().await?;
        let user = identity.as_ref().map(|identity| &identity.name);
        let flow = Flow::new(user, request.extensions().get(), b"");
        let permit = self.0.admission().admit_snapshot(flow).await?;
        let (reads, pinning) = (self.0.reads.clone(), permit.clone());
        let version = match release::minor().has_online_downgrade {
            true => self.0.node.storage_version().to_string(),
            false => String::new(),
        };
        let open = move || {
            failpoint::io(failpoint::SNAP_SAVE).map_err(|error| error.to_string())?;
            (reads.image)().inspect(|image| pinning.limit_pins(image.pin_meter()))
        };
        let messages: Self::SnapshotStream = Box::pin(snapshot::messages(version, open));
        let mut response = Response::new(messages);
        response.extensions_mut().insert(permit);
        Ok(response)
    }

    async fn move_leader(
        &self,
        request: Request<rpc::MoveLeaderRequest>,
    ) -> RpcResult<rpc::MoveLeaderResponse> {
        current_call::admin_target(|| format!("member {}", MemberId(request.get_ref().target_id)));
        self.0.permit_admin(&credentials::of(&request)).await?;
        let target = MemberId(request.into_inner().target_id);
        self.0.node.move_leader(target).await?;
        Ok(Response::new(rpc::MoveLeaderResponse::default()))
    }

    async fn downgrade(
        &self,
        request: Request<rpc::DowngradeRequest>,
    ) -> RpcResult<rpc::DowngradeResponse> {
        let (action, version) = (request.get_ref().action(), &request.get_ref().version);
        current_call::admin_target(|| format!("{} {version}", action.as_str_name()));
        self.0.permit_admin(&credentials::of(&request)).await?;
        let downgrades = self.0.node.downgrades()?;
        let rpc::DowngradeRequest { action, version } = request.into_inner();
        let version = match DowngradeAction::try_from(action) {
            Ok(DowngradeAction::Validate) => downgrades.validate_downgrade(&version).await?,
            Ok(DowngradeAction::Enable) => downgrades.enable_downgrade(&version).await?,
            Ok(DowngradeAction::Cancel) => downgrades.cancel_downgrade().await?,
            Err(_) => return Err(Error::UnknownMethod.into()),
        };
        // Since 3.6 without the patch number (etcd v3.6.17 `v3_server.go` downgradeValidate).
        let version = match version.rsplit_once('.') {
            Some((minor, _)) if release::minor().has_online_downgrade => minor.to_owned(),
            _ => version,
        };
        Ok(Response::new(rpc::DowngradeResponse { header: self.0.header(), version }))
    }
}

impl Service {
    /// Rejects a caller who lacks the root role, before 3.6 with etcd's untranslated errors.
    async fn permit_root<T>(&self, request: &Request<T>) -> Result<Option<Identity>, Status> {
        let permitted = self.0.permit_admin(&credentials::of(request)).await;
        let is_translated = release::minor().translates_maintenance;
        permitted.map_err(if is_translated { Status::from } else { status::untranslated })
    }

    /// Hashes read the whole store: they run on a blocking thread.
    async fn blocking<T: Send + 'static>(
        &self,
        hash: impl FnOnce(&Reads) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Status> {
        let reads = self.0.reads.clone();
        let hash = threads::blocking(move || hash(&reads)).await.map_err(|error| {
            tracing::error!(%error, "a hash did not finish");
            Status::internal("etcdserver: read failed")
        });
        Ok(hash??)
    }
}

/// An alarm as protobuf's compact text format prints it: with a trailing blank, before 3.7.
fn alarm_text(alarm: &rpc::AlarmMember) -> String {
    let mut text = String::new();
    if alarm.member_id != 0 {
        text.push_str(&format!("memberID:{} ", alarm.member_id));
    }
    match rpc::AlarmType::try_from(alarm.alarm) {
        Ok(rpc::AlarmType::None) => {}
        Ok(kind) => text.push_str(&format!("alarm:{} ", kind.as_str_name())),
        Err(_) => text.push_str(&format!("alarm:{} ", alarm.alarm)),
    }
    if release::minor().number >= 7 { text.trim_end().to_owned() } else { text }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
