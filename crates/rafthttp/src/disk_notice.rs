//! `POST /rusd/disk`: a member tells its peers whether its disk is full. The body is one byte, 1
//! for full. The response is 204, or 200 if the peer is in no quorum of voters with free space.
//! An etcd answers 404, and never sends a notice. An older rusd never answers 200.

use super::{Pool, Transport};
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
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
    responded: mpsc::Sender<NoticeResponse>,
    responses: mpsc::Receiver<NoticeResponse>,
}

impl DiskNotifier {
    pub fn new(transport: Transport) -> DiskNotifier {
        let pool = Arc::new(Pool::new(transport.inner.context.config.connector.clone()));
        let (responded, responses) = mpsc::channel(RESPONSES_MAX);
        DiskNotifier { transport, pool, responded, responses }
    }

    /// Takes the oldest response that has arrived, without waiting.
    pub fn next_response(&mut self) -> Option<NoticeResponse> {
        self.responses.try_recv().ok()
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
                        let lacks_quorum = status == StatusCode::OK;
                        let _ = responded.try_send(NoticeResponse { peer: id, lacks_quorum });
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

/// The endpoint that receives notices. `on_notice` gets the sender and whether its disk is full.
/// `lacks_quorum` gives [`NoticeResponse::lacks_quorum`]. Neither may block.
pub fn reporting_router(
    transport: Transport,
    on_notice: impl Fn(MemberId, bool) + Clone + Send + Sync + 'static,
    lacks_quorum: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Router {
    let receive = move |headers: HeaderMap, body: Bytes| async move {
        let from = transport.calling_member(&headers).ok_or(StatusCode::FORBIDDEN)?;
        let [state @ (0 | 1)] = body[..] else { return Err(StatusCode::BAD_REQUEST) };
        on_notice(from, state == 1);
        Ok(if lacks_quorum() { StatusCode::OK } else { StatusCode::NO_CONTENT })
    };
    Router::new().route(PATH, post(receive)).layer(DefaultBodyLimit::max(1))
}
