//! The Cluster service. As in etcd, its response headers have no revision.

use super::RpcResult;
use crate::grpc::activity::current_call;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::{availability, credentials};
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_base::url::{self, Url};
use rusd_pb::etcdserverpb as rpc;
use std::sync::Arc;
use tonic::{Request, Response};

/// Cluster over the node.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl rpc::cluster_server::Cluster for Service {
    async fn member_add(
        &self,
        request: Request<rpc::MemberAddRequest>,
    ) -> RpcResult<rpc::MemberAddResponse> {
        // URLs before permissions, as etcd.
        let peer_urls = peer_urls(&request.get_ref().peer_ur_ls)?;
        current_call::admin_target(|| format!("peer URLs {}", peer_urls.join(",")));
        self.0.permit_admin(&credentials::of(&request)).await?;
        let as_learner = request.into_inner().is_learner;
        let (member, members) = self.0.node.cluster()?.add_member(peer_urls, as_learner).await?;
        let header = Some(self.0.header_at(0));
        Ok(Response::new(rpc::MemberAddResponse { header, member: Some(member), members }))
    }

    async fn member_remove(
        &self,
        request: Request<rpc::MemberRemoveRequest>,
    ) -> RpcResult<rpc::MemberRemoveResponse> {
        current_call::admin_target(|| format!("member {}", MemberId(request.get_ref().id)));
        self.0.permit_admin(&credentials::of(&request)).await?;
        let id = MemberId(request.into_inner().id);
        let members = self.0.node.cluster()?.remove_member(id).await?;
        let header = Some(self.0.header_at(0));
        Ok(Response::new(rpc::MemberRemoveResponse { header, members }))
    }

    async fn member_update(
        &self,
        request: Request<rpc::MemberUpdateRequest>,
    ) -> RpcResult<rpc::MemberUpdateResponse> {
        current_call::admin_target(|| format!("member {}", MemberId(request.get_ref().id)));
        self.0.permit_admin(&credentials::of(&request)).await?;
        let rpc::MemberUpdateRequest { id, peer_ur_ls } = request.into_inner();
        // DEVIATION: etcd does not look at them, and ends when it applies the change.
        peer_urls(&peer_ur_ls)?;
        let members = self.0.node.cluster()?.update_member(MemberId(id), peer_ur_ls).await?;
        let header = Some(self.0.header_at(0));
        Ok(Response::new(rpc::MemberUpdateResponse { header, members }))
    }

    async fn member_list(
        &self,
        request: Request<rpc::MemberListRequest>,
    ) -> RpcResult<rpc::MemberListResponse> {
        if request.get_ref().linearizable {
            availability::require_replicated(&request)?;
            self.0.wait_linearizable().await?;
        }
        self.0.permit_user(&credentials::of(&request)).await?;
        let header = Some(self.0.header_at(0));
        Ok(Response::new(rpc::MemberListResponse { header, members: self.0.node.members() }))
    }

    async fn member_promote(
        &self,
        request: Request<rpc::MemberPromoteRequest>,
    ) -> RpcResult<rpc::MemberPromoteResponse> {
        current_call::admin_target(|| format!("member {}", MemberId(request.get_ref().id)));
        self.0.permit_admin(&credentials::of(&request)).await?;
        let token = credentials::of(&request).token;
        let id = MemberId(request.into_inner().id);
        let members = self.0.node.cluster()?.promote_member(id, token).await?;
        let header = Some(self.0.header_at(0));
        Ok(Response::new(rpc::MemberPromoteResponse { header, members }))
    }
}

/// The URLs of a new member, sorted, as etcd writes them down.
fn peer_urls(texts: &[String]) -> Result<Vec<String>, Error> {
    if texts.is_empty() {
        return Err(Error::MemberBadUrls);
    }
    let parsed: Result<Vec<Url>, String> = texts.iter().map(|text| Url::parse(text)).collect();
    let mut urls = parsed.map_err(|_| Error::MemberBadUrls)?;
    url::sort(&mut urls);
    Ok(urls.iter().map(Url::to_string).collect())
}
