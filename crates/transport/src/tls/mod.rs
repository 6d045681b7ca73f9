//! TLS as etcd configures it: files re-read for each handshake, Go's verdicts and Go's words.

mod ca_file;
mod chain;
mod connect;
mod constraints;
mod errors;
mod keys;
mod names;
mod reloadable;
mod self_cert;
mod server;
mod signatures;
mod system_roots;
mod trust;
mod verify;

pub use connect::{Connecting, Connector, Io};
pub use errors::go_text;
#[cfg(test)]
pub(super) use names::check_san_by;
pub use names::{alternative_names, check_san, common_name};
pub use self_cert::self_cert;
pub use server::ServerTls;
pub use trust::Guarded;
pub use verify::{Unfit, handshake};

use chain::{Role, Roots};
use names::parse;
use reloadable::Material;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ClientConfig, Error as TlsError, ServerConfig, SupportedCipherSuite};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use signatures::Kind;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use verify::{Allowed, ClientVerifier, ServerVerifier};

/// An outbound connection, TCP and TLS handshake together, ends after this time, unless the
/// handshake has a limit of its own: see [`Connector::with_handshake_timeout`].
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Probes on silent TCP connections start after this time (etcd: 30 s).
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(30);
/// Largest certificate, key or CRL file read.
const PEM_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Go's names of the suites that rustls has.
const SUITES: [(&str, CipherSuite); 11] = [
    ("TLS_AES_128_GCM_SHA256", CipherSuite::TLS13_AES_128_GCM_SHA256),
    ("TLS_AES_256_GCM_SHA384", CipherSuite::TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// Suites that Go knows and rustls leaves out.
const SUITES_LEFT_OUT: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// One endpoint's TLS flags. Both roles use the same value, as in etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsInfo {
    /// `--cert-file` / `--peer-cert-file`, shown as server, and as client unless overridden.
    pub cert_file: Option<PathBuf>,
    /// The key of `cert_file`.
    pub key_file: Option<PathBuf>,
    /// `--trusted-ca-file`; verifies clients and servers.
    pub trusted_ca_file: Option<PathBuf>,
    /// Shown as client instead of `cert_file`.
    pub client_cert_file: Option<PathBuf>,
    /// The key of `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
    /// Serial numbers to refuse, DER or PEM.
    pub crl_file: Option<PathBuf>,
    /// Clients must show a certificate. A trusted CA implies it.
    pub client_cert_auth: bool,
    /// As client, accept any server.
    pub insecure_skip_verify: bool,
    /// Common names accepted, in both roles; empty accepts any.
    pub allowed_cn: Vec<String>,
    /// Host names one of which the certificate must carry, in both roles; empty accepts any.
    pub allowed_hostname: Vec<String>,
    /// Go's names; empty means all.
    pub cipher_suites: Vec<String>,
    /// `TLS1.2` or `TLS1.3`.
    pub min_version: Option<String>,
    /// `TLS1.2` or `TLS1.3`.
    pub max_version: Option<String>,
    /// Peer listeners do not compare the client's SAN with its address.
    pub skip_client_san_verify: bool,
    /// Made by [`self_cert`]: as client, accept any server.
    pub self_signed: bool,
    /// Name to ask for and verify instead of the URL's host.
    pub server_name: Option<String>,
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text.into())
}

fn tls_error(error: TlsError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn shown(path: Option<&PathBuf>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

/// Reads a file; errors have Go's text and keep their kind.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let named = |error: io::Error| {
        let what = match error.kind() {
            io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("open {}: {what}", path.display()))
    };
    if std::fs::metadata(path).map_err(named)?.len() > PEM_BYTES_MAX {
        return Err(invalid(format!("{} is too large", path.display())));
    }
    std::fs::read(path).map_err(named)
}

/// Go takes weak keys, too, but here the log says so.
fn warn_if_weak(path: &Path, der: &CertificateDer<'_>) {
    let kind = parse(der).ok().and_then(|certificate| Kind::of(certificate.public_key()));
    if let Some(Kind::Rsa(bits)) = kind
        && bits < signatures::RING_RSA_BITS_MIN
    {
        tracing::warn!(
            path = %path.display(),
            certificate = names::shown(der),
            bits,
            "the RSA key of a certificate is so short that it can be broken"
        );
    }
}

fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&read(path)?)
        .collect::<Result<_, _>>()
        .map_err(|error| invalid(format!("{}: {error}", path.display())))?;
    if chain.is_empty() {
        return Err(invalid("tls: failed to find any PEM data in certificate input"));
    }
    Ok(chain)
}

fn key(path: &Path) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(&read(path)?)
        .map_err(|_| invalid("tls: failed to find any PEM data in key input"))
}

fn version(name: &str) -> io::Result<u8> {
    match name {
        "TLS1.2" => Ok(2),
        "TLS1.3" => Ok(3),
        _ => Err(invalid(format!("unexpected TLS version {name:?}"))),
    }
}

