//! What rusd members ask each other about their stores: the digests of applied entries, and a whole
//! store. Both are POSTs of big-endian indexes; an etcd answers them with 404.
//!
//! A store is given only after a call back to the requester's registered peer URL has confirmed the
//! request's random token. Member IDs alone are no secret.

use super::client::{exchange, request};
use super::receive::{Inflow, blocking};
use super::snapshot_stream::{self, CHUNKS_MAX};
use super::{HashError, Pool, Transport, get_hash_kv, wire};
use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::response::Response;
use axum::routing::post;
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_cluster::members::Member;
use rusd_mvcc::corrupt::PeerHash;
use rusd_state::apply::digest;
use rusd_state::consistency::digest_log::DigestRange;
use rusd_state::consistency::digests::DigestResponse;
use rusd_storage::image::Image;
use rusd_storage::snap::Received;
use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

pub use rusd_state::repair::FetchError as NotFetched;

const MARKS: &str = "/rusd/marks";
const STORE: &str = "/rusd/store";
const CONFIRM: &str = "/rusd/store/confirm";
/// By which the sender applies entries.
const X_APPLY_VERSION: HeaderName = HeaderName::from_static("x-rusd-rules");
/// 128 random bits in hexadecimal, new for each request for a store.
const X_TOKEN: HeaderName = HeaderName::from_static("x-rusd-token");
/// Two indexes, or a token.
const QUESTION_BYTES_MAX: usize = 32;
/// For each step of a question about marks.
const MARKS_WAIT: Duration = Duration::from_secs(2);
/// A member reads its store through before it offers it.
const OFFER_WAIT: Duration = Duration::from_secs(120);
/// Stores that are given at once.
const GIVING_MAX: usize = 2;
/// What a store that is fetched leaves of the disk at least: two segments of the log.
const ROOM_LEFT_BYTES_MIN: u64 = 128 * 1000 * 1000;

/// What another member wants of this one's store.
pub enum Asked {
    /// What these entries have done to it.
    Marks(Range<u64>, oneshot::Sender<DigestResponse>),
    /// All of it, if it is sound and has the entry at this index. No answer is a refusal.
    Store(u64, oneshot::Sender<Box<dyn Image>>),
}

/// A store that is looked through and synced.
#[derive(Debug)]
pub struct Fetched {
    pub file: Received,
    /// Of the newest entry that it has.
    pub index: u64,
    pub donor: MemberId,
}

fn apply_version() -> String {
    format!("{} {} {}", env!("CARGO_PKG_VERSION"), digest::RULES, release::name())
}

/// Asks other members.
pub struct Stores {
    transport: Transport,
    pool: Pool,
    /// Donor and token of the request for a store that is under way. A mutex, since the fetching
    /// task sets it and the peer port's handler takes it.
    pending: Mutex<Option<(MemberId, String)>>,
}

impl Stores {
    pub fn new(transport: Transport) -> Stores {
        let pool = Pool::new(transport.inner.context.config.connector.clone());
        Stores { transport, pool, pending: Mutex::default() }
    }

    /// Where questions are to be asked.
    pub fn runtime(&self) -> &Handle {
        &self.transport.inner.context.runtime
    }

    /// Whether raft's messages get to a member.
    pub fn reaches(&self, id: MemberId) -> bool {
        self.transport.active_since(id).is_some()
    }

    fn headers(&self, to: &Member) -> HeaderMap {
        let mut headers = self.transport.headers_for(MemberId(to.id));
        headers.extend(
            HeaderValue::from_str(&apply_version()).ok().map(|value| (X_APPLY_VERSION, value)),
        );
        headers
    }

    /// A member's HashKV at `revision` (0: its newest), from the first of its URLs that answers.
    pub async fn hash_kv(&self, of: &Member, revision: i64) -> Result<PeerHash, HashError> {
        let config = &self.transport.inner.context.config;
        let mut hash = Err(HashError::Other("it has no URL".to_owned()));
        for url in &of.peer_urls {
            hash = get_hash_kv(&config.connector, url, config.cluster, revision, OFFER_WAIT).await;
            if !matches!(hash, Err(HashError::Other(_))) {
                break;
            }
        }
        hash
    }

