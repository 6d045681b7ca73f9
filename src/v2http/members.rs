//! `/v2/members` and `/v2/machines` (etcd v3.5.17 `v2http/client.go`).

use super::answer::{Failure, json};
use super::{Api, Call};
use crate::actors::handle::{ClusterAdmin, Node as _};
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode};
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_base::url::{self, Url};
use rusd_pb::etcdserverpb as rpc;
use rusd_transport::response::{failure, no_content, plain};
use serde::{Deserialize, Serialize};

/// Largest body: a list of URLs.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// A member as clients see it.
#[derive(Serialize)]
struct Shown {
    id: String,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Vec<String>,
}

impl From<rpc::Member> for Shown {
    fn from(member: rpc::Member) -> Shown {
        Shown {
            id: MemberId(member.id).to_string(),
            name: member.name,
            peer_urls: member.peer_ur_ls,
            client_urls: member.client_ur_ls,
        }
    }
}

#[derive(Serialize)]
struct List {
    members: Vec<Shown>,
}

impl Api {
    pub(super) fn machines(&self) -> Response<Body> {
        let members = self.node.members().into_iter();
        let mut urls: Vec<String> = members.flat_map(|member| member.client_ur_ls).collect();
        urls.sort();
        plain(StatusCode::OK, urls.join(", "))
    }

    /// `path` is what stands behind `/v2/members`.
    pub(super) async fn members(
        &self,
        call: &Call,
        path: &[u8],
        request: Request<Body>,
    ) -> Response<Body> {
        if !call.reads() && !self.users().is_root(call).await {
            return insufficient().response();
        }
        let path = String::from_utf8_lossy(path.strip_prefix(b"/").unwrap_or(path));
        let done = match call.method {
            Method::GET => self.shown(&path),
            Method::POST => self.add(request).await,
            _ if path.is_empty() => {
                Ok(failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed"))
            }
            Method::DELETE => self.remove(&path).await,
            _ => self.update(&path, request).await,
        };
        let mut response = done.unwrap_or_else(Failure::response);
        self.sign(&mut response);
        response
    }

    fn shown(&self, path: &str) -> Result<Response<Body>, Failure> {
        let mut members = self.node.members();
        match path {
            "" => {
                let members = members.into_iter().map(Shown::from).collect();
                Ok(json(StatusCode::OK, &List { members }))
            }
            "leader" => {
                let leader = self.node.raft_status().leader;
                members.retain(|member| member.id == leader.0);
                let none = || Failure::said(StatusCode::SERVICE_UNAVAILABLE, "During election");
                let leader = members.pop().ok_or_else(none)?;
                Ok(json(StatusCode::OK, &Shown::from(leader)))
            }
            _ => Err(Failure::said(StatusCode::NOT_FOUND, "Not found")),
        }
    }

    async fn add(&self, request: Request<Body>) -> Result<Response<Body>, Failure> {
        let urls = peer_urls(request).await?;
        match self.changeable()?.add_member(urls, false).await {
            Ok((member, _)) => Ok(json(StatusCode::CREATED, &Shown::from(member))),
            Err(Error::MemberExist) => {
                Err(Failure::said(StatusCode::CONFLICT, "membership: ID exists"))
            }
            Err(error) => Err(peer_url_exists(error)),
        }
    }

    async fn remove(&self, path: &str) -> Result<Response<Body>, Failure> {
        let id = id(path)?;
        match self.changeable()?.remove_member(id).await {
            Ok(_) => Ok(no_content()),
            Err(Error::MemberNotFound) if self.has_removed(id) => {
                Err(Failure::said(StatusCode::GONE, format!("Member permanently removed: {id}")))
            }
            Err(Error::MemberNotFound) => Err(no_such(&id.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    async fn update(&self, path: &str, request: Request<Body>) -> Result<Response<Body>, Failure> {
        let id = id(path)?;
        let urls = peer_urls(request).await?;
        match self.changeable()?.update_member(id, urls).await {
            Ok(_) => Ok(no_content()),
            Err(Error::MemberNotFound) if !self.has_removed(id) => Err(no_such(&id.to_string())),
            Err(error) => Err(peer_url_exists(error)),
        }
    }

    /// Members are changed by nobody here while the v3 API has users: a call has none of them.
    fn changeable(&self) -> Result<&ClusterAdmin, Failure> {
        if self.node.auth.view.is_enabled() {
            return Err(Error::UserEmpty.into());
        }
        Ok(&self.node.cluster)
    }

    fn has_removed(&self, id: MemberId) -> bool {
        self.node.state().store.members().is_removed(id)
    }
}

/// The refusal of who is not root.
pub(super) fn insufficient() -> Failure {
    Failure::said(StatusCode::UNAUTHORIZED, "Insufficient credentials")
}

fn peer_url_exists(error: Error) -> Failure {
    match error {
        Error::PeerUrlExist => Failure::said(StatusCode::CONFLICT, "membership: peerURL exists"),
        error => error.into(),
    }
}

fn no_such(id: &str) -> Failure {
    Failure::said(StatusCode::NOT_FOUND, format!("No such member: {id}"))
}

fn id(text: &str) -> Result<MemberId, Failure> {
    let id = Some(text).filter(|text| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let id = id.and_then(|text| u64::from_str_radix(text, 16).ok());
    id.map(MemberId).ok_or_else(|| no_such(text))
}

/// The URLs that a body names, in order.
async fn peer_urls(request: Request<Body>) -> Result<Vec<String>, Failure> {
    #[derive(Deserialize)]
    struct Named {
        #[serde(rename = "peerURLs", default)]
        peer_urls: Option<Vec<String>>,
    }
    let (head, body) = request.into_parts();
    let kind = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let kind = String::from_utf8_lossy(kind);
    let kind = match kind.split_once(';') {
        Some((kind, _)) => kind.trim().to_lowercase(),
        None => kind.into_owned(),
    };
    if kind != "application/json" {
        let text = format!("Bad Content-Type {kind}, accept application/json");
        return Err(Failure::said(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let bad = |text: String| Failure::said(StatusCode::BAD_REQUEST, text);
    let body = axum::body::to_bytes(body, BODY_BYTES_MAX).await;
    let body = body.map_err(|error| bad(error.to_string()))?;
    let named: Named = serde_json::from_slice(&body).map_err(|error| bad(error.to_string()))?;
    let texts = named.peer_urls.unwrap_or_default();
    if texts.is_empty() {
        return Err(bad("no valid URLs given".to_owned()));
    }
    let urls: Result<Vec<Url>, String> = texts.iter().map(|text| Url::parse(text)).collect();
    let mut urls = urls.map_err(bad)?;
    url::sort(&mut urls);
    Ok(urls.iter().map(Url::to_string).collect())
}
