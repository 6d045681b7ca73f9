//! Questions to peers over connections that are kept for the next question: a lease is renewed
//! again and again, and a TLS handshake costs more than the rest.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::timeout;

use super::client::{
    ANSWER_BYTES_MAX, Connection, dial_keep_alive, handshake_within, read_all, request, timed_out,
};
use rusd_base::url::Url;
use rusd_transport::tls::Connector;

/// Questions that one address is asked at once, each on a connection of its own; others wait. A
/// thousand clients that renew their leases here must not dial the leader a thousand times.
const AT_ONCE_MAX: usize = 64;
/// Dials to one address that go on if their caller leaves. Further ones end with their caller.
const DETACHED_DIALS_MAX: usize = 64;
/// An unused connection is closed after this long, at the next question to its address.
const IDLE_TIME: Duration = Duration::from_secs(30);

struct Address {
    turns: Semaphore,
    detached_dials: Arc<Semaphore>,
    /// Whether the last request to it got a response.
    has_responded: AtomicBool,
    /// The one used last at the end.
    idle: Mutex<Vec<(Instant, Connection)>>,
    /// Wakes a caller that is dialing when a connection becomes idle.
    became_idle: Notify,
}

/// Clones share the connections.
#[derive(Clone)]
pub struct Pool {
    connector: Connector,
    /// By URL: those that are in use, or were lately.
    addresses: Arc<Mutex<HashMap<String, Arc<Address>>>>,
}

impl Pool {
    /// Without connections yet.
    pub fn new(connector: Connector) -> Pool {
        Pool { connector, addresses: Arc::default() }
    }

    fn address(&self, url: &Url) -> Arc<Address> {
        let (mut addresses, url) = (self.addresses.lock(), url.to_string());
        if let Some(address) = addresses.get(&url) {
            return Arc::clone(address);
        }
        // Members come and go, and nobody asks the old ones again.
        addresses.retain(|_, address| Arc::strong_count(address) > 1 || address.sweep());
        let address = Address {
            turns: Semaphore::new(AT_ONCE_MAX),
            detached_dials: Arc::new(Semaphore::new(DETACHED_DIALS_MAX)),
            has_responded: false.into(),
            idle: Mutex::default(),
            became_idle: Notify::new(),
        };
        Arc::clone(addresses.entry(url).or_insert(Arc::new(address)))
    }

    /// A member's valid peer URLs, first those that responded last time. One that is never reached
    /// would otherwise cost each request a timeout.
    pub(crate) fn by_preference(&self, urls: &[String]) -> Vec<Url> {
        let (mut urls, addresses) = (Vec::from_iter(super::parsed(urls)), self.addresses.lock());
        let works = |address: &Arc<Address>| address.has_responded.load(Ordering::Relaxed);
        urls.sort_by_cached_key(|url| !addresses.get(&url.to_string()).is_some_and(works));
        urls
    }

    /// Lets other URLs go first until this one responds.
    pub(crate) fn mark_silent(&self, url: &Url) {
        self.address(url).has_responded.store(false, Ordering::Relaxed);
    }

    /// Posts `body` to `path` and returns the whole answer; `wait` bounds each of turn, dial,
    /// handshake, head and body. The question may be asked twice, if a kept connection turns out to
    /// be closed.
    pub async fn post(
        &self,
        url: &Url,
        path: &str,
        content_type: &'static str,
        body: Bytes,
        wait: Duration,
    ) -> io::Result<(StatusCode, Bytes)> {
        let kind = HeaderValue::from_static(content_type);
        let headers = HeaderMap::from_iter([(http::header::CONTENT_TYPE, kind)]);
        self.post_with(url, path, headers, body, wait).await
    }

    /// The same with headers of the caller's.
    pub async fn post_with(
        &self,
        url: &Url,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
        wait: Duration,
    ) -> io::Result<(StatusCode, Bytes)> {
        let question = || request(Method::POST, url, path, headers.clone(), body.clone());
        let address = self.address(url);
        let response = self.exchange(&address, url, question, wait).await;
        address.has_responded.store(response.is_ok(), Ordering::Relaxed);
        response
    }

    async fn exchange(
        &self,
        address: &Arc<Address>,
        url: &Url,
        question: impl Fn() -> io::Result<Request<Full<Bytes>>>,
        wait: Duration,
    ) -> io::Result<(StatusCode, Bytes)> {
        let turn = timeout(wait, address.turns.acquire()).await;
        let _turn = turn.map_err(|_| timed_out("turn"))?;
        let mut kept = None;
        while kept.is_none()
            && let Some(mut connection) = address.take()
        {
            match ask(&mut connection, question()?, wait).await {
                Ok(answer) => kept = Some((answer, connection)),
                // The peer is there and silent: others would wait as long.
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
                Err(_) => {}
            }
        }
        let (answer, connection) = match kept {
            Some(kept) => kept,
            None => {
                let (connector, url) = (handshake_within(&self.connector, wait), url.clone());
                let dial = async move { dial_keep_alive(&connector, &url, wait).await };
                let mut connection = address.connect(dial).await?;
                (ask(&mut connection, question()?, wait).await?, connection)
            }
        };
        let status = answer.status();
        let body = read_all(answer.into_body(), ANSWER_BYTES_MAX, wait).await?;
        if status.is_success() {
            self.connector.confirm_addresses(url);
        }
        address.keep(connection);
        Ok((status, body))
    }
}

