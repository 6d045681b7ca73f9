//! Users and roles in the tree, below `/2`, and who may do what (etcd v3.5.17
//! `v2auth/auth_requests.go`, `v2http/client_auth.go`).

use super::rules::{GUEST, ROOT, Role, User};
use super::said;
use crate::actors::handle::tree::{Refusal, Told};
use crate::v2http::answer::Failure;
use crate::v2http::{Api, Call};
use axum::http::StatusCode;
use bytes::Bytes;
use rusd_base::gojson;
use rusd_cluster::v2::{Code, Event, path};
use rusd_pb::etcdserverpb::Request;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const ROOT_DIR: &str = "/2";

/// The users and roles of a member's tree.
pub(in crate::v2http) struct Users<'a> {
    pub(in crate::v2http) api: &'a Api,
}

/// Whether the tree says that a node has this fault.
pub(super) fn is_coded(refusal: &Refusal, wanted: Code) -> bool {
    matches!(refusal, Refusal::Tree(error) if error.code() == Some(wanted))
}

impl Users<'_> {
    /// Whether users and roles count.
    pub(in crate::v2http) async fn are_enabled(&self) -> bool {
        let enabled = self.read("enabled").await;
        enabled.is_ok_and(|event| event.node.value.as_deref() == Some(b"true"))
    }

    /// Whether a call may change members and users.
    pub(in crate::v2http) async fn is_root(&self, call: &Call) -> bool {
        if !self.are_enabled().await {
            return true;
        }
        let user = match &call.authorization {
            None if self.api.certificates => self.by_certificate(call).await,
            _ => self.by_password(call).await,
        };
        let is_root = |user: User| user.roles.iter().flatten().any(|role| role == ROOT);
        user.is_some_and(is_root)
    }

    /// Whether a call may use a key, with `recursive` what is below it, too.
    pub(in crate::v2http) async fn may_use_key(
        &self,
        call: &Call,
        key: &[u8],
        recursive: bool,
    ) -> bool {
        if !self.are_enabled().await {
            return true;
        }
        let user = match &call.authorization {
            Some(_) => self.by_password(call).await,
            None => {
                let named =
                    if self.api.certificates { self.by_certificate(call).await } else { None };
                let Some(user) = named else {
                    let guest = self.role(GUEST, false).await;
                    // As in etcd a guest who may use a key may also use what is below it.
                    return guest.is_ok_and(|guest| guest.allows(key, !call.reads(), false));
                };
                Some(user)
            }
        };
        for name in user.iter().flat_map(|user| user.roles.iter().flatten()) {
            let role = self.role(name, false).await;
            if role.is_ok_and(|role| role.allows(key, !call.reads(), recursive)) {
                return true;
            }
        }
        false
    }

    async fn by_certificate(&self, call: &Call) -> Option<User> {
        self.user(call.common_name.as_deref()?, false).await.ok()
    }

    async fn by_password(&self, call: &Call) -> Option<User> {
        let (name, password) = call.basic_credentials()?;
        let user = self.user(&name, false).await.ok()?;
        let hash = Bytes::from(user.password.clone());
        let is_right = self.api.node.auth.verify(password, hash).await;
        if is_right != Ok(true) {
            tracing::warn!("user-name" = name, "incorrect password");
            return None;
        }
        Some(user)
    }

    pub(super) async fn hash(&self, password: &str) -> Result<String, Failure> {
        Ok(self.api.node.auth.hash(password.to_owned()).await?)
    }

    /// A user; with `sure` as the whole cluster knows it.
    pub(super) async fn user(&self, name: &str, sure: bool) -> Result<User, Failure> {
        let user: User = match self.value("users", name, sure).await? {
            Some(user) => user,
            None => {
                let text = format!("User {name} does not exist.");
                return Err(said(StatusCode::NOT_FOUND, text));
            }
        };
        Ok(if user.user == ROOT { user.with_root() } else { user })
    }

    /// A role, as [`Users::user`].
    pub(super) async fn role(&self, name: &str, sure: bool) -> Result<Role, Failure> {
        if name == ROOT {
            return Ok(Role::of_all(ROOT));
        }
        let missing = || said(StatusCode::NOT_FOUND, format!("Role {name} does not exist."));
        self.value("roles", name, sure).await?.ok_or_else(missing)
    }

    async fn value<T: DeserializeOwned>(
        &self,
        dir: &str,
        name: &str,
        sure: bool,
    ) -> Result<Option<T>, Failure> {
        // DEVIATION: in etcd such a name leads to what others may write.
        if name.is_empty() || name == "." || name == ".." || name.contains('/') {
            return Ok(None);
        }
        let path = format!("{dir}/{name}");
        let found = if sure {
            let path = format!("{ROOT_DIR}/{path}").into();
            let request = Request { method: "QGET".to_owned(), path, ..Request::default() };
            self.api.node.tree.apply_to_tree(request).await.map(|event| event.node.value.clone())
        } else {
            self.read(&path).await.map(|event| event.node.value)
        };
        match found {
            Ok(value) => {
                let value = serde_json::from_slice(&value.unwrap_or_default());
                value.map(Some).map_err(|error| {
                    tracing::warn!(path, %error, "a user or role of the v2 API cannot be read");
                    Failure::said(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error")
                })
            }
            Err(refusal) if is_coded(&refusal, Code::KeyNotFound) => Ok(None),
            Err(refusal) => Err(refusal.into()),
        }
    }

    async fn read(&self, path: &str) -> Told<Event> {
        self.api.node.tree.read_tree(format!("{ROOT_DIR}/{path}").into()).await
    }

    /// Names of users or roles, in order; none if there never was one.
    pub(super) async fn names(&self, dir: &str) -> Result<Option<Vec<String>>, Failure> {
        match self.read(dir).await {
            Ok(event) => {
                let name = |key: &[u8]| String::from_utf8_lossy(path::name(key)).into_owned();
                Ok(Some(event.node.nodes.iter().map(|node| name(&node.key)).collect()))
            }
            Err(refusal) if is_coded(&refusal, Code::KeyNotFound) => Ok(None),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Writes a value that must be there already, or must not.
    pub(super) async fn write(
        &self,
        path: &str,
        value: &impl Serialize,
        exists: bool,
    ) -> Told<Arc<Event>> {
        self.ensure_directories().await?;
        self.put(path, false, gojson::text(value), exists).await
    }

    pub(super) async fn delete(&self, path: &str) -> Told<Arc<Event>> {
        self.ensure_directories().await?;
        let path = format!("{ROOT_DIR}/{path}").into();
        let (method, prev_exist) = ("DELETE".to_owned(), Some(true));
        self.api
            .node
            .tree
            .apply_to_tree(Request { method, path, prev_exist, ..Request::default() })
            .await
    }

    async fn put(&self, path: &str, dir: bool, val: String, exists: bool) -> Told<Arc<Event>> {
        let path = format!("{ROOT_DIR}/{path}").into();
        let (method, prev_exist) = ("PUT".to_owned(), Some(exists));
        let request =
            Request { method, path, dir, val: val.into(), prev_exist, ..Request::default() };
        self.api.node.tree.apply_to_tree(request).await
    }

    /// The first write of a member makes the directories, if no other has.
    async fn ensure_directories(&self) -> Told<()> {
        if self.api.ensured.load(Ordering::Acquire) {
            return Ok(());
        }
        let parts = [("", true, ""), ("users/", true, ""), ("roles/", true, "")];
        for (path, dir, value) in parts.into_iter().chain([("enabled", false, "false")]) {
            match self.put(path, dir, value.to_owned(), false).await {
                Err(refusal) if !is_coded(&refusal, Code::NodeExist) => return Err(refusal),
                _ => {}
            }
        }
        self.api.ensured.store(true, Ordering::Release);
        Ok(())
    }
}
