//! The TLS state of a listener.

use super::TlsInfo;
use super::ca_file::CaFile;
use super::chain::Role;
use super::reloadable::{FreshConfig, Stamp};
use super::trust::Trust;
use rustls::ServerConfig;
use std::io;
use std::sync::Arc;

/// A listener's TLS: current config for each handshake.
#[derive(Debug)]
pub struct ServerTls {
    fresh: FreshConfig<ServerConfig>,
    /// In its clients.
    pub trust: Arc<Trust>,
}

impl ServerTls {
    /// Fails as etcd does when the files cannot be used.
    pub fn new(info: Arc<TlsInfo>) -> io::Result<Self> {
        info.validate()?;
        let cas = CaFile::for_listener(info.clone());
        let tls = Self {
            fresh: FreshConfig::new(info.clone(), Role::Server, cas.clone()),
            trust: Trust::new(info, Role::Client, cas),
        };
        tls.config()?;
        Ok(tls)
    }

    pub fn info(&self) -> &TlsInfo {
        self.fresh.info()
    }

    /// The config for a handshake that starts now, and the files that it is made of.
    pub fn config(&self) -> io::Result<(Arc<ServerConfig>, Stamp)> {
        self.fresh.get(TlsInfo::server_config_of)
    }
}
