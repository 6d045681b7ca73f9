//! The JSON gateway: the methods of the gRPC services at HTTP paths, as etcd has them by
//! grpc-gateway v1.16.0, and since 3.6 by v2.29.0.
//!
//! A request becomes the gRPC request that it stands for and is handed to the services in this
//! process, with all that they do for one from the wire. What the messages look like is in tables
//! made of `proto/`; no method is named here.

mod edition;
mod frames;
mod headers;
mod json;
mod schema;
mod websocket;

#[cfg(test)]
mod tests;

use crate::grpc::Services;
use crate::grpc::admission::{CHUNK_BYTES, Upload};
use crate::grpc::services::may_wait_for_others;
use crate::http::paths::{detour, sent_to};
use crate::http::text::decode;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Extensions, HeaderMap, HeaderValue, Method, Response, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::routing::any;
use bytes::Bytes;
use edition::{Edition, Write};
use frames::{Answers, Requests, Unread};
use futures_util::{StreamExt, stream};
use headers::Said;
use http_body::Body as _;
use json::Transcoder;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::error::Error;
use rusd_base::gojson::push_string;
use rusd_base::release;
use rusd_transport::app::PeerInfo;
use rusd_transport::disconnect::aborted;
use rusd_transport::http1::{Ended, Signal};
use rusd_transport::response::{failure, typed};
use schema::Route;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Code, Status};

/// Where the API is, …
const ROOT: &str = "/v3/";
/// … and where it was before etcd 3.4.
const ROOT_BEFORE: &str = "/v3beta/";
/// A JSON value may have so many times the bytes of the largest message: base64, escapes, spaces.
const BODY_PER_MESSAGE: usize = 4;
const NAMED_BY_CERTIFICATE: &str = "CommonName of client sending a request against gateway will be \
                                    ignored and not used as expected";
/// What a call is told that is open when the member stops.
const STOPS: &str = "error reading from server: EOF";
/// The type of everything that is said here.
const JSON: &str = "application/json";

#[derive(Clone)]
pub struct Gateway {
    services: Services,
    edition: Edition,
    /// etcd's gateway has one connection to the server for all its calls, so that
    /// `--max-concurrent-streams` is how many there may be at a time. Further ones wait.
    places: Arc<Semaphore>,
    stopping: Signal,
    /// The client, in the copy that serves one request.
    peer: Option<PeerInfo>,
}

/// Ends a call before its time, with this status.
type End = Pin<Box<dyn Future<Output = Status> + Send>>;

impl Gateway {
    /// In front of `services`, with at most `max_concurrent` calls at a time, which end when the
    /// member is `stopping`.
    pub fn new(services: Services, max_concurrent: u32, stopping: Signal) -> Gateway {
        let places = Semaphore::MAX_PERMITS.min(max_concurrent as usize);
        let edition = Edition::of(release::minor());
        Gateway {
            services,
            edition,
            places: Arc::new(Semaphore::new(places)),
            stopping,
            peer: None,
        }
    }

    pub fn router(self) -> Router {
        let roots = [ROOT, ROOT_BEFORE].into_iter();
        let paths = roots.flat_map(|root| [root.to_owned(), format!("{root}{{*method}}")]);
        let add = |router: Router<Gateway>, path: String| router.route(&path, any(call));
        let to_root = async |method: Method, uri: Uri| sent_to(ROOT, &method, &uri);
        let router = Router::new().route(ROOT.trim_end_matches('/'), any(to_root));
        paths.fold(router, add).with_state(self)
    }

    async fn answer(&self, path: &str, request: Request<Body>) -> Response<Body> {
        let Some(route) = schema::route(path) else {
            return self.edition.no_route(StatusCode::NOT_FOUND);
        };
        if !is_post(&request) {
            return self.edition.no_route(StatusCode::METHOD_NOT_ALLOWED);
        }
        let (head, body) = request.into_parts();
        let end = self.end(&head.extensions);
        let called = if route.server_streams {
            self.stream(route, &head.headers, body, end).await
        } else {
            tokio::select! {
                biased;
                status = end => Err(status),
                called = self.unary(route, &head.headers, body) => called,
            }
        };
        called.unwrap_or_else(|status| match ends_connection(&self.services, &status) {
            true => aborted(),
            false => self.edition.refusal(&status),
        })
    }

