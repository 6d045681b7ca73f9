//! `/v2/auth/roles`.

use super::rules::{ROOT, Role};
use super::users::{Users, is_coded};
use super::{done, said, value};
use crate::v2http::answer::{Failure, json};
use axum::body::Body;
use axum::http::{Method, Request, Response, StatusCode};
use rusd_cluster::v2::Code;
use serde::Serialize;

impl Users<'_> {
    pub(super) async fn list_roles(&self) -> Result<Response<Body>, Failure> {
        #[derive(Serialize)]
        struct List {
            roles: Vec<Role>,
        }
        let mut names = self.names("roles").await?.unwrap_or_default();
        names.push(ROOT.to_owned());
        names.sort();
        let mut roles = Vec::with_capacity(names.len());
        for name in names {
            roles.push(self.role(&name, false).await?);
        }
        Ok(json(StatusCode::OK, &List { roles }))
    }

    pub(super) async fn for_role(
        &self,
        method: &Method,
        name: &str,
        request: Request<Body>,
    ) -> Result<Response<Body>, Failure> {
        if method == Method::GET {
            return Ok(json(StatusCode::OK, &self.role(name, false).await?));
        }
        if method == Method::DELETE {
            self.delete_role(name).await?;
            return Ok(done());
        }
        let role: Role = value(request).await?;
        let bad = |text: &str| Err(Failure::said(StatusCode::BAD_REQUEST, text));
        if role.role != name {
            return bad("Role JSON name does not match the name in the URL");
        }
        if [&role.grant, &role.revoke].into_iter().flatten().all(|change| change.is_empty()) {
            self.create_role(&role).await?;
            return Ok(json(StatusCode::CREATED, &role));
        }
        if !role.permissions.is_empty() {
            return bad("Role JSON contains both permissions and grant/revoke");
        }
        Ok(json(StatusCode::OK, &self.update_role(&role).await?))
    }

    pub(super) async fn create_role(&self, role: &Role) -> Result<(), Failure> {
        let name = &role.role;
        changeable(name)?;
        match self.write(&format!("roles/{name}"), role, false).await {
            Err(refusal) if is_coded(&refusal, Code::NodeExist) => {
                Err(said(StatusCode::CONFLICT, format!("Role {name} already exists.")))
            }
            written => written.map(drop).map_err(Failure::from),
        }
    }

    async fn update_role(&self, change: &Role) -> Result<Role, Failure> {
        changeable(&change.role)?;
        let before = self.role(&change.role, true).await?;
        let after = before.changed(change)?;
        if after == before {
            let text = "Role not updated. Use grant/revoke to update the role.";
            return Err(said(StatusCode::BAD_REQUEST, text.to_owned()));
        }
        self.write(&format!("roles/{}", change.role), &after, true).await?;
        Ok(after)
    }

    async fn delete_role(&self, name: &str) -> Result<(), Failure> {
        changeable(name)?;
        match self.delete(&format!("roles/{name}")).await {
            Err(refusal) if is_coded(&refusal, Code::KeyNotFound) => {
                Err(said(StatusCode::NOT_FOUND, format!("Role {name} doesn't exist.")))
            }
            deleted => deleted.map(drop).map_err(Failure::from),
        }
    }
}

/// The role root is as it is.
fn changeable(name: &str) -> Result<(), Failure> {
    if name == ROOT {
        let text = format!("Cannot modify role {name}: is root role.");
        return Err(said(StatusCode::FORBIDDEN, text));
    }
    Ok(())
}
