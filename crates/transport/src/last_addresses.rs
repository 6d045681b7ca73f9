//! The addresses that DNS last gave for each host, for dials while DNS is down.
//!
//! DEVIATION: etcd looks the name up for every dial, and gets through such a time on its idle
//! connections. rusd notices a reset sooner, so it may lose those to the same cause.

use parking_lot::Mutex;
use rusd_base::url::Url;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long after a host's last lookup or response its addresses are kept. Kubernetes' DNS caches
/// a pod's address for as long.
const STALE_MAX: Duration = Duration::from_secs(30);

/// The last successful lookup of each `host:port`. Every new lookup removes the expired ones.
#[derive(Debug, Default)]
pub(crate) struct LastAddresses(Mutex<HashMap<String, Lookup>>);

#[derive(Debug)]
struct Lookup {
    addresses: Vec<SocketAddr>,
    /// [`STALE_MAX`] after DNS gave them, or the host last responded.
    expires_at: Instant,
}

impl LastAddresses {
    /// Records a successful lookup.
    pub(crate) fn record(&self, url: &Url, addresses: Vec<SocketAddr>, now: Instant) {
        let mut lookups = self.0.lock();
        lookups.retain(|_, lookup| now < lookup.expires_at);
        lookups.insert(url.host.clone(), Lookup { addresses, expires_at: now + STALE_MAX });
    }

    /// Records a successful response at `url`.
    pub(crate) fn confirm(&self, url: &Url, now: Instant) {
        if let Some(lookup) = self.0.lock().get_mut(&url.host) {
            lookup.expires_at = now + STALE_MAX;
        }
    }

    /// The addresses of the URL's host, unless they have expired.
    pub(crate) fn get(&self, url: &Url, now: Instant) -> Option<Vec<SocketAddr>> {
        let lookups = self.0.lock();
        lookups.get(&url.host).filter(|it| now < it.expires_at).map(|it| it.addresses.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_base::clock::{Clock as _, SystemClock};

    #[test]
    fn only_the_recent_addresses_of_the_same_host_are_kept() {
        let [url, other] = ["http://m1:2380", "http://m2:2380"].map(|it| Url::parse(it).unwrap());
        let (last, start) = (LastAddresses::default(), SystemClock.now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(last.get(&url, start), None);
        for host in [1, 2] {
            let found = vec![SocketAddr::from(([127, 0, 0, host], 2380))];
            last.record(&url, found.clone(), start);
            assert_eq!(last.get(&url, at(29)), Some(found));
        }
        assert_eq!(last.get(&other, at(1)), None);
        last.confirm(&url, at(20));
        last.confirm(&other, at(40));
        assert!(last.get(&url, at(49)).is_some());
        assert_eq!(last.get(&url, at(50)), None);
        last.record(&other, Vec::new(), at(50));
        assert_eq!(last.0.lock().len(), 1, "an expired lookup is removed");
    }
}