    /// What ends a call: its client, who has closed the connection, or this member's stop.
    fn end(&self, of: &Extensions) -> End {
        let (ended, stop) = (Ended::wait(of), self.stopping.clone().given());
        Box::pin(async move {
            tokio::select! {
                () = ended => Status::cancelled("context canceled"),
                () = stop => Status::unavailable(STOPS),
            }
        })
    }

    async fn unary(
        &self,
        route: &'static Route,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response<Body>, Status> {
        let said = Said::by(headers, SystemClock.now())?;
        let (message, upload) = self.only(route, body).await?;
        let _upload = Some(upload).filter(|_| !may_wait_for_others(route.method));
        let _place = self.place(&said).await?;
        let mut answers = self.begin(route, said.metadata()?, message.into()).await;
        let mut response = match answers.begin_if_above(CHUNK_BYTES as usize).await? {
            Some(length) => self.transcoded(route, length, answers),
            None => {
                let message = answers.next().await?.unwrap_or_default();
                // The verdict comes behind the answer.
                answers.next().await?;
                typed(StatusCode::OK, JSON, as_json(route, self.edition.writes(), &message)?)
            }
        };
        pass_on_kind(&mut response);
        Ok(response)
    }

    /// The response for a large message, written as the client takes it. The gRPC response then
    /// moves at the client's pace, so that its permit covers this one too.
    fn transcoded(&self, route: &Route, length: usize, answers: Answers) -> Response<Body> {
        let (reset, mut text) = (answers.reset.clone(), String::new());
        let transcoder = Transcoder::begin(route.output, length, self.edition.escapes(), &mut text);
        let state = (answers, transcoder, text);
        let chunks = stream::try_unfold(state, async |(mut answers, mut transcoder, mut text)| {
            // An error cuts the body off, so that nobody takes it for a whole one.
            let Some(chunk) = answers.next_chunk(usize::MAX).await? else {
                return if transcoder.is_done() { Ok(None) } else { Err(malformed()) };
            };
            // Base64 takes a third more, names some.
            text.reserve(chunk.len() * 2);
            transcoder.feed(&chunk, &mut text).map_err(|json::Malformed| malformed())?;
            Ok(Some((text, (answers, transcoder, String::new()))))
        });
        let mut response = typed(StatusCode::OK, JSON, Body::from_stream(chunks));
        response.extensions_mut().insert(reset);
        response
    }

    async fn stream(
        &self,
        route: &'static Route,
        headers: &HeaderMap,
        body: Body,
        mut end: End,
    ) -> Result<Response<Body>, Status> {
        let (answers, place) = tokio::select! {
            biased;
            opened = self.open(route, headers, body) => opened?,
            status = &mut end => return Err(status),
        };
        let (edition, reset) = (self.edition, answers.reset.clone());
        let services = self.services.clone();
        let mut lines = Lines {
            services,
            answers,
            route,
            edition,
            end,
            large: None,
            ended: false,
            _place: place,
        };
        let first = lines.next().await.transpose()?;
        let is_untyped = first.is_none() && !edition.types_nothing();
        let status = first.as_ref().map_or(StatusCode::OK, |line| line.status);
        let has_answer = first.is_some() && status == StatusCode::OK;
        let more = stream::unfold(lines, async |mut lines| Some((lines.next().await?, lines)));
        let all = stream::iter(first.map(Ok)).chain(more).map(|line| line.map(|line| line.text));
        let mut response = typed(status, JSON, Body::from_stream(all));
        response.extensions_mut().insert(reset);
        if has_answer {
            pass_on_kind(&mut response);
        }
        if is_untyped {
            response.headers_mut().remove(CONTENT_TYPE);
        }
        Ok(response)
    }

