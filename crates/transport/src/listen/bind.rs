//! Binding addresses as Go does, and accepting connections.

use super::socket::Socket;
use crate::addresses;
use crate::tls::TCP_KEEPALIVE;
use rusd_base::error::in_go;
use rusd_base::url::Url;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use tokio::net::{TcpListener, UnixListener};

/// Connections the kernel may hold before they are accepted.
const BACKLOG: i32 = 4096;
/// Bytes that the kernel takes beyond those that are on their way: whatever comes next, such as an
/// event beside large lists, is behind them. What is on its way has no bound but TCP's.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// A bound socket.
#[derive(Debug)]
pub enum Listener {
    /// TCP.
    Tcp(TcpListener),
    /// A unix socket and its file, removed on drop.
    Unix(UnixListener, PathBuf),
}

impl Listener {
    /// The address, with the port that the system chose.
    pub fn local_addr(&self) -> String {
        match self {
            Self::Tcp(listener) => {
                listener.local_addr().map(|addr| addr.to_string()).unwrap_or_default()
            }
            Self::Unix(_, path) => path.display().to_string(),
        }
    }

    pub(super) async fn accept(&self) -> io::Result<(Socket, Option<SocketAddr>)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, addr) = listener.accept().await?;
                // A client that is gone already is found out by the first read.
                let _ = stream.set_nodelay(true);
                let keepalive = socket2::TcpKeepalive::new()
                    .with_time(TCP_KEEPALIVE)
                    .with_interval(TCP_KEEPALIVE);
                let socket = socket2::SockRef::from(&stream);
                let _ = socket.set_tcp_keepalive(&keepalive);
                #[cfg(target_os = "linux")]
                let _ = socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
                let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
                Ok((Socket::Tcp(stream), Some(addr)))
            }
            Self::Unix(listener, _) => {
                let (stream, _) = listener.accept().await?;
                Ok((Socket::Unix(stream), None))
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Binds `url`'s address. Must run inside the runtime.
pub fn bind(url: &Url) -> io::Result<Listener> {
    bind_with(url, false)
}

/// [`bind`], with `--socket-reuse-port`.
pub fn bind_with(url: &Url, reuse_port: bool) -> io::Result<Listener> {
    if url.is_unix() {
        let path = PathBuf::from(format!("{}{}", url.host, url.path));
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(&path).map_err(|error| {
            let text = format!("listen unix {}: bind: {}", path.display(), in_go(&error));
            io::Error::new(error.kind(), text)
        })?;
        return Ok(Listener::Unix(listener, path));
    }
    let port: u16 = url.port().parse().map_err(|_| invalid_address(url))?;
    let host = url.hostname();
    let unspecified = match host {
        "" => Some(IpAddr::from([0u8; 4])),
        host => host.parse().ok().filter(IpAddr::is_unspecified),
    };
    let candidates: Vec<SocketAddr> = match unspecified {
        // As Go does: every address means those of both families, unless there is only one.
        Some(address) => vec![([0u16; 8], port).into(), (address, port).into()],
        None => {
            let mut all = addresses::find_blocking(host, port)?;
            // Go prefers IPv4 for names.
            all.sort_by_key(SocketAddr::is_ipv6);
            all
        }
    };
    let mut last = invalid_address(url);
    for address in candidates {
        match bind_tcp(address, reuse_port) {
            Ok(listener) => return Ok(Listener::Tcp(listener)),
            Err(error) => {
                let in_use = error.kind() == io::ErrorKind::AddrInUse;
                let named = if unspecified.is_some() { &url.host } else { &address.to_string() };
                let text = format!("listen tcp {named}: bind: {}", in_go(&error));
                last = io::Error::new(error.kind(), text);
                if in_use {
                    break;
                }
            }
        }
    }
    Err(last)
}

fn invalid_address(url: &Url) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("listen tcp: no address in {url}"))
}

fn bind_tcp(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    use socket2::{Domain, Protocol, Socket as Raw, Type};
    let raw = Raw::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        raw.set_only_v6(!address.ip().is_unspecified())?;
    }
    raw.set_reuse_address(true)?;
    if reuse_port {
        raw.set_reuse_port(true)?;
    }
    raw.set_nonblocking(true)?;
    raw.bind(&address.into())?;
    raw.listen(BACKLOG)?;
    TcpListener::from_std(raw.into())
}