impl Address {
    /// Returns the connection that `dial` makes, or one that becomes idle before. A dial that is no
    /// longer awaited goes on, and its connection is kept, as in Go's `http.Transport`. A dial
    /// takes several round trips: callers with a deadline of one or two would never finish any.
    async fn connect(
        self: &Arc<Self>,
        dial: impl Future<Output = io::Result<Connection>> + Send + 'static,
    ) -> io::Result<Connection> {
        let dialed = async {
            let Ok(permit) = self.detached_dials.clone().try_acquire_owned() else {
                return dial.await;
            };
            let ((sender, receiver), address) = (oneshot::channel(), self.clone());
            tokio::spawn(async move {
                if let Err(Ok(connection)) = sender.send(dial.await) {
                    address.keep(connection);
                }
                drop(permit);
            });
            receiver.await.map_err(io::Error::other)?
        };
        let mut dialed = std::pin::pin!(dialed);
        loop {
            tokio::select! {
                biased;
                result = &mut dialed => return result,
                () = self.became_idle.notified() => {}
            }
            if let Some(connection) = self.take() {
                return Ok(connection);
            }
        }
    }

    fn take(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        while let Some((_, connection)) = idle.pop() {
            if !connection.sender.is_closed() {
                return Some(connection);
            }
        }
        None
    }

    fn keep(&self, connection: Connection) {
        self.sweep();
        self.idle.lock().push((Instant::now(), connection));
        self.became_idle.notify_one();
    }

    /// Closes connections that were not used for long. Whether there are others.
    fn sweep(&self) -> bool {
        let mut idle = self.idle.lock();
        idle.retain(|(since, _)| since.elapsed() < IDLE_TIME);
        !idle.is_empty()
    }
}

/// Sends a question and waits for the head of its answer.
async fn ask(
    connection: &mut Connection,
    question: Request<Full<Bytes>>,
    wait: Duration,
) -> io::Result<Response<Incoming>> {
    let answer = async {
        connection.sender.ready().await?;
        connection.sender.send_request(question).await
    };
    timeout(wait, answer).await.map_err(|_| timed_out("request"))?.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{plain, tcp};
    use futures_util::FutureExt as _;

    #[test]
    fn addresses_that_nobody_asks_any_more_are_forgotten() {
        let pool = Pool::new(plain());
        let _in_use = pool.address(&tcp(([127, 0, 0, 1], 1).into()));
        for port in 2..9 {
            pool.address(&tcp(([127, 0, 0, 1], port).into()));
        }
        assert_eq!(pool.addresses.lock().len(), 2, "the one in use and the last");
    }

    #[tokio::test]
    async fn a_cancelled_callers_dial_serves_the_next_caller() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = tcp(listener.local_addr().unwrap());
        let address = Pool::new(plain()).address(&url);
        let (release, released) = oneshot::channel();
        let slow_dial = async move {
            released.await.unwrap();
            dial_keep_alive(&plain(), &url, Duration::from_secs(30)).await
        };
        assert!(address.connect(slow_dial).now_or_never().is_none());

        let mut next = Box::pin(address.connect(std::future::pending()));
        assert!(next.as_mut().now_or_never().is_none());
        release.send(()).expect("the first dial goes on");
        timeout(Duration::from_secs(30), next).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn dials_beyond_the_bound_end_with_their_callers() {
        let address = Pool::new(plain()).address(&tcp(([127, 0, 0, 1], 1).into()));
        let running = Arc::new(());
        for _ in 0..2 * DETACHED_DIALS_MAX {
            let running = running.clone();
            let dial = async move {
                let _running = running;
                std::future::pending().await
            };
            assert!(address.connect(dial).now_or_never().is_none());
        }
        assert_eq!(Arc::strong_count(&running) - 1, DETACHED_DIALS_MAX);
        let refused = address.connect(async { Err(io::ErrorKind::ConnectionRefused.into()) }).await;
        assert_eq!(refused.err().unwrap().kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test]
    async fn a_renewal_waits_for_a_slow_leader() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = tcp(listener.local_addr().unwrap()).to_string();
        let slow = axum::Router::new().fallback(|| tokio::time::sleep(Duration::from_secs(3)));
        let server = tokio::spawn(async { axum::serve(listener, slow).await });
        assert_eq!(Pool::new(plain()).renew(&[url], 7).await, Ok(0));
        server.abort();
    }

    #[tokio::test]
    async fn the_url_that_responded_last_is_tried_first() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = [&silent, &listener].map(|it| tcp(it.local_addr().unwrap()));
        let server = tokio::spawn(async { axum::serve(listener, axum::Router::new()).await });
        let (pool, texts) = (Pool::new(plain()), urls.each_ref().map(ToString::to_string));
        pool.address(&urls[0]).has_responded.store(true, Ordering::Relaxed);
        assert_eq!(pool.by_preference(&texts), urls);
        assert_eq!(pool.renew(&texts, 7).await, Err(rusd_base::error::Error::LeaseNotFound));
        assert_eq!(pool.by_preference(&texts), [urls[1].clone(), urls[0].clone()]);
        server.abort();
    }
}
