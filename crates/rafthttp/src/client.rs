//! One HTTP/1.1 request to a peer, and the questions members ask each other outside raft.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Incoming};
use serde::Deserialize;
use tokio::time::timeout;

use super::TLS_HANDSHAKE_TIMEOUT;
use rusd_base::ids::ClusterId;
use rusd_base::url::Url;
use rusd_cluster::members::Member;
use rusd_transport::client::Client;
use rusd_transport::tls::Connector;

/// Largest answer of a peer to a plain question: a member list or a lease's keys.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Deserialize)]
struct Versions {
    etcdserver: String,
    etcdcluster: String,
}

pub(super) type Connection = Client<Full<Bytes>>;

pub(super) fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out"))
}

/// Builds a request for `url`'s host. The path of the URL itself is not used, as in etcd.
pub(super) fn request(
    method: Method,
    url: &Url,
    path: &str,
    headers: HeaderMap,
    body: Bytes,
) -> io::Result<Request<Full<Bytes>>> {
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(http::header::HOST, url.host.as_str())
        .body(Full::new(body))
        .map_err(io::Error::other)?;
    request.headers_mut().extend(headers);
    Ok(request)
}

/// `connector`, with `wait` for the TLS handshake alone, up to [`TLS_HANDSHAKE_TIMEOUT`].
pub(super) fn handshake_within(connector: &Connector, wait: Duration) -> Connector {
    connector.clone().with_handshake_timeout(wait.min(TLS_HANDSHAKE_TIMEOUT))
}

/// Looks up the name, and then connects within `wait`.
pub(super) async fn dial<B>(
    connector: &Connector,
    url: &Url,
    wait: Duration,
) -> io::Result<Client<B>>
where
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    Client::over(connector.connect_within(url, wait).await?).await
}

/// As [`dial`], but to the peer's last addresses if the lookup fails. This is for keep-alive
/// connections, on which etcd gets through a time without DNS.
pub(super) async fn dial_keep_alive(
    connector: &Connector,
    url: &Url,
    wait: Duration,
) -> io::Result<Connection> {
    let found = connector.lookup(url).await;
    let addresses = found.or_else(|error| connector.last_addresses(url).ok_or(error))?;
    Connection::over(connector.connect_to(url, addresses, wait).await?).await
}

/// Connects within `wait` and sends `request`; the answer's head must come within `answer`. Its
/// body can be read for as long as there is the connection.
pub(super) async fn exchange(
    connector: &Connector,
    url: &Url,
    request: Request<Full<Bytes>>,
    wait: Duration,
    answer: Duration,
) -> io::Result<(Response<Incoming>, Connection)> {
    let mut client = dial(connector, url, wait).await?;
    let response = timeout(answer, client.sender.send_request(request)).await;
    let response = response.map_err(|_| timed_out("request"))?.map_err(io::Error::other)?;
    Ok((response, client))
}

/// The whole body, at most `limit` bytes, within `wait`.
pub(super) async fn read_all(body: Incoming, limit: usize, wait: Duration) -> io::Result<Bytes> {
    let whole = timeout(wait, Limited::new(body, limit).collect()).await;
    Ok(whole.map_err(|_| timed_out("response"))?.map_err(io::Error::other)?.to_bytes())
}

pub(super) async fn get(
    connector: &Connector,
    url: &Url,
    path: &str,
    wait: Duration,
) -> io::Result<(HeaderMap, Bytes)> {
    let request = request(Method::GET, url, path, HeaderMap::new(), Bytes::new())?;
    let (response, _connection) = exchange(connector, url, request, wait, wait).await?;
    let (head, body) = response.into_parts();
    Ok((head.headers, read_all(body, ANSWER_BYTES_MAX, wait).await?))
}

/// What the first URL answers that `read` makes sense of.
pub(super) async fn first<T>(
    connector: &Connector,
    urls: &[Url],
    path: &str,
    wait: Duration,
    read: impl Fn(&[u8]) -> io::Result<T>,
) -> io::Result<T> {
    let connector = &handshake_within(connector, TLS_HANDSHAKE_TIMEOUT);
    let mut error = io::Error::other("member has no peer URL");
    for url in urls {
        match get(connector, url, path, wait).await.and_then(|(_, body)| read(&body)) {
            Ok(found) => return Ok(found),
            Err(failure) => error = failure,
        }
    }
    Err(error)
}

/// Asks the first URL that answers for its `/version`: server version and cluster version.
pub async fn get_version(
    connector: &Connector,
    urls: &[Url],
    wait: Duration,
) -> io::Result<(String, String)> {
    let read = |body: &[u8]| serde_json::from_slice::<Versions>(body).map_err(io::Error::from);
    let versions = first(connector, urls, "/version", wait, read).await?;
    Ok((versions.etcdserver, versions.etcdcluster))
}

/// Asks the first URL that answers whether its cluster is under way to an older version.
pub async fn get_downgrade_enabled(
    connector: &Connector,
    urls: &[Url],
    wait: Duration,
) -> io::Result<bool> {
    let odd = || io::Error::other("an answer that is neither true nor false");
    let read = |body: &[u8]| std::str::from_utf8(body).ok().and_then(|text| text.parse().ok());
    first(connector, urls, "/downgrade/enabled", wait, |body| read(body).ok_or_else(odd)).await
}

/// Asks the first URL that answers for its cluster's id and members.
pub async fn get_members(
    connector: &Connector,
    urls: &[Url],
    wait: Duration,
) -> io::Result<(ClusterId, Vec<Member>)> {
    let connector = &handshake_within(connector, wait);
    for url in urls {
        let got = get(connector, url, "/members", wait).await.and_then(|(headers, body)| {
            let members: Vec<Member> = serde_json::from_slice(&body)?;
            let id = headers.get("X-Etcd-Cluster-ID").and_then(|id| id.to_str().ok());
            let id = id.and_then(|id| u64::from_str_radix(id, 16).ok());
            Ok((ClusterId(id.ok_or_else(|| io::Error::other("no cluster id"))?), members))
        });
        match got {
            Ok((_, members)) if members.is_empty() => {
                let text = "failed to get raft cluster member(s) from the given URLs";
                return Err(io::Error::other(text));
            }
            Ok(found) => return Ok(found),
            Err(error) => tracing::debug!(%error, address = %url, "failed to get cluster response"),
        }
    }
    Err(io::Error::other("could not retrieve cluster information from the given URLs"))
}
