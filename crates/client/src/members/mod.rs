//! The members behind the proxy, used as etcd's clients use them: a connection to each, calls in
//! turns, and another member where one cannot be reached (etcd v3.5.17 `client/v3/client.go`,
//! `retry.go`). The generated clients work over it as over a connection.

mod member;
mod response_body;

pub use member::Dialer;
pub use response_body::Answer;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::SendRequest;
use member::Member;
use rusd_pb::methods::{self, Kind, Lookup, Method};
use rusd_pb::wire::{ACCEPT_MEMBER_STATE, MEMBER_STATE, code_in};
use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

/// How long a call waits for a connection when there is none: a member that starts again is back by
/// then, and clients wait longer themselves.
const CONNECTION_WAIT: Duration = Duration::from_secs(2);
/// Connections that may turn out to be lost while one call is being sent.
const UNSENT_MAX: usize = 16;

type Sender = SendRequest<Body>;

/// See the module. Clones are the same members.
#[derive(Clone)]
pub struct Members {
    roster: Arc<Roster>,
    /// The position in the list at which each call looks for a member. With `None`, calls take
    /// turns.
    first: Option<usize>,
}

/// Who they are, and whose turn is next.
struct Roster {
    dialer: Dialer,
    list: ArcSwap<Vec<Arc<Member>>>,
    /// Counts calls.
    turn: AtomicUsize,
    changed: watch::Sender<()>,
}

pub enum CallBody {
    /// One message in its frame, which can be sent again.
    Message(Bytes),
    /// Messages as they come.
    Stream(Body),
}

impl CallBody {
    fn body(&mut self) -> Body {
        match self {
            CallBody::Message(message) => Body::new(Full::new(message.clone())),
            CallBody::Stream(body) => std::mem::take(body),
        }
    }
}

/// Members that a call leaves out, since they have had it.
#[derive(Default)]
pub struct Tried(Vec<Arc<Member>>);

impl Tried {
    fn has(&self, member: &Arc<Member>) -> bool {
        self.0.iter().any(|tried| Arc::ptr_eq(tried, member))
    }
}

/// Whether a call that may have reached a member can be made again (etcd v3.5.17
/// `client/v3/retry.go`).
fn is_repeatable(method: &Method) -> bool {
    matches!(
        (method.service, method.name),
        ("etcdserverpb.KV", "Range")
            | ("etcdserverpb.Lease", "LeaseTimeToLive" | "LeaseLeases" | "LeaseKeepAlive")
            | ("etcdserverpb.Cluster", "MemberList")
            | ("etcdserverpb.Maintenance", "Status" | "Hash" | "HashKV" | "Snapshot")
            | ("etcdserverpb.Auth", "AuthStatus" | "UserGet" | "UserList" | "RoleGet" | "RoleList")
            | ("v3electionpb.Election", "Leader" | "Observe")
    )
}

/// Whether the server has declared that it did not process a request (RFC 9113 §8.7).
fn is_unprocessed(error: &hyper::Error) -> bool {
    let Some(error) = error.source().and_then(|it| it.downcast_ref::<h2::Error>()) else {
        return false;
    };
    let reason = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(reason)
}

impl Members {
    /// Connects to them from now on.
    pub fn new(endpoints: &[String], dialer: Dialer) -> Members {
        let roster = Roster {
            dialer,
            list: ArcSwap::default(),
            turn: AtomicUsize::default(),
            changed: watch::Sender::new(()),
        };
        let members = Members { roster: Arc::new(roster), first: None };
        members.set_endpoints(endpoints);
        members
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.roster.list.load().iter().map(|member| member.endpoint.clone()).collect()
    }

    /// Their URLs, which a client can ask for web pages.
    pub fn urls(&self) -> Vec<String> {
        self.roster.list.load().iter().map(|member| member.url.to_string()).collect()
    }

    /// Other endpoints from now on. Calls to members that are not among them go on.
    pub fn set_endpoints(&self, endpoints: &[String]) {
        let roster = &self.roster;
        let old = roster.list.load();
        let kept = |endpoint: &String| old.iter().find(|member| member.endpoint == *endpoint);
        let member = |endpoint: &String| match kept(endpoint) {
            Some(member) => member.clone(),
            None => Arc::new(Member::start(endpoint.clone(), &roster.dialer, &roster.changed)),
        };
        roster.list.store(Arc::new(endpoints.iter().map(member).collect()));
        roster.changed.send_replace(());
    }

    /// Endless clients, each of which prefers the member after that of the one before. Concurrent
    /// attempts at one call so reach different members, whatever other calls are made meanwhile.
    pub fn rotation(&self) -> impl Iterator<Item = Members> + use<> {
        let (roster, turn) =
            (self.roster.clone(), self.roster.turn.fetch_add(1, Ordering::Relaxed));
        (0..).map(move |at| Members { roster: roster.clone(), first: Some(turn.wrapping_add(at)) })
    }

