//! The keep-alive connections to one peer, which its pipeline and its probe share, as in etcd
//! (v3.5.17 `rafthttp/transport.go` pipelineRt).
//!
//! The pipeline carries all messages while a stream is broken. A dial may then need a slow name
//! lookup, or fail with the name servers. The probe has left a connection open for that case.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::super::client::{Connection, dial_keep_alive, timed_out};
use super::super::{Config, PROBE_INTERVAL};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::url::Url;
use rusd_transport::tls::Connector;

/// A connection that was idle for longer is not used, since it may have broken unnoticed.
const IDLE_MAX: Duration = PROBE_INTERVAL.saturating_add(Duration::from_secs(2));

/// At most one connection for each worker of the pipeline, and one for the probe.
#[derive(Default)]
pub(super) struct Connections {
    /// With their URL and their last use, the newest at the end.
    idle: Mutex<Vec<(Url, Instant, Connection)>>,
    in_use: AtomicUsize,
    released: Notify,
}

/// A connection in use. Dropping it closes the connection.
pub(super) struct Checkout<'a> {
    pool: &'a Connections,
    connector: &'a Connector,
    url: &'a Url,
    connection: Option<Connection>,
}

impl Connections {
    /// Sends `request` once, and waits up to `wait` for the head of the response. It is never
    /// repeated: a forwarded proposal that has arrived would be applied twice.
    pub(super) async fn send<'a>(
        &'a self,
        config: &'a Config,
        url: &'a Url,
        request: Request<Full<Bytes>>,
        wait: Duration,
    ) -> io::Result<(Response<Incoming>, Checkout<'a>)> {
        let connection = self.get(config, url).await?;
        self.in_use.fetch_add(1, Ordering::SeqCst);
        let mut checkout =
            Checkout { pool: self, connector: &config.connector, url, connection: None };
        let sender = &mut checkout.connection.insert(connection).sender;
        let response = timeout(wait, async {
            sender.ready().await?;
            sender.send_request(request).await
        });
        let response = response.await.map_err(|_| timed_out("request"))?;
        Ok((response.map_err(io::Error::other)?, checkout))
    }

    /// An idle connection, else a new one, else one that is released within the dial timeout.
    async fn get(&self, config: &Config, url: &Url) -> io::Result<Connection> {
        if let Some(connection) = self.take_idle(url) {
            return Ok(connection);
        }
        let error =
            match dial_keep_alive(&config.request_connector(), url, config.dial_timeout).await {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };
        let released = timeout(config.dial_timeout, async {
            loop {
                let released = self.released.notified();
                let is_any_in_use = self.in_use.load(Ordering::SeqCst) > 0;
                match self.take_idle(url) {
                    None if is_any_in_use => released.await,
                    idle => return idle,
                }
            }
        });
        released.await.ok().flatten().ok_or(error)
    }

    fn take_idle(&self, url: &Url) -> Option<Connection> {
        let (mut idle, now) = (self.idle.lock(), SystemClock.now());
        idle.retain(|(to, used, connection)| {
            to == url && now - *used < IDLE_MAX && !connection.sender.is_closed()
        });
        idle.pop().map(|(_, _, connection)| connection)
    }
}

impl Checkout<'_> {
    /// Keeps the connection for the next request. The response must have been read to its end.
    pub(super) fn keep(mut self) {
        self.connector.confirm_addresses(self.url);
        let kept = self.connection.take().map(|it| (self.url.clone(), SystemClock.now(), it));
        self.pool.idle.lock().extend(kept);
    }
}

impl Drop for Checkout<'_> {
    fn drop(&mut self) {
        self.pool.in_use.fetch_sub(1, Ordering::SeqCst);
        self.pool.released.notify_waiters();
    }
}
