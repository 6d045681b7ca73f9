//! Outbound connections: TCP, unix sockets and TLS on both.

use super::ca_file::{CaFile, covers};
use super::chain::{Role, Roots};
use super::reloadable::LOOK_INTERVAL;
use super::reloadable::{FreshConfig, Material, Stamp};
use super::trust::Trust;
use super::{CONNECT_TIMEOUT, TCP_KEEPALIVE, TlsInfo, Unfit, expiry, handshake, invalid};
use crate::last_addresses::LastAddresses;
use crate::{addresses, other_runtime};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::threads;
use rusd_base::url::Url;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout_at};
use tokio_rustls::client::TlsStream;

/// How often a member checks its peer CA file. Well within [`LOOK_INTERVAL`], so that a removal is
/// settled when open connections are checked.
const PEER_CA_INTERVAL: Duration = LOOK_INTERVAL.checked_div(4).unwrap();
/// Pause before the peers are queried again about a CA file that covered no quorum.
const PEER_CA_RETRY: Duration = LOOK_INTERVAL.saturating_mul(2);
/// How long the other voters' handshakes may go on once a majority is known.
const PEER_CA_PROBE_GRACE: Duration = Duration::from_millis(500);

/// How long the lookup of a name may take at most: three name servers, asked twice for 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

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
    handshake_timeout: Option<Duration>,
    /// Shared by all clones, so that one kind of connection gains from the lookups of the others.
    last_addresses: Arc<LastAddresses>,
}

/// Runs `work` on `runtime`, or here.
async fn run_on<T: Send + 'static>(
    runtime: Option<&Handle>,
    work: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    match runtime {
        Some(runtime) => other_runtime::run(runtime, work).await?,
        None => work.await,
    }
}

fn timed_out(url: &Url) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("dial {url}: i/o timeout"))
}

impl Connector {
    /// `alpn` is empty for peers, which speak HTTP/1.1 without negotiation.
    pub fn new(info: Arc<TlsInfo>, alpn: Vec<Vec<u8>>) -> Self {
        Self::with_cas(info.clone(), alpn, CaFile::new(info))
    }

    /// A member's connector to its peers. Neither it nor the listeners that are then made of the
    /// same `Arc` stop trusting a CA until [`Connector::follow_peer_cas`] finds that safe.
    pub fn for_peers(info: Arc<TlsInfo>) -> Self {
        Self::with_cas(info.clone(), Vec::new(), CaFile::for_peers(info))
    }