    /// Whether the member at the registered peer URLs of `id` has sent a request with this token.
    async fn is_confirmed(&self, id: MemberId, token: Bytes) -> bool {
        for url in self.transport.peer(id).map(|peer| peer.urls()).unwrap_or_default() {
            let headers = self.transport.headers_for(id);
            let response = self.pool.post_with(&url, CONFIRM, headers, token.clone(), MARKS_WAIT);
            if matches!(response.await, Ok((StatusCode::NO_CONTENT, _))) {
                return true;
            }
        }
        false
    }

    /// What these entries have done on a member; `None` if it does not answer.
    pub async fn marks(&self, of: &Member, wanted: Range<u64>) -> Option<DigestResponse> {
        let question = Bytes::from([wanted.start, wanted.end].map(u64::to_be_bytes).concat());
        for url in self.pool.by_preference(&of.peer_urls) {
            match self
                .pool
                .post_with(&url, MARKS, self.headers(of), question.clone(), MARKS_WAIT)
                .await
            {
                Ok((StatusCode::OK, body)) => {
                    return DigestRange::decode(&body).map(DigestResponse::Marks);
                }
                Ok((StatusCode::GONE, _)) => return Some(DigestResponse::NoStore),
                Ok((StatusCode::NOT_FOUND, _)) => return Some(DigestResponse::Foreign),
                Ok(_) | Err(_) => {}
            }
        }
        None
    }

    /// Gets a member's store that has the entry at `index_min`. `offered` is called when that
    /// member has found all of it readable, and there is room for it here.
    pub async fn fetch(
        &self,
        of: &Member,
        index_min: u64,
        offered: impl FnOnce(),
    ) -> Result<Fetched, NotFetched> {
        let config = &self.transport.inner.context.config;
        let donor = MemberId(of.id);
        let mut refusal = "it has no URL".to_owned();
        for url in self.pool.by_preference(&of.peer_urls) {
            let token = ring::rand::generate(&SystemRandom::new());
            let no_token = |_| NotFetched::Failed("the system has no random numbers".to_owned());
            let token = format!("{:x}", u128::from_be_bytes(token.map_err(no_token)?.expose()));
            *self.pending.lock() = Some((donor, token.clone()));
            let asked = async {
                let mut headers = self.headers(of);
                headers.insert(X_TOKEN, HeaderValue::from_str(&token).map_err(io::Error::other)?);
                let index = Bytes::copy_from_slice(&index_min.to_be_bytes());
                let request = request(Method::POST, &url, STORE, headers, index)?;
                let connector = config.request_connector();
                exchange(&connector, &url, request, config.dial_timeout, OFFER_WAIT).await
            };
            let asked = asked.await;
            *self.pending.lock() = None;
            refusal = match asked {
                Ok((answer, _connection)) if answer.status() == StatusCode::OK => {
                    let begun = self.begin(answer.headers(), index_min).await;
                    let (file, bytes) = begun.map_err(NotFetched::NoOffer)?;
                    offered();
                    let saved = self.save(Body::new(answer.into_body()), file, bytes, donor).await;
                    return saved.map_err(NotFetched::Failed);
                }
                Ok((answer, _)) if answer.status() == StatusCode::NOT_FOUND => {
                    return Err(NotFetched::Foreign);
                }
                Ok((answer, _)) => format!("it has no sound store to give ({})", answer.status()),
                Err(error) => error.to_string(),
            };
        }
        Err(NotFetched::NoOffer(refusal))
    }

    /// A file for the store that is offered, and the bytes that it is to have.
    async fn begin(&self, offer: &HeaderMap, index_min: u64) -> Result<(Received, u64), String> {
        let expected = wire::text(offer, &wire::X_BYTES).parse::<u64>();
        let expected = expected.map_err(|_| "it does not tell the size of its store")?;
        let dir = self.transport.inner.context.config.snap_dir.clone();
        let (room, file) =
            blocking(move || Received::begin(&dir, index_min).map(|file| (file.room(), file)))
                .await
                .map_err(|error| error.to_string())?;
        if room < expected.saturating_add(ROOM_LEFT_BYTES_MIN) {
            return Err(format!(
                "its store has {expected} bytes, and the disk here has {room} left"
            ));
        }
        Ok((file, expected))
    }

    async fn save(
        &self,
        body: Body,
        file: Received,
        expected: u64,
        donor: MemberId,
    ) -> Result<Fetched, String> {
        let mut inflow = Inflow { body, transport: &self.transport };
        let (file, bytes) =
            inflow.copy(BytesMut::new(), file).await.map_err(|error| error.to_string())?;
        if bytes != expected {
            return Err(format!("{bytes} of {expected} bytes came"));
        }
        let checked = blocking(move || file.check().map(|index| Fetched { file, index, donor }));
        checked.await.map_err(|error| error.to_string())
    }
}

