//! Answers in the shapes of etcd's v2 API: events and errors of the tree, and its other errors.

use crate::actors::handle::tree::Refusal;
use crate::grpc::admission::AdmissionError;
use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode};
use rusd_base::gojson;
use rusd_cluster::v2::{Code, Error, KEYS};
use rusd_transport::response::typed;
use serde::Serialize;

/// The type of nearly everything that is said here.
const JSON: &str = "application/json";

/// Why a request about members or users failed (etcd v3.5.17 `v2http/http.go` writeError).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// A text for the client.
    Said(StatusCode, String),
    /// The tree's or the member's own.
    Refused(Refusal),
}

impl<R: Into<Refusal>> From<R> for Failure {
    fn from(refusal: R) -> Failure {
        Failure::Refused(refusal.into())
    }
}

impl Failure {
    pub(super) fn said(status: StatusCode, text: impl Into<String>) -> Failure {
        Failure::Said(status, text.into())
    }

    pub(super) fn response(self) -> Response<Body> {
        match self {
            Failure::Said(status, text) => message(status, &text),
            Failure::Refused(Refusal::Tree(error @ Error::Coded { .. })) => refusal(&error),
            Failure::Refused(why) => {
                tracing::warn!("internal-server-error" = %text(&why), "v2 response error");
                message(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error")
            }
        }
    }
}

pub(super) fn number(response: &mut Response<Body>, name: &'static str, number: u64) {
    response.headers_mut().insert(name, HeaderValue::from(number));
}

/// A body as Go's encoder writes it.
pub(super) fn json(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    typed(status, JSON, gojson::text(value) + "\n")
}

/// A body that is JSON already.
pub(super) fn json_text(status: StatusCode, text: impl Into<Body>) -> Response<Body> {
    typed(status, JSON, text)
}

/// An error that is no more than a text.
fn message(status: StatusCode, text: &str) -> Response<Body> {
    #[derive(Serialize)]
    struct Message<'a> {
        message: &'a str,
    }
    typed(status, JSON, gojson::text(&Message { message: text }))
}

fn text(why: &Refusal) -> String {
    match why {
        Refusal::Tree(error) => error.to_string(),
        Refusal::Member(error) => error.text().to_owned(),
    }
}

/// The response to a request that admission control has rejected, with the gateway's statuses.
pub(super) fn rejection(error: AdmissionError) -> Response<Body> {
    let status = match error {
        AdmissionError::Busy => StatusCode::SERVICE_UNAVAILABLE,
        AdmissionError::TooLarge { .. } => StatusCode::TOO_MANY_REQUESTS,
        AdmissionError::ReadPanicked => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = refusal(&Error::new(Code::RaftInternal, error.to_string().as_bytes(), 0));
    *response.status_mut() = status;
    response
}

/// Why a request for keys failed; what the tree has no number for is an error of raft.
pub(super) fn key_refusal(why: &Refusal) -> Response<Body> {
    match why {
        Refusal::Tree(Error::Coded { code, cause, index }) => {
            let cause = cause.strip_prefix(KEYS).unwrap_or(cause);
            refusal(&Error::new(*code, cause.as_bytes(), *index))
        }
        why => {
            let text = text(why);
            tracing::warn!("internal-server-error" = %text, "v2 response error");
            refusal(&Error::new(Code::RaftInternal, text.as_bytes(), 0))
        }
    }
}

/// An error with a number (etcd v3.5.17 `v2error/error.go`).
pub(super) fn refusal(error: &Error) -> Response<Body> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Numbered<'a> {
        error_code: u16,
        message: &'a str,
        #[serde(skip_serializing_if = "str::is_empty")]
        cause: &'a str,
        index: u64,
    }
    let Error::Coded { code, cause, index } = error else {
        return key_refusal(&Refusal::Tree(error.clone()));
    };
    let status = match code {
        Code::KeyNotFound => StatusCode::NOT_FOUND,
        Code::NotFile | Code::DirNotEmpty => StatusCode::FORBIDDEN,
        Code::Unauthorized => StatusCode::UNAUTHORIZED,
        Code::TestFailed | Code::NodeExist => StatusCode::PRECONDITION_FAILED,
        Code::RaftInternal => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    };
    let (error_code, message) = (*code as u16, code.message());
    let text = gojson::text(&Numbered { error_code, message, cause, index: *index }) + "\n";
    // Bytes of a key that are no UTF-8: Go's encoder escapes what stands for them.
    let mut response = typed(status, JSON, text.replace('\u{fffd}', "\\ufffd"));
    number(&mut response, "x-etcd-index", *index);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_name_keys_that_are_no_text() {
        let response = refusal(&Error::new(Code::KeyNotFound, b"/a\xff", 7));
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let said = r#"{"errorCode":100,"message":"Key not found","cause":"/a\ufffd","index":7}"#;
        assert_eq!(body, format!("{said}\n"));
    }
}