    /// Begins a stream with its first request.
    async fn open(
        &self,
        route: &'static Route,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<(Answers, OwnedSemaphorePermit), Status> {
        let said = Said::by(headers, SystemClock.now())?;
        let body = if route.client_streams {
            let mut requests = self.requests(route, body);
            match requests.next().await {
                Ok(first) => requests.streamed(first),
                Err(_) if self.edition.ends_at_unfit() => Body::empty(),
                // Here etcd makes no gRPC error of it.
                Err(Unread::Unfit(text)) => return Err(Status::unknown(text)),
                Err(other) => return Err(other.into()),
            }
        } else {
            self.only(route, body).await?.0.into()
        };
        let place = self.place(&said).await?;
        Ok((self.begin(route, said.metadata()?, body).await, place))
    }

    fn requests(&self, route: &Route, body: Body) -> Requests {
        Requests::new(body, route.input, self.edition, self.value_bytes_max())
    }

    /// Bytes that a request may have in JSON.
    fn value_bytes_max(&self) -> usize {
        let bytes = self.services.message_bytes_max().saturating_mul(BODY_PER_MESSAGE);
        // What has come of the next piece counts as well.
        bytes.min(json::TEXT_BYTES_MAX / 2)
    }

    async fn only(&self, route: &Route, body: Body) -> Result<(Bytes, Upload<'_>), Status> {
        // The text and the message are in memory together. One without a length may be the largest.
        let announced = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        let bytes =
            announced.unwrap_or(self.services.message_bytes_max()).min(self.value_bytes_max());
        let (admission, peer) = (self.services.admission(), self.peer.as_ref());
        let mut upload = Upload::new(admission, peer, body.size_hint().lower(), 2 * bytes);
        let message = self.requests(route, body).only(&mut upload).await?.unwrap_or(frames::EMPTY);
        upload.complete(message.len()).await?;
        Ok((message, upload))
    }

    async fn place(&self, said: &Said) -> Result<OwnedSemaphorePermit, Status> {
        let free = self.places.clone().acquire_owned();
        let place = match said.left()? {
            None => free.await,
            Some(timeout) => tokio::time::timeout(timeout, free)
                .await
                .map_err(|_| Status::from(Error::DeadlineExceeded))?,
        };
        place.map_err(|_| Status::from(Error::Stopped))
    }

    async fn begin(&self, route: &Route, metadata: HeaderMap, body: Body) -> Answers {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_static(route.method);
        *request.headers_mut() = metadata;
        if let Some(peer) = &self.peer {
            // Without `tls`, so that a certificate is no login here, as with etcd's gateway.
            request.extensions_mut().insert(PeerInfo { tls: false, ..peer.clone() });
        }
        Answers::new(self.services.call(request).await)
    }
}

/// Refuses requests to the gateway whose sender has a name in the certificate, before `router` does
/// anything for them: clients would take it for a login.
pub fn without_names(router: Router, services: Services) -> Router {
    router.layer(from_fn_with_state(services, refuse_named))
}

async fn refuse_named(
    State(services): State<Services>,
    request: Request,
    next: Next,
) -> Response<Body> {
    let peer = request.extensions().get::<PeerInfo>();
    let is_named = peer.and_then(|peer| peer.common_name.as_ref()).is_some();
    if is_named && services.is_auth_enabled() {
        let path = decode(request.uri().path());
        if let Some(rest) = path.strip_prefix(ROOT).or_else(|| path.strip_prefix(ROOT_BEFORE)) {
            if let Some(route) = schema::route(&format!("{ROOT}{rest}")) {
                services.record_denial(route.method, peer, NAMED_BY_CERTIFICATE);
            }
            return failure(StatusCode::BAD_REQUEST, NAMED_BY_CERTIFICATE);
        }
    }
    next.run(request).await
}

async fn call(State(mut gateway): State<Gateway>, request: Request) -> Response<Body> {
    gateway.peer = request.extensions().get().cloned();
    if let Some(detour) = detour(request.method(), request.uri()) {
        return detour;
    }
    let path = decode(request.uri().path());
    let path = match path.strip_prefix(ROOT_BEFORE) {
        Some(method) => format!("{ROOT}{method}"),
        None => path,
    };
    if websocket::is_wanted(request.headers()) {
        if schema::route(&path).is_some_and(|route| gateway.services.is_gone_for(route.method)) {
            return aborted();
        }
        return websocket::upgrade(gateway, path, &request);
    }
    gateway.answer(&path, request).await
}

