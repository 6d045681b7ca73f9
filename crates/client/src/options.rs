//! How to reach a cluster.

use crate::Dialer;
use rusd_transport::tls::{Connector, TlsInfo};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

/// The values of etcdctl's connection flags of the same names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectOptions {
    /// At least one, as `host:port` or URL.
    pub endpoints: Vec<String>,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub insecure_transport: bool,
    pub insecure_skip_tls_verify: bool,
    pub login: Option<Login>,
    pub dial_timeout: Duration,
    pub command_timeout: Duration,
}

/// A user's credentials. `Debug` omits the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub name: String,
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("name", &self.name).finish_non_exhaustive()
    }
}

impl ConnectOptions {
    pub fn tls(&self) -> TlsInfo {
        TlsInfo {
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
            trusted_ca_file: self.cacert.clone(),
            insecure_skip_verify: self.insecure_skip_tls_verify,
            ..TlsInfo::default()
        }
    }

    /// A dialer without keepalive pings. Fails if the TLS files cannot be used.
    pub fn dialer(&self) -> io::Result<Dialer> {
        let info = self.tls();
        info.client_config(&[])?;
        Ok(Dialer {
            is_tls: !self.insecure_transport || info != TlsInfo::default(),
            connector: Connector::new(Arc::new(info), vec![b"h2".to_vec()]),
            keepalive: None,
            pings_when_idle: false,
        })
    }
}
