//! The Lease service.

use crate::actors::handle::auth::{Credentials, Identity};
use crate::grpc::activity::current_call;
use crate::grpc::context::{GrpcContext, next_request, unexpected};
use crate::grpc::middleware::credentials;
use futures_util::Stream;
use futures_util::stream;
use rusd_base::error::Error;
use rusd_base::ids::LeaseId;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{self, Reply};
use rusd_state::auth::{Access, Caller};
use std::pin::Pin;
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// Lease over the node.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl rpc::lease_server::Lease for Service {
    async fn lease_grant(
        &self,
        request: Request<rpc::LeaseGrantRequest>,
    ) -> Result<Response<rpc::LeaseGrantResponse>, Status> {
        let credentials = credentials::of(&request);
        let mut request = request.into_inner();
        self.0.check_quota(apply::LEASE_COST).await?;
        self.0.require_user(&credentials).await?;
        while request.id == 0 {
            request.id = ((self.0.options.lease_ids)() & i64::MAX as u64) as i64;
        }
        let request = rpc::InternalRaftRequest { lease_grant: Some(request), ..Default::default() };
        match self.0.propose_as(&credentials, request).await? {
            Reply::LeaseGrant(mut response) => {
                self.0.fill(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<rpc::LeaseRevokeRequest>,
    ) -> Result<Response<rpc::LeaseRevokeResponse>, Status> {
        let credentials = credentials::of(&request);
        self.0.require_user(&credentials).await?;
        let request = request.into_inner();
        let request =
            rpc::InternalRaftRequest { lease_revoke: Some(request), ..Default::default() };
        match self.0.propose_as(&credentials, request).await? {
            Reply::LeaseRevoke(mut response) => {
                self.0.fill(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(unexpected(&other)),
        }
    }

    type LeaseKeepAliveStream =
        Pin<Box<dyn Stream<Item = Result<rpc::LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<rpc::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let credentials = credentials::of(&request);
        let caller = Renewer { context: self.0.clone(), credentials, identity: None };
        let all = (caller, request.into_inner());
        let answers = stream::try_unfold(all, async |(mut caller, mut calls)| {
            let call = next_request(&mut calls, "lease-keepalive").await?;
            let Some(call) = call else { return Ok(None) };
            caller.may_renew(call.id).await?;
            let answer = renew(&caller.context, call.id).await?;
            Ok(Some((answer, (caller, calls))))
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<rpc::LeaseTimeToLiveRequest>,
    ) -> Result<Response<rpc::LeaseTimeToLiveResponse>, Status> {
        let credentials = credentials::of(&request);
        self.0.require_user(&credentials).await?;
        let request = request.into_inner();
        let id = request.id;
        let leases = [LeaseId(id)];
        let shown: &[LeaseId] = if request.keys { &leases } else { &[] };
        let revision = may_see(&self.0, &credentials, shown).await?;
        let mut response = match self.0.node.lease_time_to_live(request).await {
            Ok(response) => response,
            Err(Error::LeaseNotFound) => {
                rpc::LeaseTimeToLiveResponse { id, ttl: -1, ..Default::default() }
            }
            Err(error) => return Err(error.into()),
        };
        if request.keys {
            still_at(&self.0, revision)?;
        }
        self.0.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        request: Request<rpc::LeaseLeasesRequest>,
    ) -> Result<Response<rpc::LeaseLeasesResponse>, Status> {
        let credentials = credentials::of(&request);
        let ids = self.0.node.leases().await;
        let all: Vec<LeaseId> = ids.iter().copied().map(LeaseId).collect();
        let revision = may_see(&self.0, &credentials, &all).await?;
        still_at(&self.0, revision)?;
        let leases = ids.into_iter().map(|id| rpc::LeaseStatus { id }).collect();
        Ok(Response::new(rpc::LeaseLeasesResponse { header: self.0.header(), leases }))
    }
}

/// Whose renewals a stream carries.
struct Renewer {
    context: Arc<GrpcContext>,
    credentials: Credentials,
    identity: Option<Identity>,
}

impl Renewer {
    /// Root may renew every lease, others those whose keys they may all write. Who it is, is asked
    /// once: a stream lives longer than a token, and clients give up when one ends for that.
    async fn may_renew(&mut self, id: i64) -> rusd_base::error::Result<()> {
        let Some(authority) = self.context.authority() else { return Ok(()) };
        let identity = match &self.identity {
            Some(known) => known,
            None => {
                let found = current_call::identify(&authority, &self.credentials).await?;
                self.identity.insert(found.ok_or(Error::UserEmpty)?)
            }
        };
        let state = authority.view.state();
        let caller = Caller { name: &identity.name, revision: state.revision() };
        apply::permit_lease(&state, &authority.leases, &caller, LeaseId(id))
    }
}

/// Root may see every lease with its keys, others those whose keys they may all read. The auth
/// revision at which that was so; `None` while authentication is off.
async fn may_see(
    context: &GrpcContext,
    credentials: &Credentials,
    ids: &[LeaseId],
) -> rusd_base::error::Result<Option<u64>> {
    let Some(authority) = context.authority() else { return Ok(None) };
    let identity =
        current_call::identify(&authority, credentials).await?.ok_or(Error::UserEmpty)?;
    let state = authority.view.state();
    let caller = identity.caller();
    if state.permit_admin(&caller).is_err() {
        for key in ids.iter().flat_map(|id| authority.leases.keys(*id)) {
            state.permit(&caller, Access::Read, &key, &[])?;
        }
    }
    Ok(Some(state.revision()))
}

/// Refuses if users or roles have changed since.
fn still_at(context: &GrpcContext, revision: Option<u64>) -> rusd_base::error::Result<()> {
    match (revision, context.authority()) {
        (Some(before), Some(authority)) if authority.view.revision() != before => {
            Err(Error::AuthOldRevision)
        }
        _ => Ok(()),
    }
}

/// Renews one lease; an unknown one has TTL 0. The header is made before the renewal, so that a
/// lease which is gone at its revision is not reported as alive.
async fn renew(context: &GrpcContext, id: i64) -> Result<rpc::LeaseKeepAliveResponse, Status> {
    let header = context.header();
    let ttl = match context.node.lease_renew(id).await {
        Ok(ttl) => ttl,
        Err(Error::LeaseNotFound) => 0,
        Err(error) => return Err(error.into()),
    };
    Ok(rpc::LeaseKeepAliveResponse { header, id, ttl })
}
