//! Questions to peers over connections that are kept for the next question: a lease is renewed
//! again and again, and a TLS handshake costs more than the rest.

mod address;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::client::{
    ANSWER_BYTES_MAX, Connection, dial_keep_alive, handshake_within, read_all, request, timed_out,
};
use address::Address;
pub use address::Priority;
use rusd_base::url::Url;
use rusd_transport::tls::Connector;

/// Clones share the connections.
#[derive(Clone)]
pub struct Pool {
    connector: Connector,
    /// By URL: those that are in use, or were lately.
    addresses: Arc<Mutex<HashMap<String, Arc<Address>>>>,
    priority: Priority,
}

impl Pool {
    /// Without connections yet.
    pub fn new(connector: Connector) -> Pool {
        Pool { connector, addresses: Arc::default(), priority: Priority::Normal }
    }

    /// A clone whose requests have this priority.
    pub fn with_priority(&self, priority: Priority) -> Pool {
        Pool { priority, ..self.clone() }
    }

    fn address(&self, url: &Url) -> Arc<Address> {
        let (mut addresses, url) = (self.addresses.lock(), url.to_string());
        if let Some(address) = addresses.get(&url) {
            return Arc::clone(address);
        }
        // Members come and go, and nobody asks the old ones again.
        addresses.retain(|_, address| Arc::strong_count(address) > 1 || address.sweep());
        Arc::clone(addresses.entry(url).or_insert(Arc::new(Address::new())))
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
        let turn = timeout(wait, address.admit(self.priority)).await;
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
                let dial = || {
                    let (connector, url) = (handshake_within(&self.connector, wait), url.clone());
                    async move { dial_keep_alive(&connector, &url, wait).await }
                };
                let mut connection = address.connect(self.priority, dial).await?;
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
