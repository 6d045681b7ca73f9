//! The Auth service: logins, and requests about users and roles, which go through the log.

use super::{RpcResult, unexpected};
use crate::grpc::activity::current_call;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::{availability, credentials};
use futures_util::future::BoxFuture;
use rusd_base::error::Error;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{AuthReply, Reply};
use std::sync::Arc;
use tonic::{Request, Response};

/// Auth over the node.
pub struct Service(pub Arc<GrpcContext>);

/// Proposes a request as it is, and returns its response.
macro_rules! propose {
    ($service:expr, $request:expr, $field:ident, $reply:ident) => {{
        let identity = $service.0.identify(&credentials::of(&$request)).await?;
        let $field = Some($request.into_inner());
        let entry = rpc::InternalRaftRequest { $field, ..Default::default() };
        let reply = $service.0.propose_by(identity, entry).await?;
        let Reply::Auth(AuthReply::$reply(mut response)) = reply else {
            return Err(unexpected(&reply));
        };
        $service.0.fill(&mut response.header);
        Ok(Response::new(response))
    }};
}

/// Methods that do nothing else, in the shape that `async_trait` gives them.
macro_rules! through_the_log {
    ($($method:ident: $field:ident($request:ident) -> $reply:ident($response:ident),)*) => {$(
        fn $method<'a, 'f>(
            &'a self,
            request: Request<rpc::$request>,
        ) -> BoxFuture<'f, RpcResult<rpc::$response>>
        where
            'a: 'f,
            Self: 'f,
        {
            Box::pin(async move { propose!(self, request, $field, $reply) })
        }
    )*};
}

impl Service {
    /// Checks a password, and proposes the entry that gives its user a token.
    async fn log_in(
        &self,
        request: rpc::AuthenticateRequest,
    ) -> RpcResult<rpc::AuthenticateResponse> {
        let rpc::AuthenticateRequest { name, password } = request;
        current_call::admin_target(|| format!("user {name}"));
        self.0.wait_linearizable().await?;
        let auth = self.0.node.auth().ok_or(Error::AuthNotEnabled)?;
        // Until no user or role changes between the check of the password and the login's entry.
        loop {
            let checked_at = auth.check_password(&name, password.clone()).await;
            if checked_at.is_err_and(|error| error != Error::AuthNotEnabled) {
                tracing::warn!(user = %name, "invalid authentication was requested");
            }
            let checked_at = checked_at?;
            let authenticate = Some(rpc::InternalAuthenticateRequest {
                name: name.clone(),
                simple_token: auth.token_seed()?,
                ..Default::default()
            });
            let entry = rpc::InternalRaftRequest { authenticate, ..Default::default() };
            let reply = self.0.propose_by(None, entry).await?;
            let Reply::Auth(AuthReply::Authenticate { mut response, revision }) = reply else {
                return Err(unexpected(&reply));
            };
            if let Some(token) = auth.sign(&name, revision).await? {
                response.token = token;
            }
            if auth.view.revision() == checked_at {
                self.0.fill(&mut response.header);
                return Ok(Response::new(response));
            }
            tracing::info!("revision when password checked became stale; retrying");
        }
    }

    /// Takes the password out of a request and hashes it: a log entry never holds one in clear.
    async fn hash(&self, password: &mut String) -> Result<String, Error> {
        let auth = self.0.node.auth().ok_or(Error::AuthNotEnabled)?;
        auth.hash_password(std::mem::take(password)).await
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
    ) -> RpcResult<rpc::AuthenticateResponse> {
        let (metadata, _, request) = request.into_parts();
        let failure =
            |status| availability::login_failure(self.0.node.state(), metadata.as_ref(), status);
        self.log_in(request).await.map_err(failure)
    }

    async fn user_add(
        &self,
        mut request: Request<rpc::AuthUserAddRequest>,
    ) -> RpcResult<rpc::AuthUserAddResponse> {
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
    ) -> RpcResult<rpc::AuthUserChangePasswordResponse> {
        let user = request.get_mut();
        if !user.password.is_empty() {
            user.hashed_password = self.hash(&mut user.password).await?;
        }
        propose!(self, request, auth_user_change_password, UserChangePassword)
    }
}
