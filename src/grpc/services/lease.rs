//! The Lease service.

use super::{RpcResult, RpcStream, keep_alive, unexpected};
use crate::actors::handle::auth::Identity;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::credentials;
use rusd_base::error::Error;
use rusd_base::ids::LeaseId;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{self, Reply};
use rusd_state::auth::Access;
use std::sync::Arc;
use tonic::{Request, Response, Streaming};

/// Lease over the node.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl rpc::lease_server::Lease for Service {
    async fn lease_grant(
        &self,
        request: Request<rpc::LeaseGrantRequest>,
    ) -> RpcResult<rpc::LeaseGrantResponse> {
        self.0.check_quota(apply::LEASE_COST).await?;
        let identity = self.0.permit_user(&credentials::of(&request)).await?;
        let mut request = request.into_inner();
        while request.id == 0 {
            request.id = ((self.0.options.lease_ids)() & i64::MAX as u64) as i64;
        }
        let entry = rpc::InternalRaftRequest { lease_grant: Some(request), ..Default::default() };
        let reply = self.0.propose_by(identity, entry).await?;
        let Reply::LeaseGrant(mut response) = reply else { return Err(unexpected(&reply)) };
        self.0.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn lease_revoke(
        &self,
        request: Request<rpc::LeaseRevokeRequest>,
    ) -> RpcResult<rpc::LeaseRevokeResponse> {
        let credentials = &credentials::of(&request);
        let call = |request| async move {
            let identity = self.0.permit_user(credentials).await?;
            let lease_revoke = Some(request);
            let entry = rpc::InternalRaftRequest { lease_revoke, ..Default::default() };
            let reply = self.0.propose_by(identity, entry).await?;
            let Reply::LeaseRevoke(mut response) = reply else { return Err(unexpected(&reply)) };
            self.0.fill(&mut response.header);
            Ok(Response::new(response))
        };
        self.0.repeat_on_auth_change(credentials, request.into_inner(), call).await
    }

    type LeaseKeepAliveStream = RpcStream<rpc::LeaseKeepAliveResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<rpc::LeaseKeepAliveRequest>>,
    ) -> RpcResult<Self::LeaseKeepAliveStream> {
        let (context, credentials) = (self.0.clone(), credentials::of(&request));
        Ok(Response::new(keep_alive::responses(context, credentials, request.into_inner())))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<rpc::LeaseTimeToLiveRequest>,
    ) -> RpcResult<rpc::LeaseTimeToLiveResponse> {
        let credentials = &credentials::of(&request);
        let call = |request| async move {
            let identity = self.0.permit_user(credentials).await?;
            let request @ rpc::LeaseTimeToLiveRequest { id, keys } = request;
            let permitted_at = if keys { self.permit_keys(identity, &[id])? } else { None };
            let mut response = match self.0.node.lease_time_to_live(request).await {
                Err(Error::LeaseNotFound) => {
                    rpc::LeaseTimeToLiveResponse { id, ttl: -1, ..Default::default() }
                }
                result => result?,
            };
            self.require_auth_revision(permitted_at)?;
            self.0.fill(&mut response.header);
            Ok(Response::new(response))
        };
        self.0.repeat_on_auth_change(credentials, request.into_inner(), call).await
    }

    async fn lease_leases(
        &self,
        request: Request<rpc::LeaseLeasesRequest>,
    ) -> RpcResult<rpc::LeaseLeasesResponse> {
        let credentials = &credentials::of(&request);
        let call = |_| async move {
            let ids = self.0.node.leases().await;
            let identity = self.0.permit_user(credentials).await?;
            self.require_auth_revision(self.permit_keys(identity, &ids)?)?;
            let leases = ids.into_iter().map(|id| rpc::LeaseStatus { id }).collect();
            Ok(Response::new(rpc::LeaseLeasesResponse { header: self.0.header(), leases }))
        };
        self.0.repeat_on_auth_change(credentials, request.into_inner(), call).await
    }
}

impl Service {
    /// Rejects a caller, other than root, who may not read every key of these leases. Returns the
    /// auth revision of the check; `None` while authentication is disabled.
    fn permit_keys(&self, identity: Option<Identity>, ids: &[i64]) -> Result<Option<u64>, Error> {
        let Some((identity, auth)) = identity.zip(self.0.node.auth()) else { return Ok(None) };
        let (state, caller) = (auth.view.state(), identity.caller());
        if state.permit_admin(&caller).is_err() {
            for key in ids.iter().flat_map(|id| auth.leases.keys(LeaseId(*id))) {
                state.permit(&caller, Access::Read, &key, &[])?;
            }
        }
        Ok(Some(state.revision()))
    }

    /// Rejects the call if users or roles have changed since `revision`.
    fn require_auth_revision(&self, revision: Option<u64>) -> Result<(), Error> {
        match revision.zip(self.0.enabled_auth()) {
            Some((before, auth)) if auth.view.revision() != before => Err(Error::AuthOldRevision),
            _ => Ok(()),
        }
    }
}
