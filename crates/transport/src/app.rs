//! What a listener serves: the one who answers requests, and who is on the other end.

use crate::response::found_type;
use axum::BoxError;
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, DATE, Entry};
use axum::http::{HeaderValue, Request, Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use httpdate::fmt_http_date;
use hyper::body::{Body as _, Incoming};
use rusd_base::clock::{Clock as _, SystemClock};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tower::ServiceExt as _;

/// Bytes of a request by HTTP/2 that are read before its page is asked, …
const AHEAD_BYTES_MAX: u64 = 64 * 1024;
/// … if they come within this time.
const AHEAD_WAIT: Duration = Duration::from_secs(1);

/// Who is on the other end; an extension of every request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerInfo {
    /// Of the verified client certificate.
    pub common_name: Option<Arc<str>>,
    /// Whether the connection is TLS.
    pub tls: bool,
    /// `ip:port`, or `@` for unix sockets.
    pub addr: Arc<str>,
}

/// HTTP/2's flow-control windows: the request bytes that a client may send while nobody reads them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceiveWindows {
    pub stream_bytes: u32,
    pub connection_bytes: u32,
}

impl Default for ReceiveWindows {
    fn default() -> Self {
        ReceiveWindows { stream_bytes: 1024 * 1024, connection_bytes: 16 * 1024 * 1024 }
    }
}

/// What answers the requests of a listener. It never fails: an error is an answer too.
pub trait App: Clone + Send + Sync + 'static {
    /// Of its responses.
    type Body: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static;
    /// Answers one request of HTTP/2, which has a [`PeerInfo`] among its extensions.
    fn call(&self, request: Request<Incoming>)
    -> impl Future<Output = Response<Self::Body>> + Send;
    /// The same for HTTP/1, by which nobody speaks gRPC.
    fn page(&self, request: Request<Body>) -> impl Future<Output = Response<Body>> + Send;
    /// Completes when clients are to use other servers; at once if they already are.
    fn redirects(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
    /// Whether balancers are to prefer other servers, while connected clients may stay.
    fn is_slow(&self) -> bool {
        false
    }
    /// The windows of each new connection.
    fn receive_windows(&self) -> ReceiveWindows {
        ReceiveWindows::default()
    }
}

/// Reads a small body before its page is asked. A page that refuses a request without reading it
/// would answer while the client still sends, and curl loses such an answer.
async fn read_ahead(mut body: Incoming) -> Body {
    let is_small = |bytes| (1..=AHEAD_BYTES_MAX).contains(&bytes);
    // What has no length is sent piece by piece, and answered in between.
    if !body.size_hint().exact().is_some_and(is_small) {
        return Body::new(body);
    }
    let mut read = Vec::new();
    let reading = async {
        while let Some(frame) = body.frame().await {
            let is_over = frame.is_err();
            read.push(frame);
            if is_over {
                break;
            }
        }
    };
    // Whoever is slow gets the answer when the page has it.
    let _ = tokio::time::timeout(AHEAD_WAIT, reading).await;
    Body::new(StreamBody::new(stream::iter(read).chain(BodyStream::new(body))))
}

impl App for axum::Router {
    type Body = Body;

    async fn call(&self, request: Request<Incoming>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let body = read_ahead(body).await;
        let mut response = self.page(Request::from_parts(parts, body)).await;
        if let Some(kind) = found_type(&response) {
            response.headers_mut().insert(CONTENT_TYPE, kind);
        }
        if let Entry::Vacant(date) = response.headers_mut().entry(DATE) {
            let now = fmt_http_date(UNIX_EPOCH + SystemClock.unix());
            date.insert(HeaderValue::try_from(now).expect("a date is plain text"));
        }
        response
    }

    async fn page(&self, request: Request<Body>) -> Response<Body> {
        match self.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }
}
