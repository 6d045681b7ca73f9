//! The two grpc-gateways that etcds have: v1.16.0 in 3.5, v2.29.0 since 3.6. What they read and say
//! differs in the errors, and in how strict they are.

use super::JSON;
use super::json::{self, Dialect, Malformed, Tape};
use super::schema::Message;
use crate::grpc::status::http_status;
use axum::body::Body;
use axum::http::header::WWW_AUTHENTICATE;
use axum::http::{HeaderValue, Response, StatusCode};
use rusd_base::gojson;
use rusd_base::release::Minor;
use rusd_transport::response::{failure, typed};
use serde::Serialize;
use tonic::{Code, Status};

/// What v2 says of a call whose client is gone: a status of nginx.
const CLIENT_CLOSED: u16 = 499;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Edition {
    First,
    Second,
}

/// Appends a message as JSON.
pub type Write = fn(&Message, &[u8], &mut String) -> Result<(), Malformed>;

/// A failed call (grpc-gateway v1.16.0 `internal/errors.proto`).
#[derive(Serialize)]
struct Failed<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
    code: i32,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
}

/// What a stream that failed ends with, in the same file.
#[derive(Serialize)]
struct Ended<'a> {
    grpc_code: i32,
    http_code: u16,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
    http_status: &'a str,
}

/// Both of v2: `google.rpc.Status`. No error of etcd's has details.
#[derive(Serialize)]
struct Said<'a> {
    code: i32,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
}

impl Edition {
    pub fn of(minor: &Minor) -> Edition {
        if minor.has_second_gateway { Edition::Second } else { Edition::First }
    }

    pub fn read(self, schema: &Message, tape: Tape<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        match self {
            Edition::First => json::read(Dialect::Jsonpb, schema, tape, out),
            Edition::Second => json::read(Dialect::Protojson, schema, tape, out),
        }
    }

    /// How the answer to a call is written. Streams always escape what HTML takes for markup.
    pub fn writes(self) -> Write {
        match self {
            Edition::First => json::write,
            Edition::Second => json::write_plain,
        }
    }

    /// How [`Edition::writes`] escapes strings.
    pub fn escapes(self) -> json::Push {
        match self {
            Edition::First => gojson::push_string,
            Edition::Second => gojson::push_plain_string,
        }
    }

    /// Whether nothing behind a request that cannot be read matters: a stream of which that is the
    /// first is one without requests.
    pub fn ends_at_unfit(self) -> bool {
        self == Edition::Second
    }

    /// Whether a stream without answers says that it is JSON.
    pub fn types_nothing(self) -> bool {
        self == Edition::First
    }

    /// The answer to what is no call.
    pub fn no_route(self, status: StatusCode) -> Response<Body> {
        let text = status.canonical_reason().unwrap_or_default();
        let code = match self {
            Edition::First => return failure(status, text),
            Edition::Second if status == StatusCode::METHOD_NOT_ALLOWED => Code::Unimplemented,
            Edition::Second => Code::NotFound,
        };
        self.refusal(&Status::new(code, text))
    }

    /// The answer to a call that failed.
    pub fn refusal(self, status: &Status) -> Response<Body> {
        let (code, message) = (status.code(), status.message());
        let number = code as i32;
        let body = match self {
            Edition::First => gojson::text(&Failed { error: message, code: number, message }),
            Edition::Second => {
                let said = serde_json::to_string(&Said { code: number, message });
                said.expect("strings and numbers serialise")
            }
        };
        let mut response = typed(self.http_status(code), JSON, body);
        if self == Edition::Second
            && code == Code::Unauthenticated
            && let Ok(message) = HeaderValue::from_str(message)
        {
            response.headers_mut().insert(WWW_AUTHENTICATE, message);
        }
        response
    }

    /// The HTTP status that goes with a code.
    pub fn http_status(self, code: Code) -> StatusCode {
        match (self, code) {
            (Edition::Second, Code::Cancelled) => {
                StatusCode::from_u16(CLIENT_CLOSED).expect("it has three digits")
            }
            _ => http_status(code),
        }
    }

    /// What a stream that failed ends with.
    pub fn last_line(self, status: &Status) -> String {
        let (code, message) = (status.code() as i32, status.message());
        match self {
            Edition::First => {
                let http = http_status(status.code());
                let http_status = http.canonical_reason().unwrap_or_default();
                let http_code = http.as_u16();
                let ended = Ended { grpc_code: code, http_code, message, http_status };
                format!(r#"{{"error":{}}}"#, gojson::text(&ended))
            }
            // Behind it comes a line end, as behind an answer.
            Edition::Second => {
                format!("{{\"error\":{}}}\n", gojson::text(&Said { code, message }))
            }
        }
    }
}
