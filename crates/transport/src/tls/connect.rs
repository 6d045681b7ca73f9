//! Outbound connections: TCP, unix sockets and TLS on both.

use super::chain::Role;
use super::reloadable::{FreshConfig, Stamp};
use super::trust::Trust;
use super::{CONNECT_TIMEOUT, TCP_KEEPALIVE, TlsInfo, Unfit, expiry, handshake, invalid};
use crate::{addresses, other_runtime};
use rusd_base::url::Url;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;
use tokio_rustls::client::TlsStream;

/// A connection of any kind.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// The future of [`Connector::connect`].
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Io>>> + Send>>;

/// Outbound connections: TCP, unix sockets and TLS on both.
#[derive(Clone, Debug)]
pub struct Connector {
    tls: Arc<FreshConfig<ClientConfig>>,
    trust: Arc<Trust>,
    alpn: Arc<Vec<Vec<u8>>>,
    from: Option<IpAddr>,
    dial_runtime: Option<Handle>,
}

impl Connector {
    /// `alpn` is empty for peers, which speak HTTP/1.1 without negotiation.
    pub fn new(info: Arc<TlsInfo>, alpn: Vec<Vec<u8>>) -> Self {
        let trust = Trust::new(info.clone(), Role::Server);
        Self {
            tls: Arc::new(FreshConfig::new(info, Role::Client)),
            trust,
            alpn: Arc::new(alpn),
            from: None,
            dial_runtime: None,
        }
    }

    /// Connections come from this address of the machine's, if one is given.
    pub fn from(self, from: Option<IpAddr>) -> Self {
        Self { from, ..self }
    }

    /// Resolves names, reads TLS files and shakes hands on `runtime`, for callers whose own thread
    /// must not block. The connection still belongs to the caller's runtime.
    pub fn dialing_on(self, runtime: Handle) -> Self {
        Self { dial_runtime: Some(runtime), ..self }
    }

    /// Connects, and does the handshake for `https` and `unixs`, within [`CONNECT_TIMEOUT`].
    pub fn connect(&self, url: &Url) -> Connecting {
        let (this, url) = (self.clone(), url.clone());
        Box::pin(async move {
            let dialing = async {
                let Some(runtime) = this.dial_runtime.clone() else {
                    return this.dial(&url, None).await;
                };
                let (url, owner) = (url.clone(), Handle::current());
                let dialing = async move { this.dial(&url, Some(owner)).await };
                other_runtime::run(&runtime, dialing).await?
            };
            tokio::time::timeout(CONNECT_TIMEOUT, dialing).await.unwrap_or_else(|_| {
                Err(io::Error::new(io::ErrorKind::TimedOut, format!("dial {url}: i/o timeout")))
            })
        })
    }

    /// `owner` is the runtime that is to wait for the socket, if not the current one.
    async fn dial(&self, url: &Url, owner: Option<Handle>) -> io::Result<Box<dyn Io>> {
        if url.is_unix() {
            let path = url.socket_path();
            let mut stream = UnixStream::connect(path).await?;
            if let Some(owner) = owner {
                let _entered = owner.enter();
                stream = UnixStream::from_std(stream.into_std()?)?;
            }
            return if url.is_tls() {
                self.secure(stream, url).await
            } else {
                Ok(Box::new(stream))
            };
        }
        let mut stream = addresses::connect(url, self.from).await?;
        if let Some(owner) = owner {
            let _entered = owner.enter();
            stream = TcpStream::from_std(stream.into_std()?)?;
        }
        stream.set_nodelay(true)?;
        let keepalive = socket2::TcpKeepalive::new().with_time(TCP_KEEPALIVE);
        socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
        if url.is_tls() { self.secure(stream, url).await } else { Ok(Box::new(stream)) }
    }

    /// The handshake alone, over a connection that leads to `url`.
    pub async fn secure<S: Io + 'static>(&self, stream: S, url: &Url) -> io::Result<Box<dyn Io>> {
        let (stream, stamp) = self.shake_hands(stream, url).await?;
        let presented = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        // DEVIATION: a member's messages come by the connections that others make to it.
        self.trust.check_crl(&presented)?;
        Ok(Box::new(self.trust.guard(stream, presented, stamp)))
    }

    /// When the first of the certificates ends that an `https` server shows, in seconds since 1970;
    /// `None` if it shows none within [`CONNECT_TIMEOUT`].
    pub async fn expiry(&self, url: &Url) -> Option<i64> {
        let shaking =
            async { self.shake_hands(addresses::connect(url, self.from).await?, url).await };
        let (stream, _) = tokio::time::timeout(CONNECT_TIMEOUT, shaking).await.ok()?.ok()?;
        expiry(stream.get_ref().1.peer_certificates()?)
    }

    async fn shake_hands<S: Io>(&self, stream: S, url: &Url) -> io::Result<(TlsStream<S>, Stamp)> {
        let (config, stamp) =
            self.tls.get(|info, material| info.client_config_of(material, &self.alpn))?;
        let host = match &self.tls.info().server_name {
            Some(name) if !name.is_empty() => name.clone(),
            _ => url.hostname().to_owned(),
        };
        // What is no host name, such as `*.example.com`, is not sent, but the certificate must have
        // it.
        let (name, host) = match ServerName::try_from(host.clone()) {
            Ok(name) => (name, None),
            Err(_) if host.is_empty() => {
                return Err(invalid(format!("invalid server name in {url}")));
            }
            Err(_) => (ServerName::from(IpAddr::from(Ipv4Addr::UNSPECIFIED)), Some(host)),
        };
        let connecting = tokio_rustls::TlsConnector::from(config).connect(name, stream);
        match handshake(host, connecting).await {
            (Ok(stream), _) => Ok((stream, stamp)),
            (Err(error), None) => Err(error),
            (Err(error), Some(Unfit { certificate, reason })) => {
                Err(io::Error::new(error.kind(), format!("{reason} ({certificate})")))
            }
        }
    }
}