struct ServerState {
    stores: Arc<Stores>,
    ask: Box<dyn Fn(Asked) + Send + Sync>,
    giving: Arc<Semaphore>,
}

/// The pages that answer other members by way of `ask`, which must not wait.
pub fn router(stores: Arc<Stores>, ask: impl Fn(Asked) + Send + Sync + 'static) -> Router {
    let giving = Arc::new(Semaphore::new(GIVING_MAX));
    Router::new()
        .route(MARKS, post(serve_digests))
        .route(STORE, post(give_store))
        .route(CONFIRM, post(confirm_request))
        .layer(DefaultBodyLimit::max(QUESTION_BYTES_MAX))
        .with_state(Arc::new(ServerState { stores, ask: Box::new(ask), giving }))
}

impl ServerState {
    fn admit(&self, headers: &HeaderMap) -> Result<MemberId, StatusCode> {
        self.stores.transport.calling_member(headers).ok_or(StatusCode::FORBIDDEN)
    }
}

/// Confirms a donor's call back, once, if its body is the token of the pending request.
async fn confirm_request(
    State(server): State<Arc<ServerState>>,
    headers: HeaderMap,
    token: Bytes,
) -> Result<StatusCode, StatusCode> {
    let donor = server.admit(&headers)?;
    let mut pending = server.stores.pending.lock();
    let confirmed = pending.take_if(|(to, own)| *to == donor && own.as_bytes() == token);
    confirmed.map(|_| StatusCode::NO_CONTENT).ok_or(StatusCode::GONE)
}

fn index(body: &mut Bytes) -> Result<u64, StatusCode> {
    body.try_get_u64().map_err(|_| StatusCode::BAD_REQUEST)
}

async fn serve_digests(
    State(server): State<Arc<ServerState>>,
    headers: HeaderMap,
    mut body: Bytes,
) -> Result<Bytes, StatusCode> {
    server.admit(&headers)?;
    if wire::text(&headers, &X_APPLY_VERSION) != apply_version() {
        return Err(StatusCode::NOT_FOUND);
    }
    let (reply, answer) = oneshot::channel();
    (server.ask)(Asked::Marks(index(&mut body)?..index(&mut body)?, reply));
    match answer.await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)? {
        DigestResponse::Marks(range) => Ok(range.encode()),
        DigestResponse::NoStore => Err(StatusCode::GONE),
        DigestResponse::Foreign => Err(StatusCode::NOT_FOUND),
    }
}

async fn give_store(
    State(server): State<Arc<ServerState>>,
    headers: HeaderMap,
    mut body: Bytes,
) -> Result<Response, StatusCode> {
    let to = server.admit(&headers)?;
    let index_min = index(&mut body)?;
    let token = Bytes::copy_from_slice(wire::text(&headers, &X_TOKEN).as_bytes());
    if !server.stores.is_confirmed(to, token).await {
        tracing::warn!("remote-peer-id" = %to, "refused a store to a request that is unconfirmed");
        return Err(StatusCode::FORBIDDEN);
    }
    let permit = server.giving.clone().try_acquire_owned();
    let permit = permit.map_err(|_| StatusCode::TOO_MANY_REQUESTS)?;
    let (reply, answer) = oneshot::channel();
    (server.ask)(Asked::Store(index_min, reply));
    let database = answer.await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    // The engine has told of its damage.
    let prepared = snapshot_stream::prepare(database).await;
    let (database, bytes) = prepared.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    let (chunks, stream) = mpsc::channel(CHUNKS_MAX);
    tokio::spawn(async move {
        match snapshot_stream::write_chunks(Bytes::new(), database, &chunks).await {
            Ok(()) => tracing::info!("remote-peer-id" = %to, bytes, "gave a member this store"),
            Err(error) => tracing::warn!("remote-peer-id" = %to, %error, "failed to give a store"),
        }
        drop(permit);
    });
    let mut response =
        Response::new(Body::from_stream(ReceiverStream::new(stream).map(Ok::<_, Infallible>)));
    response.headers_mut().insert(wire::X_BYTES, bytes.into());
    Ok(response)
}
