//! Lets a handler end its client's connection, which is what makes a client try another server.

use axum::body::Body;
use http::{HeaderValue, Response};

/// An extension of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disconnect {
    /// The response is not sent. HTTP/1 closes the connection, and HTTP/2 resets the stream with
    /// `INTERNAL_ERROR`. The client cannot tell whether its request had an effect.
    Abort,
    /// The same for a request that had no effect. HTTP/2 says so, and gRPC libraries then repeat
    /// the call on another connection.
    Refuse,
    /// HTTP/2 sends the response, and GOAWAY. Open streams go on.
    Drain,
    /// HTTP/2 closes the whole connection if the response's `ResetSignal` completes.
    OnReset,
}

/// Whether a user agent is gRPC for C++, Python, Ruby or PHP. Unlike the others, it does not repeat
/// a call after `REFUSED_STREAM` (grpcio 1.86), only after a GOAWAY that excludes the call.
#[doc(hidden)]
pub fn is_grpc_core(user_agent: &HeaderValue) -> bool {
    user_agent.to_str().is_ok_and(|agent| agent.contains("grpc-c/"))
}

/// A response that has nothing but [`Disconnect::Abort`].
pub fn aborted() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = http::StatusCode::SERVICE_UNAVAILABLE;
    response.extensions_mut().insert(Disconnect::Abort);
    response
}
