//! One member: a connection that is made anew whenever it is lost, and calls over it.

use super::Sender;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::in_go;
use rusd_base::url::Url;
use rusd_transport::tls::Connector;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// First and longest pause between two attempts to connect. A member that starts again is back
/// soon, and an attempt costs little.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// How long other members are preferred to one that has rejected a call for its state. Its next
/// connection is slow to open, and a call should not wait for that.
const AVOIDANCE: Duration = Duration::from_secs(2);
/// Bytes of answers that wait on one stream for a client that reads slowly.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// HTTP/2's largest window: with a smaller one, some slow clients would hold up all others.
const CONNECTION_WINDOW_BYTES: u32 = i32::MAX as u32;

/// How members are connected to.
#[derive(Clone, Debug)]
pub struct Dialer {
    /// With the TLS that `https` asks for.
    pub connector: Connector,
    /// Endpoints without a scheme have TLS.
    pub is_tls: bool,
    /// `--dial-keepalive-time` and `--dial-keepalive-timeout`, if pings are wanted.
    pub keepalive: Option<(Duration, Duration)>,
    /// `--permit-without-stream`.
    pub pings_when_idle: bool,
}

enum Link {
    Connecting,
    Up(Sender),
    /// Why not.
    Down(String),
}

/// See the module. Its connection is not made again once this is dropped; calls on their way go on.
pub(super) struct Member {
    /// As it was given.
    pub endpoint: String,
    pub url: Url,
    state: Arc<Mutex<Link>>,
    avoided_until: Mutex<Option<Instant>>,
    keeper: AbortHandle,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

impl Member {
    /// Connects from now on; `changed` is told when the connection comes or goes.
    pub fn start(endpoint: String, dialer: &Dialer, changed: &watch::Sender<()>) -> Member {
        let url = address(&endpoint, dialer.is_tls);
        let state = Arc::new(Mutex::new(Link::Connecting));
        let keeping = keep(url.clone(), dialer.clone(), state.clone(), changed.clone());
        let keeper = tokio::spawn(keeping).abort_handle();
        Member { endpoint, url, state, avoided_until: Mutex::default(), keeper }
    }

    /// Makes it the last choice for [`AVOIDANCE`].
    pub fn avoid(&self) {
        *self.avoided_until.lock() = Some(SystemClock.now() + AVOIDANCE);
    }

    pub fn is_avoided(&self) -> bool {
        self.avoided_until.lock().is_some_and(|until| SystemClock.now() < until)
    }

    /// The way to it, if there is one.
    pub fn sender(&self) -> Option<Sender> {
        match &*self.state.lock() {
            Link::Up(sender) if !sender.is_closed() => Some(sender.clone()),
            _ => None,
        }
    }

    /// Why there is none, if that is known.
    pub fn failure(&self) -> Option<String> {
        match &*self.state.lock() {
            Link::Down(why) => Some(why.clone()),
            _ => None,
        }
    }
}

/// etcd's clients take `host:port` too, and use TLS then if they have been told any of it (etcd
/// v3.5.17 `client/v3/internal/endpoint/endpoint.go`).
fn address(endpoint: &str, is_tls: bool) -> Url {
    let (scheme, rest) = match endpoint.split_once("://") {
        Some(split) => split,
        None => match endpoint.split_once(':') {
            Some(("unix", path)) => ("unix", path),
            Some(("unixs", path)) => ("unixs", path),
            _ => ("", endpoint),
        },
    };
    let scheme = match scheme {
        "http" | "https" | "unixs" => scheme,
        "unix" if is_tls => "unixs",
        "unix" => "unix",
        _ if is_tls => "https",
        _ => "http",
    };
    let end = if scheme.starts_with("unix") { None } else { rest.find('/') };
    let host = &rest[..end.unwrap_or(rest.len())];
    Url { scheme: scheme.to_owned(), host: host.to_owned(), path: String::new() }
}

async fn keep(url: Url, dialer: Dialer, state: Arc<Mutex<Link>>, changed: watch::Sender<()>) {
    let mut pause = PAUSE.0;
    let mut is_known = false;
    loop {
        let why = match connect(&url, &dialer).await {
            Ok((sender, connection)) => {
                tracing::debug!(endpoint = %url, "connected to a member");
                *state.lock() = Link::Up(sender);
                changed.send_replace(());
                (pause, is_known) = (PAUSE.0, false);
                // Apart from this task, whose end is not that of the calls on their way.
                match tokio::spawn(connection).await {
                    Ok(Err(error)) => error.to_string(),
                    _ => "the connection was closed".to_owned(),
                }
            }
            Err(error) => format!("dial tcp {}: {}", url.host, in_go(&error)),
        };
        if !is_known {
            tracing::warn!(endpoint = %url, error = why, "no connection to a member");
            is_known = true;
        }
        *state.lock() = Link::Down(why);
        changed.send_replace(());
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

async fn connect(
    url: &Url,
    dialer: &Dialer,
) -> io::Result<(Sender, impl Future<Output = hyper::Result<()>> + Send + use<>)> {
    let io = dialer.connector.connect(url).await?;
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    if let Some((interval, timeout)) = dialer.keepalive {
        http.keep_alive_interval(interval)
            .keep_alive_timeout(timeout)
            .keep_alive_while_idle(dialer.pings_when_idle);
    }
    http.handshake(TokioIo::new(io)).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_of_every_kind() {
        for (endpoint, is_tls, url) in [
            ("127.0.0.1:2379", false, "http://127.0.0.1:2379"),
            ("127.0.0.1:2379", true, "https://127.0.0.1:2379"),
            ("http://a:1", true, "http://a:1"),
            ("https://a:1/", false, "https://a:1"),
            ("[::1]:2379", false, "http://[::1]:2379"),
            ("unix://localhost:20001", false, "unix://localhost:20001"),
            ("unix:/run/etcd", true, "unixs:///run/etcd"),
            ("unixs:a.sock", false, "unixs://a.sock"),
        ] {
            assert_eq!(address(endpoint, is_tls).to_string(), url, "{endpoint}");
        }
    }
}