    fn with_cas(info: Arc<TlsInfo>, alpn: Vec<Vec<u8>>, cas: Arc<CaFile>) -> Self {
        let trust = Trust::new(info.clone(), Role::Server, cas.clone());
        Self {
            tls: Arc::new(FreshConfig::new(info, Role::Client, cas)),
            trust,
            alpn: Arc::new(alpn),
            from: None,
            dial_runtime: None,
            handshake_timeout: None,
            last_addresses: Arc::default(),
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

    /// Gives the TLS handshake a time limit of its own, as Go's `http.Transport` does. The time
    /// limit of a dial then ends when the socket is connected.
    pub fn with_handshake_timeout(self, timeout: Duration) -> Self {
        Self { handshake_timeout: Some(timeout), ..self }
    }

    /// Connects, and does the handshake for `https` and `unixs`, within [`CONNECT_TIMEOUT`].
    /// After [`Connector::with_handshake_timeout`], the handshake does not count.
    pub fn connect(&self, url: &Url) -> Connecting {
        self.connect_within(url, CONNECT_TIMEOUT)
    }

    /// The same within `wait`, if that is less. The lookup of the name does not count, or a slow
    /// name server would fail every dial.
    pub fn connect_within(&self, url: &Url, wait: Duration) -> Connecting {
        let (this, url) = (self.clone(), url.clone());
        Box::pin(async move { this.connect_to(&url, this.lookup(&url).await?, wait).await })
    }

    /// The addresses of the URL's host; none for a Unix socket.
    pub async fn lookup(&self, url: &Url) -> io::Result<Vec<SocketAddr>> {
        if url.is_unix() {
            return Ok(Vec::new());
        }
        let (host, port) = url.dialled();
        let (host, runtime) = (host.to_string(), self.dial_runtime.as_ref());
        let lookup = run_on(runtime, async move { addresses::find(&host, port).await });
        let found =
            tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.map_err(|_| timed_out(url))??;
        self.last_addresses.record(url, found.clone(), SystemClock.now());
        Ok(found)
    }

    /// The result of the last successful [`Connector::lookup`] of the URL's host, by any clone. It
    /// expires 30 s after that lookup or the last [`Connector::confirm_addresses`].
    pub fn last_addresses(&self, url: &Url) -> Option<Vec<SocketAddr>> {
        self.last_addresses.get(url, SystemClock.now())
    }

    /// Records a successful response at `url`, which renews its [`Connector::last_addresses`].
    pub fn confirm_addresses(&self, url: &Url) {
        self.last_addresses.confirm(url, SystemClock.now());
    }

    /// As [`Connector::connect_within`], with the result of a [`Connector::lookup`].
    pub async fn connect_to(
        &self,
        url: &Url,
        to: Vec<SocketAddr>,
        wait: Duration,
    ) -> io::Result<Box<dyn Io>> {
        let (this, target, runtime) = (self.clone(), url.clone(), self.dial_runtime.as_ref());
        let owner = runtime.is_some().then(Handle::current);
        let (connected, on_connected) = oneshot::channel();
        let dial = run_on(runtime, async move { this.dial(&target, to, owner, connected).await });
        let expiry = async {
            let dial_timer = sleep(wait.min(CONNECT_TIMEOUT));
            match (timeout_at(dial_timer.deadline(), on_connected).await, self.handshake_timeout) {
                (Ok(Ok(())), Some(handshake_timeout)) => sleep(handshake_timeout).await,
                _ => dial_timer.await,
            }
        };
        tokio::select! {
            biased;
            dialed = dial => dialed,
            () = expiry => Err(timed_out(url)),
        }
    }

    /// `owner` is the runtime that is to wait for the socket, if not the current one. `connected`
    /// is signalled before the handshake.
    async fn dial(
        &self,
        url: &Url,
        to: Vec<SocketAddr>,
        owner: Option<Handle>,
        connected: oneshot::Sender<()>,
    ) -> io::Result<Box<dyn Io>> {
        if url.is_unix() {
            let path = url.socket_path();
            let mut stream = UnixStream::connect(path).await?;
            let _ = connected.send(());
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
        let mut stream = addresses::connect_any(to, self.from).await?;
        let _ = connected.send(());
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

    /// Applies removals from the peer CA file once this member would keep a quorum without those
    /// CAs. `other_voters` returns the peer URLs of each other voter. Open connections prove
    /// nothing, since they outlive the certificates that they began with, so each voter gets a new
    /// handshake. Returns at once if there is no CA file, and otherwise never.
    pub async fn follow_peer_cas(&self, other_voters: impl Fn() -> Vec<Vec<Url>>) {
        let mut before = None;
        while self.tls.info().trusted_ca_file.is_some() {
            tokio::time::sleep(PEER_CA_INTERVAL).await;
            let cas = self.tls.cas.clone();
            let check = move || {
                let files = cas.info().stamp();
                // The file may be half written while it still changes.
                (files, (before == Some(files)).then(|| cas.pending_removal()).flatten())
            };
            let Ok((files, removal)) = threads::blocking(check).await else { continue };
            before = Some(files);
            let Some((pending, both)) = removal else { continue };
            let covers_quorum = self.covers_quorum(&pending, &both, &other_voters()).await;
            self.tls.cas.settle(pending, covers_quorum);
            if !covers_quorum {
                tokio::time::sleep(PEER_CA_RETRY).await;
            }
        }
    }

    /// Whether this member and the voters whose certificates `roots` cover are a majority. The
    /// handshakes trust `both`, so that the peers log no failures.
    async fn covers_quorum(&self, roots: &Roots, both: &Arc<Roots>, others: &[Vec<Url>]) -> bool {
        let is_covered = async |urls: &Vec<Url>| {
            for url in urls {
                let probe = tokio::time::timeout(CONNECT_TIMEOUT, self.probe(url, roots, both));
                if !url.is_tls() || matches!(probe.await, Ok(Ok(true))) {
                    return true;
                }
            }
            false
        };
        let mut probes = FuturesUnordered::new();
        for urls in others {
            probes.push(is_covered(urls));
        }
        let mut missing = others.len().div_ceil(2);
        while missing > 0
            && let Some(is_covered) = probes.next().await
        {
            missing -= usize::from(is_covered);
        }
        // A peer logs a handshake that is broken off as a rejected connection.
        let _ = tokio::time::timeout(PEER_CA_PROBE_GRACE, probes.count()).await;
        missing == 0
    }

    async fn probe(&self, url: &Url, roots: &Roots, both: &Arc<Roots>) -> io::Result<bool> {
        let material = Material { pair: self.tls.pair()?.0, roots: Some(both.clone()) };
        let config = self.tls.info().client_config_of(material, &self.alpn)?;
        let stream: Box<dyn Io> = match url.is_unix() {
            true => Box::new(UnixStream::connect(url.socket_path()).await?),
            false => Box::new(addresses::connect(url, self.from).await?),
        };
        let stream = self.shake_hands_with(config, stream, url).await?;
        Ok(stream.get_ref().1.peer_certificates().is_some_and(|chain| covers(roots, chain)))
    }

    async fn shake_hands<S: Io>(&self, stream: S, url: &Url) -> io::Result<(TlsStream<S>, Stamp)> {
        let (config, stamp) =
            self.tls.get(|info, material| info.client_config_of(material, &self.alpn))?;
        Ok((self.shake_hands_with(config, stream, url).await?, stamp))
    }

    async fn shake_hands_with<S: Io>(
        &self,
        config: Arc<ClientConfig>,
        stream: S,
        url: &Url,
    ) -> io::Result<TlsStream<S>> {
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
            (Ok(stream), _) => Ok(stream),
            (Err(error), None) => Err(error),
            (Err(error), Some(Unfit { certificate, reason })) => {
                Err(io::Error::new(error.kind(), format!("{reason} ({certificate})")))
            }
        }
    }
}
