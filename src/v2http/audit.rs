//! Audit lines for the v2 API. They name the URL's path, since its query and body hold values.

use axum::http::{Request, StatusCode};
use rusd_obs::audit::{AuditEvent, AuditLog, AuditResult};
use rusd_transport::app::PeerInfo;

/// A request that is being served. Its line is written when this is dropped, with an unknown result
/// if it has no status by then.
pub(super) struct AuditedRequest<'a> {
    log: &'a AuditLog,
    peer: PeerInfo,
    method: String,
    path: String,
    is_read: bool,
    /// The name that the request gives. Only success shows that its password was checked.
    pub(super) user: String,
    pub(super) status: Option<StatusCode>,
}

impl<'a> AuditedRequest<'a> {
    pub(super) fn new<B>(log: &'a AuditLog, request: &Request<B>) -> AuditedRequest<'a> {
        AuditedRequest {
            log,
            peer: request.extensions().get().cloned().unwrap_or_default(),
            method: format!("v2 {}", request.method()),
            path: request.uri().path().to_owned(),
            is_read: request.method().is_safe(),
            user: String::new(),
            status: None,
        }
    }
}

impl Drop for AuditedRequest<'_> {
    fn drop(&mut self) {
        let result = match self.status {
            Some(StatusCode::UNAUTHORIZED) => AuditResult::Denied,
            _ if self.is_read && !self.log.includes_reads() => return,
            Some(status) if status.is_success() => AuditResult::Ok,
            Some(status) if !status.is_server_error() => AuditResult::Failed,
            _ => AuditResult::Unknown,
        };
        let error = self.status.filter(|status| !status.is_success());
        self.log.record(&AuditEvent {
            user: if result == AuditResult::Ok { &self.user } else { "" },
            common_name: self.peer.common_name.as_deref().unwrap_or_default(),
            address: &self.peer.addr,
            method: &self.method,
            target: &self.path,
            result,
            error: error.and_then(|status| status.canonical_reason()).unwrap_or_default(),
            ..AuditEvent::default()
        });
    }
}
