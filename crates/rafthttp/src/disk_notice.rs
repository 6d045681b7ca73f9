//! `POST /rusd/disk`: a member tells its peers whether its disk is full. The body is one byte, 1
//! for full. An etcd or an older rusd answers 404, and never sends a notice.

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

const PATH: &str = "/rusd/disk";
/// Bounds each step of sending a notice, and so the number of notices in flight.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Sends notices.
pub struct DiskNotifier {
    transport: Transport,
    pool: Arc<Pool>,
}

impl DiskNotifier {
    pub fn new(transport: Transport) -> DiskNotifier {
        let pool = Arc::new(Pool::new(transport.inner.context.config.connector.clone()));
        DiskNotifier { transport, pool }
    }

    /// Notifies each of these members that is connected, without waiting. A notice may be lost.
    pub fn notify<'a>(&self, members: impl Iterator<Item = &'a Member>, is_full: bool) {
        for member in members {
            let id = MemberId(member.id);
            if self.transport.active_since(id).is_none() {
                continue;
            }
            let (pool, headers) = (self.pool.clone(), self.transport.headers_for(id));
            let urls = pool.by_preference(&member.peer_urls);
            self.transport.inner.context.runtime.spawn(async move {
                for url in urls {
                    let body = Bytes::from(vec![u8::from(is_full)]);
                    if pool.post_with(&url, PATH, headers.clone(), body, TIMEOUT).await.is_ok() {
                        return;
                    }
                }
            });
        }
    }
}

/// The endpoint that receives notices. `on_notice` gets the sender and whether its disk is full,
/// and must not block.
pub fn router(
    transport: Transport,
    on_notice: impl Fn(MemberId, bool) + Clone + Send + Sync + 'static,
) -> Router {
    let receive = move |headers: HeaderMap, body: Bytes| async move {
        let from = transport.calling_member(&headers).ok_or(StatusCode::FORBIDDEN)?;
        let [state @ (0 | 1)] = body[..] else { return Err(StatusCode::BAD_REQUEST) };
        on_notice(from, state == 1);
        Ok(StatusCode::NO_CONTENT)
    };
    Router::new().route(PATH, post(receive)).layer(DefaultBodyLimit::max(1))
}
