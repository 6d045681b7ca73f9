//! The addresses that a host's name stands for: those of the hosts file, else those that DNS has,
//! search domains included, as etcd's released programs find them. The C library is not asked: a
//! static program would have to load modules of the library's own version while it runs.

use crate::address_literal::literal;
use crate::address_order;
use crate::dns::Dns;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rusd_base::url::Url;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};

const HOSTS_FILE: &str = "/etc/hosts";

/// What an address gets before the next one is tried beside it: one that nothing comes back from
/// must not keep the others waiting (RFC 8305; Go `net/dial.go` fallbackDelay).
const HEAD_START: Duration = Duration::from_millis(300);

/// A connection to the first of a URL's addresses that takes one, from this address of the machine
/// if one is given.
pub async fn connect(url: &Url, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let (host, port) = url.dialled();
    connect_any(find(&host, port).await?, from).await
}

/// The same for addresses that were looked up.
pub(crate) async fn connect_any(
    to: Vec<SocketAddr>,
    from: Option<IpAddr>,
) -> io::Result<TcpStream> {
    first(to, |to| connect_from(to, from)).await
}

async fn connect_from(to: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(from) = from.filter(|from| from.is_ipv4() == to.is_ipv4()) else {
        return TcpStream::connect(to).await;
    };
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind((from, 0).into())?;
    socket.connect(to).await
}

/// The first address that answers. The error is that of the last one.
async fn first<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut addresses = addresses.into_iter();
    let mut tries = FuturesUnordered::new();
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "no address");
    loop {
        let next = addresses.next();
        let is_over = next.is_none();
        tries.extend(next.map(&connect));
        let answer = match is_over {
            true => Ok(tries.next().await),
            false => tokio::time::timeout(HEAD_START, tries.next()).await,
        };
        match answer {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => failed = error,
            Ok(None) if is_over => return Err(failed),
            Ok(None) | Err(_) => {}
        }
    }
}

/// At least one, the one to be tried first at the front.
pub async fn find(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Some(address) = literal(host, port) {
        return Ok(vec![address]);
    }
    // Whatever else stands in it.
    let hosts = std::fs::read(HOSTS_FILE).unwrap_or_default();
    let mut found = in_hosts(&String::from_utf8_lossy(&hosts), host, port);
    if found.is_empty() {
        let unknown = |why| io::Error::new(io::ErrorKind::NotFound, why);
        let dns = Dns::of_machine().map_err(unknown)?;
        let addresses = dns.addresses_of(host).await.map_err(unknown)?;
        found =
            addresses.into_iter().map(|address| (address.to_canonical(), port).into()).collect();
    }
    address_order::sort(&mut found);
    Ok(found)
}

/// [`find`], where nothing can be awaited: on a thread of its own, since the caller's may drive a
/// runtime.
pub fn find_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let look = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(find(host, port))
    };
    let found = std::thread::scope(|scope| scope.spawn(look).join());
    found.unwrap_or_else(|_| Err(io::Error::other(format!("lookup {host}: panicked"))))
}

/// What the hosts file has for a name, in its order.
fn in_hosts(text: &str, host: &str, port: u16) -> Vec<SocketAddr> {
    let name = host.trim_end_matches('.');
    let mut found = Vec::new();
    for line in text.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(address) = words.next().and_then(|word| literal(word, port)) else { continue };
        let named = words.any(|word| word.trim_end_matches('.').eq_ignore_ascii_case(name));
        if named && !found.contains(&address) {
            found.push(address);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_comes_from_the_address_that_is_wanted() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        for from in [Some([127, 0, 0, 9].into()), None, Some("::1".parse().unwrap())] {
            let connection = connect(&url, from).await.unwrap();
            let want = from.filter(IpAddr::is_ipv4).unwrap_or([127, 0, 0, 1].into());
            assert_eq!(connection.local_addr().unwrap().ip(), want);
        }
    }

    #[test]
    fn addresses_stand_for_themselves() {
        let text = |host| literal(host, 7).map(|address| address.to_string());
        assert_eq!(text("10.0.0.1").as_deref(), Some("10.0.0.1:7"));
        assert_eq!(text("::1").as_deref(), Some("[::1]:7"));
        assert_eq!(text("::ffff:10.0.0.1").as_deref(), Some("10.0.0.1:7"));
        assert_eq!(text("fe80::1%3").as_deref(), Some("[fe80::1%3]:7"));
        assert_eq!(text("fe80::1%lo").as_deref(), Some("[fe80::1%1]:7"));
        assert_eq!(text("fe80::1%nowhere"), None);
        assert_eq!(text("example.com"), None);
    }

    #[test]
    fn hosts_file() {
        let text = "127.0.0.1 localhost\n# 10.0.0.9 m1\n10.0.0.1\tm1.example M1 # the first\n\
                    fd00::1 m1\n10.0.0.1 m1\nwrong m1\n";
        let found = |name| {
            let found = in_hosts(text, name, 7);
            found.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>()
        };
        assert_eq!(found("m1"), ["10.0.0.1", "fd00::1"]);
        assert_eq!(found("m1.example."), ["10.0.0.1"]);
        assert!(found("first").is_empty() && found("10.0.0.1").is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_says_nothing_keeps_nobody_waiting() {
        let addresses = |last: &[u16]| -> Vec<SocketAddr> {
            last.iter().map(|port| (std::net::Ipv4Addr::LOCALHOST, *port).into()).collect()
        };
        // Port 1 says nothing, 2 refuses, and the others answer.
        let connect = |address: SocketAddr| async move {
            match address.port() {
                1 => std::future::pending().await,
                2 => Err(io::ErrorKind::ConnectionRefused.into()),
                port => Ok(port),
            }
        };
        let begun = tokio::time::Instant::now();
        assert_eq!(first(addresses(&[1, 2, 5, 6]), connect).await.unwrap(), 5);
        assert_eq!(begun.elapsed(), HEAD_START);
        let refused = first(addresses(&[2, 2]), connect).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert!(first(Vec::new(), connect).await.is_err());
    }

    #[tokio::test]
    async fn localhost_is_known_wherever_it_is_asked_for() {
        for found in [find("localhost", 1).await.unwrap(), find_blocking("localhost", 1).unwrap()] {
            assert!(found.iter().all(|address| address.ip().is_loopback() && address.port() == 1));
            assert!(found.iter().any(|address| address.is_ipv4()));
        }
    }
}
