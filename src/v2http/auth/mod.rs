//! `/v2/auth`: users, roles, and whether they count (etcd v3.5.17 `v2http/client_auth.go`,
//! `v2auth/auth.go`).

mod roles;
mod rules;
mod users;

pub(super) use users::Users;

use super::answer::{Failure, json, json_text};
use super::members::insufficient;
use super::{Api, Call, missing};
use axum::body::Body;
use axum::http::{Method, Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use rules::{GUEST, ROOT, Role, User, is_nothing};
use rusd_transport::response::allow;
use serde::Serialize;
use serde::de::DeserializeOwned;
use users::is_coded;

/// Largest body: a user with roles, a role with permissions.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// A user with what its roles are.
#[derive(Serialize)]
struct Shown {
    user: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<Role>,
}

fn said(status: StatusCode, text: String) -> Failure {
    Failure::Said(status, format!("auth: {text}"))
}

impl Api {
    /// `path` is what stands behind `/v2/auth/`.
    pub(super) async fn auth(
        &self,
        call: &Call,
        path: &[u8],
        request: Request<Body>,
    ) -> Response<Body> {
        let users = self.users();
        let path = String::from_utf8_lossy(path).into_owned();
        let (kind, rest) = path.split_once('/').map_or((&path[..], None), |(k, r)| (k, Some(r)));
        let name = rest.unwrap_or_default().trim_end_matches('/');
        let methods = match (kind, rest) {
            ("enable", None) => "GET,PUT,DELETE",
            ("users" | "roles", _) if name.is_empty() => "GET",
            ("users" | "roles", _) if name.contains('/') => {
                return Failure::said(StatusCode::BAD_REQUEST, "Invalid path").response();
            }
            ("users" | "roles", _) => "GET,PUT,DELETE",
            _ => return missing(),
        };
        if let Err(refused) = allow(&call.method, methods) {
            return refused.into_response();
        }
        let is_open = kind == "enable" && call.reads();
        if !is_open && !users.is_root(call).await {
            return insufficient().response();
        }
        let done = match (kind, name) {
            ("enable", _) => users.switch(&call.method).await,
            ("users", "") => users.list().await,
            ("users", name) => users.for_user(&call.method, name, request).await,
            (_, "") => users.list_roles().await,
            (_, name) => users.for_role(&call.method, name, request).await,
        };
        let mut response = done.unwrap_or_else(Failure::response);
        self.sign(&mut response);
        response
    }
}

/// An answer that says no more than that it was done.
fn done() -> Response<Body> {
    json_text(StatusCode::OK, Body::empty())
}

/// The first value of a body, as Go's decoder takes it.
async fn value<T: DeserializeOwned>(request: Request<Body>) -> Result<T, Failure> {
    let bad = || Failure::said(StatusCode::BAD_REQUEST, "Invalid JSON in request body.");
    let body = axum::body::to_bytes(request.into_body(), BODY_BYTES_MAX).await;
    let body = body.map_err(|_| bad())?;
    T::deserialize(&mut serde_json::Deserializer::from_slice(&body)).map_err(|_| bad())
}

impl Users<'_> {
    async fn switch(&self, method: &Method) -> Result<Response<Body>, Failure> {
        #[derive(Serialize)]
        struct Enabled {
            enabled: bool,
        }
        let enabled = self.are_enabled().await;
        let conflict = |text: &str| Err(said(StatusCode::CONFLICT, text.to_owned()));
        match (method, enabled) {
            (&Method::GET, enabled) => return Ok(json(StatusCode::OK, &Enabled { enabled })),
            (&Method::PUT, true) => return conflict("already enabled"),
            (&Method::PUT, false) => {
                if self.user(ROOT, true).await.is_err() {
                    return conflict("No root user available, please create one");
                }
                if self.role(GUEST, true).await.is_err() {
                    self.create_role(&Role::of_all(GUEST)).await?;
                }
            }
            (_, false) => return conflict("already disabled"),
            (_, true) => {}
        }
        self.write("enabled", &!enabled, true).await?;
        tracing::info!(enabled = !enabled, "users of the v2 API were switched on or off");
        Ok(done())
    }

    async fn list(&self) -> Result<Response<Body>, Failure> {
        #[derive(Serialize)]
        struct List {
            users: Option<Vec<Shown>>,
        }
        let mut users = Vec::new();
        for name in self.names("users").await?.unwrap_or_default() {
            let User { user, roles, .. } = self.user(&name, false).await?;
            let mut shown = Shown { user, roles: Vec::new() };
            for role in roles.iter().flatten() {
                // Those that have gone are left out.
                shown.roles.extend(self.role(role, false).await.ok());
            }
            users.push(shown);
        }
        let users = Some(users).filter(|users| !users.is_empty());
        Ok(json(StatusCode::OK, &List { users }))
    }

    async fn for_user(
        &self,
        method: &Method,
        name: &str,
        request: Request<Body>,
    ) -> Result<Response<Body>, Failure> {
        if method == Method::GET {
            let User { user, roles, .. } = self.user(name, false).await?;
            let mut shown = Shown { user, roles: Vec::new() };
            for role in roles.iter().flatten() {
                shown.roles.push(self.role(role, false).await?);
            }
            return Ok(json(StatusCode::OK, &shown));
        }
        if method == Method::DELETE {
            self.delete_user(name).await?;
            return Ok(done());
        }
        let user: User = value(request).await?;
        let bad = |text: &str| Err(Failure::said(StatusCode::BAD_REQUEST, text));
        if user.user != name {
            return bad("User JSON name does not match the name in the URL");
        }
        let (has_roles, mut status) = (!is_nothing(&user.roles), StatusCode::OK);
        let changes_roles = !is_nothing(&user.grant) || !is_nothing(&user.revoke);
        let user = if changes_roles && has_roles {
            return bad("User JSON contains both roles and grant/revoke");
        } else if changes_roles {
            self.update_user(user).await?
        } else if has_roles {
            self.create_user(user).await?
        } else if self.user(name, true).await.is_ok() {
            self.update_user(user).await?
        } else {
            status = StatusCode::CREATED;
            self.create_user(user).await?
        };
        Ok(json(status, &User { password: String::new(), ..user }))
    }

    async fn create_user(&self, user: User) -> Result<User, Failure> {
        let name = user.user.clone();
        let mut user = if name == ROOT { user.with_root() } else { user };
        if user.password.is_empty() {
            let text = format!("Cannot create user {name} with an empty password");
            return Err(said(StatusCode::BAD_REQUEST, text));
        }
        user.password = self.hash(&user.password).await?;
        match self.write(&format!("users/{name}"), &user, false).await {
            Err(refusal) if is_coded(&refusal, rusd_cluster::v2::Code::NodeExist) => {
                Err(said(StatusCode::CONFLICT, format!("User {name} already exists.")))
            }
            written => written.map(|_| user).map_err(Failure::from),
        }
    }

    async fn update_user(&self, change: User) -> Result<User, Failure> {
        let before = self.user(&change.user, true).await?;
        let mut after = before.changed(&change)?;
        if !change.password.is_empty() {
            after.password = self.hash(&change.password).await?;
        }
        if after == before {
            let text = "User not updated. Use grant/revoke/password to update the user.";
            return Err(said(StatusCode::BAD_REQUEST, text.to_owned()));
        }
        self.write(&format!("users/{}", change.user), &after, true).await?;
        Ok(after)
    }

    async fn delete_user(&self, name: &str) -> Result<(), Failure> {
        if name == ROOT && self.are_enabled().await {
            let text = "Cannot delete root user while auth is enabled.";
            return Err(said(StatusCode::FORBIDDEN, text.to_owned()));
        }
        match self.delete(&format!("users/{name}")).await {
            Err(refusal) if is_coded(&refusal, rusd_cluster::v2::Code::KeyNotFound) => {
                Err(said(StatusCode::NOT_FOUND, format!("User {name} does not exist")))
            }
            deleted => deleted.map(drop).map_err(Failure::from),
        }
    }
}
