//! Paths as Go's `net/http` wants them: who asks for `//health` is sent to `/health`.

use axum::body::Body;
use axum::http::header::{CONNECTION, CONTENT_TYPE, LOCATION};
use axum::http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, Version};
use rusd_transport::response::{failure, typed};

/// gRPC's code for a method nobody serves.
const GRPC_UNIMPLEMENTED: HeaderValue = HeaderValue::from_static("12");

/// Whether a request is gRPC's, which needs HTTP/2.
pub(crate) fn is_grpc(version: Version, headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    version == Version::HTTP_2 && kind.is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

/// The fallback of a whole listener: Go's 404 or the way to the plain path, and gRPC's own answer
/// to a gRPC request.
pub async fn not_found(
    method: Method,
    uri: Uri,
    version: Version,
    headers: HeaderMap,
) -> Response<Body> {
    if is_grpc(version, &headers) {
        let mut response = typed(StatusCode::OK, "application/grpc", Body::empty());
        response.headers_mut().insert("grpc-status", GRPC_UNIMPLEMENTED);
        return response;
    }
    if uri.path() == "*" {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::BAD_REQUEST;
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        return response;
    }
    detour(&method, &uri).unwrap_or_else(|| failure(StatusCode::NOT_FOUND, "404 page not found"))
}

/// The answer to a request whose path is not plain. As by Go since 1.26 the request is to be sent
/// again as it was; older ones made a GET of it.
pub(crate) fn detour(method: &Method, uri: &Uri) -> Option<Response<Body>> {
    let path = uri.path();
    let plain = plain(path);
    (method != Method::CONNECT && plain != path).then(|| sent_to(&plain, method, uri))
}

/// Sends a request to `path`, with the query that it has.
pub(crate) fn sent_to(path: &str, method: &Method, uri: &Uri) -> Response<Body> {
    let query = uri.query().map(|query| format!("?{query}"));
    let place = format!("{path}{}", query.unwrap_or_default());
    let status = StatusCode::TEMPORARY_REDIRECT;
    let mut response = if method == Method::GET || method == Method::HEAD {
        let shown = escaped(&place);
        let body = format!("<a href=\"{shown}\">Temporary Redirect</a>.\n\n");
        typed(status, "text/html; charset=utf-8", body)
    } else {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = status;
        response
    };
    if let Ok(place) = HeaderValue::from_str(&place) {
        response.headers_mut().insert(LOCATION, place);
    }
    response
}

/// Without empty parts, `.` and `..`; a slash at the end stays.
fn plain(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let end = if path.ends_with('/') && !parts.is_empty() { "/" } else { "" };
    format!("/{}{end}", parts.join("/"))
}

fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&#34;"),
            '\'' => escaped.push_str("&#39;"),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_spellings_are_sent_on() {
        let place = |uri: &str| {
            let response = detour(&Method::POST, &uri.parse().unwrap())?;
            Some(response.headers()[LOCATION].to_str().unwrap().to_owned())
        };
        for plain in ["/", "/health", "/v3/", "/v3/kv/range?a=//", "/a/...", "/%2E"] {
            assert_eq!(place(plain), None, "{plain}");
        }
        for (uri, plain) in [
            ("//", "/"),
            ("//health", "/health"),
            ("/v3/kv//range?a=//", "/v3/kv/range?a=//"),
            ("/v3/./kv/../", "/v3/"),
            ("/../..", "/"),
        ] {
            assert_eq!(place(uri).as_deref(), Some(plain), "{uri}");
        }
    }
}