/// Those of the named suites that can be used. A name that Go does not know is an error, also where
/// no port has TLS (etcd v3.5.17 server/embed/etcd.go updateCipherSuites).
pub fn known_suites(names: &[String]) -> io::Result<Vec<CipherSuite>> {
    let mut known = Vec::new();
    for name in names {
        match SUITES.iter().find(|(suite, _)| suite == name) {
            Some((_, suite)) => known.push(*suite),
            None if SUITES_LEFT_OUT.contains(&name.as_str()) => {}
            None => return Err(invalid(format!("unexpected TLS cipher suite {name:?}"))),
        }
    }
    Ok(known)
}

impl TlsInfo {
    /// Whether no certificate is configured.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none()
    }

    /// The common name in the certificate of `cert_file`, if there is one.
    pub fn own_common_name(&self) -> io::Result<Option<String>> {
        let Some(file) = &self.cert_file else { return Ok(None) };
        Ok(certificates(file)?.first().and_then(common_name))
    }

    /// Whether clients must show a verified certificate.
    pub fn requires_client_cert(&self) -> bool {
        self.trusted_ca_file.is_some() || self.client_cert_auth
    }

    /// Refuses what would fail at the first handshake, and warns once of suites that are skipped
    /// and of keys that can be broken.
    pub fn validate(&self) -> io::Result<()> {
        for name in &self.cipher_suites {
            if SUITES_LEFT_OUT.contains(&name.as_str()) {
                tracing::warn!(cipher_suite = %name, "ignored unsupported TLS cipher suite");
            }
        }
        self.server_config()?;
        self.client_config(&[])?;
        for file in [&self.cert_file, &self.client_cert_file, &self.trusted_ca_file] {
            file.iter().try_for_each(|file| {
                certificates(file).map(|all| all.iter().for_each(|one| warn_if_weak(file, one)))
            })?;
        }
        Ok(())
    }

    fn provider(&self) -> io::Result<Arc<CryptoProvider>> {
        let mut provider = rustls::crypto::ring::default_provider();
        if self.cipher_suites.is_empty() {
            return Ok(Arc::new(provider));
        }
        let kept = known_suites(&self.cipher_suites)?;
        if kept.is_empty() {
            return Err(invalid("none of the given TLS cipher suites is supported"));
        }
        // Go applies the list to TLS 1.2 only.
        provider.cipher_suites.retain(|suite| {
            matches!(suite, SupportedCipherSuite::Tls13(_)) || kept.contains(&suite.suite())
        });
        Ok(Arc::new(provider))
    }

    fn versions(&self) -> io::Result<Vec<&'static rustls::SupportedProtocolVersion>> {
        let low = self.min_version.as_deref().map_or(Ok(2), version)?;
        let high = self.max_version.as_deref().map_or(Ok(3), version)?;
        if low > high {
            return Err(invalid("min version is greater than max version"));
        }
        let all = [(2, &rustls::version::TLS12), (3, &rustls::version::TLS13)];
        Ok(all.into_iter().filter(|(v, _)| (low..=high).contains(v)).map(|(_, v)| v).collect())
    }

    fn pair(
        provider: &CryptoProvider,
        cert: Option<&PathBuf>,
        key_file: Option<&PathBuf>,
    ) -> io::Result<CertifiedKey> {
        match (cert, key_file) {
            (Some(cert), Some(key_file)) => {
                keys::certified(provider, certificates(cert)?, &key(key_file)?)
            }
            _ => Err(invalid(format!(
                "KeyFile and CertFile must both be present[key: {}, cert: {}]",
                shown(key_file),
                shown(cert)
            ))),
        }
    }

    fn client_pair(&self, provider: &CryptoProvider) -> io::Result<Option<CertifiedKey>> {
        if self.is_empty() {
            return Ok(None);
        }
        match (&self.client_cert_file, &self.client_key_file) {
            (None, None) => {
                Self::pair(provider, self.cert_file.as_ref(), self.key_file.as_ref()).map(Some)
            }
            (Some(cert), Some(key)) => Self::pair(provider, Some(cert), Some(key)).map(Some),
            (cert, key) => Err(invalid(format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: \
                 key: {}, cert: {}]",
                shown(key.as_ref()),
                shown(cert.as_ref())
            ))),
        }
    }

    fn allowed(&self) -> io::Result<Allowed> {
        if !self.allowed_cn.is_empty() && !self.allowed_hostname.is_empty() {
            return Err(invalid(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={:?}, hostnames={:?})",
                self.allowed_cn, self.allowed_hostname
            )));
        }
        Ok(Allowed { cns: self.allowed_cn.clone(), hosts: self.allowed_hostname.clone() })
    }

    /// The trusted roots, or the system's when no CA file is set.
    fn roots(&self) -> io::Result<Roots> {
        if let Some(file) = &self.trusted_ca_file {
            return Roots::new(certificates(file)?);
        }
        Roots::new(system_roots::locations().load())
    }

    /// What is shown in this role, read from the files now.
    fn pair_as(&self, own: Role) -> io::Result<Option<Arc<CertifiedKey>>> {
        let provider = self.provider()?;
        let pair = match own {
            Role::Server => {
                Some(Self::pair(&provider, self.cert_file.as_ref(), self.key_file.as_ref())?)
            }
            Role::Client => self.client_pair(&provider)?,
        };
        Ok(pair.map(Arc::new))
    }

    /// What the other side is verified by in this role, read from the files now.
    fn roots_as(&self, own: Role) -> io::Result<Option<Arc<Roots>>> {
        self.verifies_as(own).then(|| self.roots().map(Arc::new)).transpose()
    }

    /// Whether the other side is verified in this role.
    fn verifies_as(&self, own: Role) -> bool {
        match own {
            Role::Server => self.requires_client_cert(),
            Role::Client => !self.insecure_skip_verify && !self.self_signed,
        }
    }

    /// The server's side, read from the files now.
    pub fn server_config(&self) -> io::Result<Arc<ServerConfig>> {
        let pair = self.pair_as(Role::Server)?;
        self.pair_as(Role::Client)?;
        self.server_config_of(Material { pair, roots: self.roots_as(Role::Server)? })
    }

    fn server_config_of(
        &self,
        Material { pair, roots }: Material,
    ) -> io::Result<Arc<ServerConfig>> {
        let provider = self.provider()?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions()?)
            .map_err(tls_error)?;
        let Some(pair) = pair else { unreachable!("a server has one") };
        let allowed = self.allowed()?;
        let builder = if let Some(roots) = roots {
            let verifier = ClientVerifier::new(roots, allowed);
            builder.with_client_cert_verifier(Arc::new(verifier))
        } else {
            builder.with_no_client_auth()
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
        if self.requires_client_cert() {
            // A resumed session would not look at the certificate again, which may have expired.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// The client's side, read from the files now; `alpn` empty offers none.
    pub fn client_config(&self, alpn: &[Vec<u8>]) -> io::Result<Arc<ClientConfig>> {
        let roots = self.roots_as(Role::Client)?;
        self.client_config_of(Material { roots, pair: self.pair_as(Role::Client)? }, alpn)
    }

    fn client_config_of(
        &self,
        Material { pair, roots }: Material,
        alpn: &[Vec<u8>],
    ) -> io::Result<Arc<ClientConfig>> {
        let provider = self.provider()?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions()?)
            .map_err(tls_error)?;
        let verifier = ServerVerifier { roots, allowed: self.allowed()? };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match pair {
            Some(pair) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair))),
            None => builder.with_no_client_auth(),
        };
        // As on the server's side.
        config.resumption = Resumption::disabled();
        config.alpn_protocols = alpn.to_vec();
        Ok(Arc::new(config))
    }

    /// What the revocation list says, read now.
    fn revoked(&self) -> io::Result<Arc<trust::Revoked>> {
        let Some(path) = &self.crl_file else { return Ok(Arc::default()) };
        let raw = read(path)?;
        let der = match CertificateRevocationListDer::from_pem_slice(&raw) {
            Ok(pem) => pem.as_ref().to_vec(),
            Err(_) => raw,
        };
        let (_, crl) =
            x509_parser::parse_x509_crl(&der).map_err(|error| invalid(format!("CRL: {error}")))?;
        Ok(Arc::new(
            crl.iter_revoked_certificates().map(|one| one.serial().to_bytes_be()).collect(),
        ))
    }

    /// For each readable file of certificates, when the first of them ends, in seconds since 1970.
    pub fn expiries(&self) -> Vec<(&Path, i64)> {
        let files = [&self.cert_file, &self.client_cert_file, &self.trusted_ca_file];
        let files = files.into_iter().filter_map(|file| file.as_deref());
        files.filter_map(|file| Some((file, expiry(&certificates(file).ok()?)?))).collect()
    }

    /// Files whose change makes a config stale.
    fn files(&self) -> impl Iterator<Item = &Path> {
        let own = [&self.cert_file, &self.key_file, &self.client_cert_file, &self.client_key_file];
        let all = own.into_iter().chain([&self.trusted_ca_file, &self.crl_file]);
        all.filter_map(|file| file.as_deref())
    }

    fn stamp(&self) -> reloadable::Stamp {
        let system = system_roots::locations().paths().filter(|_| self.files().next().is_none());
        let mut hasher = DefaultHasher::new();
        for file in self.files().chain(system) {
            let meta = std::fs::metadata(file).ok();
            meta.map(|meta| (meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec()))
                .hash(&mut hasher);
        }
        reloadable::Stamp(hasher.finish())
    }
}

/// When the first of these certificates ends, in seconds since 1970.
fn expiry(all: &[CertificateDer<'_>]) -> Option<i64> {
    all.iter().filter_map(|der| Some(parse(der).ok()?.validity().not_after.timestamp())).min()
}
