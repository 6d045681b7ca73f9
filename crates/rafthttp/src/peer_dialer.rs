//! Dials that replace the keep-alive connections to a peer, also while DNS is down.
//!
//! DEVIATION: etcd looks the name up for every dial, and gets through such a time on its idle
//! connections. rusd notices a reset sooner, so it may lose those to the same cause.

use crate::client::Connection;
use parking_lot::Mutex;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::url::Url;
use rusd_transport::tls::Connector;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long after a peer's last response its addresses stand in for a failed lookup. Kubernetes'
/// DNS caches a pod's address for as long.
const STALE_MAX: Duration = Duration::from_secs(30);

/// Connects to one peer, and remembers the last successful lookup of its name.
#[derive(Default)]
pub(crate) struct PeerDialer(Mutex<Option<Lookup>>);

struct Lookup {
    url: Url,
    addresses: Vec<SocketAddr>,
    /// When DNS gave them, or the peer last responded.
    confirmed_at: Instant,
}

impl PeerDialer {
    /// Looks up the name, and then connects within `wait`.
    pub(crate) async fn dial(
        &self,
        connector: &Connector,
        url: &Url,
        wait: Duration,
    ) -> io::Result<Connection> {
        let addresses = self.addresses(url, connector.lookup(url).await, SystemClock.now())?;
        Connection::over(connector.connect_to(url, addresses, wait).await?).await
    }

    /// Records a successful response at `url`.
    pub(crate) fn confirm(&self, url: &Url, now: Instant) {
        if let Some(last) = self.0.lock().as_mut().filter(|last| last.url == *url) {
            last.confirmed_at = now;
        }
    }

    fn addresses(
        &self,
        url: &Url,
        found: io::Result<Vec<SocketAddr>>,
        now: Instant,
    ) -> io::Result<Vec<SocketAddr>> {
        let mut last = self.0.lock();
        if let Ok(addresses) = &found {
            *last =
                Some(Lookup { url: url.clone(), addresses: addresses.clone(), confirmed_at: now });
        }
        let recent = last.as_ref().filter(|it| it.url == *url && now - it.confirmed_at < STALE_MAX);
        recent.map_or(found, |recent| Ok(recent.addresses.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_addresses_of_the_same_url_replace_a_failed_lookup() {
        let [url, other] = ["http://m1:2380", "http://m2:2380"].map(|it| Url::parse(it).unwrap());
        let (dialer, start) = (PeerDialer::default(), SystemClock.now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let without_dns = |url, seconds| {
            dialer.addresses(url, Err(io::ErrorKind::NotFound.into()), at(seconds)).ok()
        };
        assert_eq!(without_dns(&url, 0), None);
        for host in [1, 2] {
            let found = vec![SocketAddr::from(([127, 0, 0, host], 2380))];
            assert_eq!(dialer.addresses(&url, Ok(found.clone()), start).unwrap(), found);
            assert_eq!(without_dns(&url, 29), Some(found));
        }
        assert_eq!(without_dns(&other, 1), None);
        dialer.confirm(&url, at(20));
        dialer.confirm(&other, at(40));
        assert!(without_dns(&url, 49).is_some());
        assert_eq!(without_dns(&url, 50), None);
    }
}
