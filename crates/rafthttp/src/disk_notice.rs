//! `POST /rusd/disk`: a member tells its peers whether its disk is full. The body is one byte, 1
//! for full. The response is a [`QuorumReport`]: 200 for `Lacking`, 202 for `Complete`, else 204.
//! An etcd answers 404, and never sends a notice. An older rusd may answer 204 in every case.

use super::{Pool, Transport};
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
use rusd_cluster::space::QuorumReport;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const PATH: &str = "/rusd/disk";
/// Bounds each step of sending a notice, and so the number of notices in flight.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Responses that wait to be taken. Further ones are dropped, since notices are repeated.
const RESPONSES_MAX: usize = 64;

/// A peer's response to a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoticeResponse {
    pub peer: MemberId,
    /// Whether the peer is in no quorum of voters with free space.
    pub lacks_quorum: bool,
}

/// Sends notices.
pub struct DiskNotifier {
    transport: Transport,
    pool: Arc<Pool>,
    responded: mpsc::Sender<(MemberId, QuorumReport)>,
    responses: mpsc::Receiver<(MemberId, QuorumReport)>,
}

impl DiskNotifier {
    pub fn new(transport: Transport) -> DiskNotifier {
        let pool = Arc::new(Pool::new(transport.inner.context.config.connector.clone()));
        let (responded, responses) = mpsc::channel(RESPONSES_MAX);
        DiskNotifier { transport, pool, responded, responses }
    }

    /// Takes the oldest response that has arrived, without waiting.
    pub fn next_report(&mut self) -> Option<(MemberId, QuorumReport)> {
        self.responses.try_recv().ok()
    }

    /// [`DiskNotifier::next_report`], which only tells whether the peer lacks a quorum.
    pub fn next_response(&mut self) -> Option<NoticeResponse> {
        let (peer, report) = self.next_report()?;
        Some(NoticeResponse { peer, lacks_quorum: report == QuorumReport::Lacking })
    }

    /// Notifies each of these members that is connected, without waiting. A notice may be lost.
    pub fn notify<'a>(&self, members: impl Iterator<Item = &'a Member>, is_full: bool) {
        for member in members {
            let id = MemberId(member.id);
            if self.transport.active_since(id).is_none() {
                continue;
            }
            let (pool, headers) = (self.pool.clone(), self.transport.headers_for(id));
            let (urls, responded) = (pool.by_preference(&member.peer_urls), self.responded.clone());
            self.transport.inner.context.runtime.spawn(async move {
                for url in urls {
                    let body = Bytes::from(vec![u8::from(is_full)]);
                    let response = pool.post_with(&url, PATH, headers.clone(), body, TIMEOUT).await;
                    if let Ok((status, _)) = response {
                        let report = match status {
                            StatusCode::OK => QuorumReport::Lacking,
                            StatusCode::ACCEPTED => QuorumReport::Complete,
                            _ => QuorumReport::Unknown,
                        };
                        let _ = responded.try_send((id, report));
                        return;
                    }
                }
            });
        }
    }
}

/// [`reporting_router`] for a member that never reports that it lacks a quorum.
pub fn router(
    transport: Transport,
    on_notice: impl Fn(MemberId, bool) + Clone + Send + Sync + 'static,
) -> Router {
    reporting_router(transport, on_notice, || false)
}

/// [`notice_router`] for a member that only reports whether it lacks a quorum.
pub fn reporting_router(
    transport: Transport,
    on_notice: impl Fn(MemberId, bool) + Clone + Send + Sync + 'static,
    lacks_quorum: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Router {
    notice_router(transport, move |from, is_full| {
        on_notice(from, is_full);
        if lacks_quorum() { QuorumReport::Lacking } else { QuorumReport::Unknown }
    })
}

/// The endpoint that receives notices. `on_notice` gets the sender and whether its disk is full,
/// and must not block.
pub fn notice_router(
    transport: Transport,
    on_notice: impl Fn(MemberId, bool) -> QuorumReport + Clone + Send + Sync + 'static,
) -> Router {
    let receive = move |headers: HeaderMap, body: Bytes| async move {
        let from = transport.calling_member(&headers).ok_or(StatusCode::FORBIDDEN)?;
        let [state @ (0 | 1)] = body[..] else { return Err(StatusCode::BAD_REQUEST) };
        Ok(match on_notice(from, state == 1) {
            QuorumReport::Lacking => StatusCode::OK,
            QuorumReport::Complete => StatusCode::ACCEPTED,
            QuorumReport::Unknown => StatusCode::NO_CONTENT,
        })
    };
    Router::new().route(PATH, post(receive)).layer(DefaultBodyLimit::max(1))
}
