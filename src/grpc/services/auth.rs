//! The Auth service: logins, and requests about users and roles, which go through the log.

use crate::actors::handle::AuthClient;
use crate::actors::handle::auth::Credentials;
use crate::grpc::activity::current_call;
use crate::grpc::context::{GrpcContext, unexpected};
use crate::grpc::middleware::credentials;
use rusd_base::error::Error;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{AuthReply, Reply};
use std::borrow::Cow;
use std::pin::Pin;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Auth over the node.
pub struct Service(pub Arc<GrpcContext>);

/// A request that goes through the log as it is, and its answer.
macro_rules! propose {
    ($service:expr, $request:expr, $field:ident, $reply:ident) => {{
        let credentials = credentials::of(&$request);
        let entry = rpc::InternalRaftRequest {
            $field: Some($request.into_inner()),
            ..rpc::InternalRaftRequest::default()
        };
        match $service.propose(&credentials, entry).await? {
            AuthReply::$reply(mut response) => {
                $service.0.fill(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(unexpected(&Reply::Auth(other))),
        }
    }};
}

/// Methods that do nothing else, in the shape that `async_trait` gives them.
macro_rules! through_the_log {
    ($($method:ident: $field:ident($request:ident) -> $reply:ident($response:ident),)*) => {$(
        fn $method<'a, 'f>(
            &'a self,
            request: Request<rpc::$request>,
        ) -> Pin<Box<dyn Future<Output = Result<Response<rpc::$response>, Status>> + Send + 'f>>
        where
            'a: 'f,
            Self: 'f,
        {
            Box::pin(async move { propose!(self, request, $field, $reply) })
        }
    )*};
}

impl Service {
    async fn propose(
        &self,
        credentials: &Credentials,
        entry: rpc::InternalRaftRequest,
    ) -> Result<AuthReply, Status> {
        match self.0.propose_as(credentials, entry).await? {
            Reply::Auth(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    fn authority(&self) -> Result<Cow<'_, AuthClient>, Status> {
        self.0.node.auth().ok_or_else(|| Status::from(Error::AuthNotEnabled))
    }

    /// A log entry never holds a password in clear.
    async fn hash(&self, password: &mut String) -> Result<String, Status> {
        let password = std::mem::take(password);
        self.authority()?.hash_password(password).await.map_err(Status::from)
    }

    /// Checks the password and has the login logged, until nothing about users changes in between.
    async fn log_in(
        &self,
        request: &rpc::AuthenticateRequest,
    ) -> Result<rpc::AuthenticateResponse, Status> {
        let authority = self.authority()?;
        loop {
            let checked = authority.check_password(&request.name, request.password.clone());
            let checked_revision = checked.await.map_err(|error| {
                if error != Error::AuthNotEnabled {
                    tracing::warn!(user = %request.name, "invalid authentication was requested");
                }
                Status::from(error)
            })?;
            let authenticate = rpc::InternalAuthenticateRequest {
                name: request.name.clone(),
                simple_token: authority.token_seed()?,
                ..rpc::InternalAuthenticateRequest::default()
            };
            let entry = rpc::InternalRaftRequest {
                authenticate: Some(authenticate),
                ..rpc::InternalRaftRequest::default()
            };
            let (mut response, revision) =
                match self.propose(&Credentials::default(), entry).await? {
                    AuthReply::Authenticate { response, revision } => (response, revision),
                    other => return Err(unexpected(&Reply::Auth(other))),
                };
            let signed = authority.sign(&request.name, revision).await?;
            if let Some(token) = signed {
                response.token = token;
            }
            if authority.view.revision() == checked_revision {
                return Ok(response);
            }
            tracing::info!("revision when password checked became stale; retrying");
        }
    }
}

#[tonic::async_trait]
impl rpc::auth_server::Auth for Service {
    through_the_log! {
        auth_status: auth_status(AuthStatusRequest) -> Status(AuthStatusResponse),
        auth_enable: auth_enable(AuthEnableRequest) -> Enable(AuthEnableResponse),
        auth_disable: auth_disable(AuthDisableRequest) -> Disable(AuthDisableResponse),
        user_get: auth_user_get(AuthUserGetRequest) -> UserGet(AuthUserGetResponse),
        user_list: auth_user_list(AuthUserListRequest) -> UserList(AuthUserListResponse),
        user_delete: auth_user_delete(AuthUserDeleteRequest) -> UserDelete(AuthUserDeleteResponse),
        user_grant_role: auth_user_grant_role(AuthUserGrantRoleRequest)
            -> UserGrantRole(AuthUserGrantRoleResponse),
        user_revoke_role: auth_user_revoke_role(AuthUserRevokeRoleRequest)
            -> UserRevokeRole(AuthUserRevokeRoleResponse),
        role_add: auth_role_add(AuthRoleAddRequest) -> RoleAdd(AuthRoleAddResponse),
        role_get: auth_role_get(AuthRoleGetRequest) -> RoleGet(AuthRoleGetResponse),
        role_list: auth_role_list(AuthRoleListRequest) -> RoleList(AuthRoleListResponse),
        role_delete: auth_role_delete(AuthRoleDeleteRequest) -> RoleDelete(AuthRoleDeleteResponse),
        role_grant_permission: auth_role_grant_permission(AuthRoleGrantPermissionRequest)
            -> RoleGrantPermission(AuthRoleGrantPermissionResponse),
        role_revoke_permission: auth_role_revoke_permission(AuthRoleRevokePermissionRequest)
            -> RoleRevokePermission(AuthRoleRevokePermissionResponse),
    }

    async fn authenticate(
        &self,
        request: Request<rpc::AuthenticateRequest>,
    ) -> Result<Response<rpc::AuthenticateResponse>, Status> {
        current_call::admin_target(|| format!("user {}", request.get_ref().name));
        self.0.read_index().await?;
        let mut response = self.log_in(request.get_ref()).await?;
        self.0.fill(&mut response.header);
        Ok(Response::new(response))
    }

    async fn user_add(
        &self,
        mut request: Request<rpc::AuthUserAddRequest>,
    ) -> Result<Response<rpc::AuthUserAddResponse>, Status> {
        let user = request.get_mut();
        if user.options.is_some_and(|options| options.no_password) {
            user.password.clear();
        } else {
            user.hashed_password = self.hash(&mut user.password).await?;
        }
        propose!(self, request, auth_user_add, UserAdd)
    }

    async fn user_change_password(
        &self,
        mut request: Request<rpc::AuthUserChangePasswordRequest>,
    ) -> Result<Response<rpc::AuthUserChangePasswordResponse>, Status> {
        let user = request.get_mut();
        if !user.password.is_empty() {
            user.hashed_password = self.hash(&mut user.password).await?;
        }
        propose!(self, request, auth_user_change_password, UserChangePassword)
    }
}
