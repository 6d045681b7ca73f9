//! The etcd at which the members of a new cluster meet, over the network.

use super::registry::Registry;
use rusd_client::{Client, Dialer, Members, Stored};
use rusd_config::settings::DiscoveryConfig;
use rusd_transport::tls::{Connector, TlsInfo};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const HTTP_2: &[u8] = b"h2";
/// How long the etcd may be silent when asked to tell the next change. Then it is asked again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Etcd(Client);

impl Etcd {
    /// Connects from now on. To be made, and asked, on a thread of the runtime that may block.
    pub fn new(config: &DiscoveryConfig) -> Result<Etcd, String> {
        let file = |name: &str| Some(name).filter(|name| !name.is_empty()).map(PathBuf::from);
        let info = TlsInfo {
            cert_file: file(&config.cert),
            key_file: file(&config.key),
            trusted_ca_file: file(&config.cacert),
            insecure_skip_verify: config.insecure_skip_tls_verify,
            ..TlsInfo::default()
        };
        info.client_config(&[]).map_err(|error| error.to_string())?;
        let dialer = Dialer {
            is_tls: !config.insecure_transport || info != TlsInfo::default(),
            connector: Connector::new(Arc::new(info), vec![HTTP_2.to_vec()]),
            keepalive: Some((config.keepalive_time, config.keepalive_timeout)),
            pings_when_idle: false,
        };
        let members = Members::new(&config.endpoints, dialer);
        let mut client = Client::new(members, config.request_timeout);
        if !config.user.is_empty() && !config.password.is_empty() {
            client.log_in_as(&config.user, &config.password, config.dial_timeout);
        }
        Ok(Etcd(client))
    }
}

impl Registry for Etcd {
    fn get(&mut self, key: &str, is_prefix: bool) -> Result<(Vec<Stored>, i64), String> {
        Handle::current().block_on(self.0.get(key, is_prefix))
    }

    fn put(&mut self, key: &str, value: &str) -> Result<(), String> {
        Handle::current().block_on(self.0.put(key, value))
    }

    fn await_change(&mut self, prefix: &str, revision: i64) -> Result<(), String> {
        Handle::current().block_on(self.0.changed(prefix, revision, CHANGE_TIMEOUT))
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }
}