    /// The next member that is connected and not among `tried`. Avoided members come last.
    fn next(&self, tried: &Tried) -> Option<(Arc<Member>, Sender)> {
        let list = self.roster.list.load();
        let turn = self.first.unwrap_or_else(|| self.roster.turn.fetch_add(1, Ordering::Relaxed));
        let in_turn = (0..list.len()).map(|at| &list[turn.wrapping_add(at) % list.len()]);
        let left = in_turn.filter(|member| !tried.has(member));
        let preferred = left.clone().filter(|member| !member.is_avoided());
        preferred.chain(left).find_map(|member| Some((member.clone(), member.sender()?)))
    }

    async fn connected(&self, tried: &Tried) -> Result<(Arc<Member>, Sender), Status> {
        if let Some(found) = self.next(tried) {
            return Ok(found);
        }
        let mut changed = self.roster.changed.subscribe();
        let connected = async {
            loop {
                if let Some(found) = self.next(tried) {
                    return found;
                }
                // The sender lives as long as `self`.
                let _ = changed.changed().await;
            }
        };
        let found = tokio::time::timeout(CONNECTION_WAIT, connected).await;
        found.map_err(|_| self.unreachable())
    }

    /// grpc-go's text, with the reason of one member.
    fn unreachable(&self) -> Status {
        let list = self.roster.list.load();
        match list.iter().find_map(|member| member.failure()) {
            Some(why) => Status::unavailable(format!(
                "connection error: desc = \"transport: Error while dialing: {why}\""
            )),
            None => Status::unavailable("there is no connection available"),
        }
    }

    /// Makes a call. An error is one of the way; those of the member are in its answer.
    pub async fn call(
        &self,
        method: &'static Method,
        headers: HeaderMap,
        asked: CallBody,
    ) -> Result<Response<Answer>, Status> {
        self.call_others(method, headers, asked, &mut Tried::default()).await
    }

    /// [`Members::call`], leaving out some, and with them from now on those that have had it.
    pub async fn call_others(
        &self,
        method: &'static Method,
        headers: HeaderMap,
        mut asked: CallBody,
        tried: &mut Tried,
    ) -> Result<Response<Answer>, Status> {
        let can_resend = matches!(asked, CallBody::Message(_));
        let may_repeat = can_resend && is_repeatable(method);
        let mut last = None;
        let mut unsent = 0;
        loop {
            let found = match &last {
                None => Some(self.connected(tried).await?),
                Some(_) => self.next(tried),
            };
            let Some((member, mut sender)) = found else {
                return last.unwrap_or_else(|| Err(self.unreachable()));
            };
            let request = request(method, &member, headers.clone(), asked.body())?;
            match sender.try_send_request(request).await {
                Ok(answer) => {
                    let had_no_effect = answer.headers().contains_key(MEMBER_STATE);
                    if had_no_effect {
                        member.avoid();
                    }
                    tried.0.push(member);
                    let answer = answer.map(Answer::new);
                    let may_repeat = may_repeat || can_resend && had_no_effect;
                    if !may_repeat || code_in(answer.headers()) != Some(Code::Unavailable) {
                        return Ok(answer);
                    }
                    last = Some(Ok(answer));
                }
                Err(mut error) => match error.take_message() {
                    // Nobody has seen it, whatever it asks for.
                    Some(request) if unsent < UNSENT_MAX => {
                        unsent += 1;
                        if let CallBody::Stream(body) = &mut asked {
                            *body = request.into_body();
                        }
                        tokio::task::yield_now().await;
                    }
                    _ => {
                        let error = error.into_error();
                        if can_resend && unsent < UNSENT_MAX && is_unprocessed(&error) {
                            unsent += 1;
                            continue;
                        }
                        tried.0.push(member);
                        let lost = response_body::lost(&error);
                        if !may_repeat {
                            return Err(lost);
                        }
                        last = Some(Err(lost));
                    }
                },
            }
        }
    }
}

fn request(
    method: &Method,
    member: &Member,
    headers: HeaderMap,
    body: Body,
) -> Result<Request<Body>, Status> {
    let wrong = |error: http::uri::InvalidUri| Status::internal(error.to_string());
    let path = PathAndQuery::try_from(format!("/{}/{}", method.service, method.name));
    let url = &member.url;
    // A socket's name is none of a host.
    let host = if url.is_unix() { "localhost" } else { &url.host };
    let scheme = if url.is_tls() { Scheme::HTTPS } else { Scheme::HTTP };
    let uri = Uri::builder()
        .scheme(scheme)
        .authority(Authority::try_from(host).map_err(wrong)?)
        .path_and_query(path.map_err(wrong)?)
        .build()
        .map_err(|error| Status::internal(error.to_string()))?;
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = uri;
    *request.version_mut() = http::Version::HTTP_2;
    *request.headers_mut() = headers;
    request.headers_mut().insert(ACCEPT_MEMBER_STATE, HeaderValue::from_static("true"));
    Ok(request)
}

impl Service<Request<Body>> for Members {
    type Response = Response<Answer>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Answer>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let members = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let method = match methods::find(head.uri.path()) {
                Lookup::Found(method) => method,
                _ => return Err(methods::unknown_service(head.uri.path())),
            };
            let asked = if method.kind == Kind::BidiStream {
                CallBody::Stream(body)
            } else {
                CallBody::Message(body.collect().await?.to_bytes())
            };
            Members::call(&members, method, head.headers, asked).await
        })
    }
}
