//! Answers in the shape of Go's `net/http`, which etcd's clients and operators see.

use axum::body::Body;
use axum::http::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, Method, Response, StatusCode};
use axum::response::IntoResponse;
use http_body::Body as _;

/// An answer instead of the one that was asked for.
pub struct Refused(Box<Response<Body>>);

pub type Answer = Result<Response<Body>, Refused>;

impl IntoResponse for Refused {
    fn into_response(self) -> Response<Body> {
        *self.0
    }
}

pub fn typed(status: StatusCode, kind: &'static str, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// The type of plain text, which is that of a text that names none.
pub const TEXT: &str = "text/plain; charset=utf-8";

/// Plain text of which the page does not say that it is: the server adds the type, behind the
/// page's own headers.
pub fn plain(status: StatusCode, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
}

/// Bytes of an answer's body, if they are known. That of an answer to HEAD is only said.
pub fn length(response: &Response<Body>) -> Option<u64> {
    let said = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
    said.and_then(|length| length.parse().ok()).or_else(|| response.body().size_hint().exact())
}

/// The type that the server adds to an answer, if it does (Go net/http server.go
/// chunkWriter.writeHeader).
pub fn found_type(response: &Response<Body>) -> Option<HeaderValue> {
    let has_text = length(response).is_some_and(|bytes| bytes > 0);
    let is_said = response.headers().contains_key(CONTENT_TYPE);
    (has_text && !is_said).then(|| HeaderValue::from_static(TEXT))
}

/// A failure: Go appends a line feed and forbids sniffing.
pub fn failure(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = typed(status, TEXT, format!("{text}\n"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// The same as an error.
pub fn refuse(status: StatusCode, text: &str) -> Refused {
    Refused(Box::new(failure(status, text)))
}

/// That it is done, and nothing else.
pub fn no_content() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// Refuses any method but these, which commas part.
pub fn allow(method: &Method, allowed: &'static str) -> Result<(), Refused> {
    if allowed.split(',').any(|one| one == method.as_str()) {
        return Ok(());
    }
    let mut response = failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    Err(Refused(Box::new(response)))
}
