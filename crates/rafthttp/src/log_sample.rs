//! `POST /rusd/log`: a member asks a peer for a sample of its Raft log, to compare their histories.
//! The body is the first and last index of interest, big-endian. An etcd or an older rusd responds
//! with 404.

use super::{Pool, Transport};
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use bytes::{Buf as _, Bytes};
use http::{HeaderMap, StatusCode};
use rusd_base::ids::MemberId;
use rusd_base::threads;
use rusd_cluster::members::Member;
use rusd_state::consistency::history::LogSample;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

const PATH: &str = "/rusd/log";
const REQUEST_BYTES: usize = 16;
/// Bounds each step of a request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Samples that are read at once. Further requests get 429.
const READING_MAX: usize = 8;

/// Requests samples from peers.
pub struct LogSampler {
    transport: Transport,
    pool: Pool,
}

impl LogSampler {
    pub fn new(transport: Transport) -> LogSampler {
        let pool = Pool::new(transport.inner.context.config.connector.clone());
        LogSampler { transport, pool }
    }

    /// A sample of the entries in `range`, which is empty if the member gives none. `None` if the
    /// request has failed and is worth repeating.
    pub async fn request(&self, of: &Member, range: RangeInclusive<u64>) -> Option<LogSample> {
        let body = Bytes::from([*range.start(), *range.end()].map(u64::to_be_bytes).concat());
        for url in self.pool.by_preference(&of.peer_urls) {
            let headers = self.transport.headers_for(MemberId(of.id));
            match self.pool.post_with(&url, PATH, headers, body.clone(), TIMEOUT).await {
                Ok((StatusCode::OK, body)) => return LogSample::decode(&body),
                Ok((StatusCode::NOT_FOUND, _)) => return Some(LogSample::default()),
                Ok(_) | Err(_) => {}
            }
        }
        None
    }
}

/// The endpoint. `sample` reads the local log, and may block; `None` has the peer ask again.
pub fn router(
    transport: Transport,
    sample: impl Fn(RangeInclusive<u64>) -> Option<LogSample> + Clone + Send + Sync + 'static,
) -> Router {
    let reading = Arc::new(Semaphore::new(READING_MAX));
    let respond = move |headers: HeaderMap, mut body: Bytes| async move {
        transport.calling_member(&headers).ok_or(StatusCode::FORBIDDEN)?;
        let mut index = || body.try_get_u64().map_err(|_| StatusCode::BAD_REQUEST);
        let range = index()?..=index()?;
        let permit = reading.try_acquire_owned().map_err(|_| StatusCode::TOO_MANY_REQUESTS)?;
        let read = threads::blocking(move || {
            let _permit = permit;
            sample(range).as_ref().map(LogSample::encode)
        });
        read.await.ok().flatten().ok_or(StatusCode::SERVICE_UNAVAILABLE)
    };
    Router::new().route(PATH, post(respond)).layer(DefaultBodyLimit::max(REQUEST_BYTES))
}
