//! The statuses of errors that are not among etcd's named ones (`rusd_base::error`).

use super::admission::AdmissionError;
use http::StatusCode;
use rusd_base::error::Error;
use rusd_mvcc::watch::WatchRefusal;
use tonic::{Code, Status};

pub use rusd_base::status::code;
pub use rusd_pb::methods::unknown_service;

/// The HTTP status that goes with a code (grpc-gateway v1.16.0 `runtime/errors.go`).
pub fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Why a watcher was not made, as its client reads it (etcd v3.5.17 `server/mvcc/watcher.go`).
pub fn watch_refusal(refusal: WatchRefusal) -> &'static str {
    match refusal {
        WatchRefusal::EmptyRange => "mvcc: watcher range is empty",
        WatchRefusal::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
    }
}

/// A refusal as etcd's Maintenance service lets it out, untranslated (v3.5.17
/// `v3rpc/maintenance.go` isAuthenticated).
pub fn untranslated(refusal: Error) -> Status {
    let text = match refusal {
        Error::UserEmpty => "auth: user name is empty",
        Error::UserNotFound => "auth: user not found",
        Error::PermissionDenied => "auth: permission denied",
        Error::InvalidAuthToken => "auth: invalid auth token",
        other => return other.into(),
    };
    Status::new(Code::Unknown, text)
}

/// Why a watcher may not be made, or not go on, as its client reads it.
pub fn watch_denial(refusal: Error) -> String {
    let refusal = match refusal {
        Error::InvalidAuthToken | Error::AuthOldRevision | Error::UserEmpty => refusal,
        _ => Error::PermissionDenied,
    };
    format!("rpc error: code = {:?} desc = {}", code(refusal), refusal.text())
}

/// The status that ends a watch stream which was opened before authentication was enabled. Clients
/// resume after `Unavailable`, and log in first.
pub fn watch_needs_login() -> Status {
    Status::unavailable("etcdserver: authentication was enabled, open the watch again")
}

/// The status for a snapshot that this member cannot make, or not to its end.
pub fn snapshot_failed() -> Status {
    Status::internal("etcdserver: failed to make a snapshot")
}

/// The status for a failure of this machine, which etcd passes on as it is.
pub fn failed(reason: &str) -> Status {
    Status::unknown(reason)
}

/// The status for a message of `length` bytes, which is more than `max` (grpc-go v1.59.0
/// `rpc_util.go` recvMsg).
pub fn too_large(length: usize, max: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({length} vs. {max})"
    ))
}

/// The status for an answer of `length` bytes, which is more than `max` (grpc-go v1.59.0
/// `server.go` sendResponse).
pub fn too_large_to_send(length: u64, max: u64) -> Status {
    Status::resource_exhausted(format!(
        "grpc: trying to send message larger than max ({length} vs. {max})"
    ))
}

/// The status for rows that the engine does not give.
pub fn unreadable(error: &dyn std::fmt::Display) -> Status {
    tracing::error!(%error, "failed to read the rows of an answer");
    Status::internal("etcdserver: read failed")
}

/// etcd's client retries a read after `Unavailable`, and never a put.
impl From<AdmissionError> for Status {
    fn from(error: AdmissionError) -> Status {
        match error {
            AdmissionError::Busy => Status::unavailable(error.to_string()),
            AdmissionError::TooLarge { .. } => Status::resource_exhausted(error.to_string()),
            AdmissionError::ReadPanicked => unreadable(&"the read panicked"),
        }
    }
}

/// The status for a path that names no method of its service.
pub fn unknown_method(service: &str, name: &str) -> Status {
    Status::new(Code::Unimplemented, format!("unknown method {name} for service {service}"))
}