/// Whether a call has failed because the member is gone. Its connection is then closed in place of
/// the error: some clients, such as Patroni up to 4.0.5, change their endpoint only for that.
fn ends_connection(services: &Services, status: &Status) -> bool {
    // Lock and Election report every error as Unknown.
    services.is_gone()
        && (status.code() == Code::Unavailable || status.message() == Error::Unhealthy.text())
}

/// Whether it says to be one; a form may say to be something else.
fn is_post(request: &Request<Body>) -> bool {
    let said = |name: &str| request.headers().get(name).map(HeaderValue::as_bytes);
    let is_form = said("content-type") == Some(b"application/x-www-form-urlencoded");
    let meant = said("x-http-method-override").filter(|meant| is_form && !meant.is_empty());
    request.method() == Method::POST
        && meant.is_none_or(|meant| meant.eq_ignore_ascii_case(b"post"))
}

/// The answers of a stream as lines of JSON, and its place while it lasts.
struct Lines {
    services: Services,
    answers: Answers,
    route: &'static Route,
    edition: Edition,
    end: End,
    /// The large message whose line has begun, and its bytes that are still to come.
    large: Option<(Transcoder, usize)>,
    ended: bool,
    _place: OwnedSemaphorePermit,
}

struct Line {
    text: String,
    /// Of the response, if it begins with this line.
    status: StatusCode,
}

impl Lines {
    /// The next line, or the next chunk of a large one. An error cuts the response off.
    async fn next(&mut self) -> Option<Result<Line, Status>> {
        if self.ended {
            return None;
        }
        let text = tokio::select! {
            biased;
            text = next_text(&mut self.answers, self.route, &mut self.large) => text,
            status = &mut self.end => Err(status),
        };
        match text {
            Ok(text) => text.map(|text| Ok(Line { text, status: StatusCode::OK })),
            Err(status) => {
                self.ended = true;
                if self.large.is_some() || ends_connection(&self.services, &status) {
                    // HTTP/2 discards the lines that it has not written when a stream is reset.
                    tokio::task::yield_now().await;
                    return Some(Err(status));
                }
                let text = self.edition.last_line(&status);
                Some(Ok(Line { text, status: self.edition.http_status(status.code()) }))
            }
        }
    }
}

/// The next text of a stream. A large message is written as its client takes it, so that many
/// watchers of one large event do not each hold its JSON.
async fn next_text(
    answers: &mut Answers,
    route: &'static Route,
    large: &mut Option<(Transcoder, usize)>,
) -> Result<Option<String>, Status> {
    let mut text = String::new();
    let (transcoder, left) = match large {
        Some(large) => large,
        None => {
            text.push_str("{\"result\":");
            let Some(length) = answers.begin_if_above(CHUNK_BYTES as usize).await? else {
                let Some(message) = answers.next().await? else { return Ok(None) };
                json::write(route.output, &message, &mut text).map_err(|_| malformed())?;
                return Ok(Some(text + "}\n"));
            };
            let transcoder = Transcoder::begin(route.output, length, push_string, &mut text);
            large.insert((transcoder, length))
        }
    };
    let chunk = answers.next_chunk(*left).await?.ok_or_else(malformed)?;
    transcoder.feed(&chunk, &mut text).map_err(|_| malformed())?;
    *left -= chunk.len();
    if *left == 0 {
        *large = None;
        text.push_str("}\n");
    }
    Ok(Some(text))
}

fn as_json(route: &Route, writes: Write, message: &[u8]) -> Result<String, Status> {
    // Base64 takes a third more, names some.
    let mut text = String::with_capacity(message.len() * 2);
    writes(route.output, message, &mut text).map(|()| text).map_err(|json::Malformed| malformed())
}

fn malformed() -> Status {
    Status::internal("an answer that is not of its kind")
}

/// Adds the header of the gRPC answer that etcd passes on. A call that fails at once has none.
fn pass_on_kind(response: &mut Response<Body>) {
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("grpc-metadata-content-type", kind);
}
