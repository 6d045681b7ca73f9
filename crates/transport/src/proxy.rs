//! HTTP proxies for outbound requests: their URLs, `CONNECT` tunnels, and `HTTPS_PROXY`.

use crate::client::Client;
use crate::tls::{CONNECT_TIMEOUT, Connector, Io};
use crate::uri::address;
use base64::Engine as _;
use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request, Uri};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use rusd_base::url::Url;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// The time for a tunnel: a connection to the proxy, the proxy's own, and the TLS handshake.
const TUNNEL_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_mul(3);

/// A proxy server.
#[derive(Clone)]
pub(crate) struct Proxy {
    pub url: Url,
    /// The credentials in its URL, as `Proxy-Authorization`.
    pub authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Parses a URL, whose default scheme is `http`. Errors do not quote its credentials.
    pub fn parse(text: &str) -> io::Result<Proxy> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (user, host) = rest.rsplit_once('@').map_or((None, rest), |(u, h)| (Some(u), h));
        let bad = |why: String| {
            let text = format!("invalid proxy address {host:?}: {why}");
            io::Error::new(io::ErrorKind::InvalidInput, text)
        };
        let uri =
            format!("{scheme}://{host}").parse::<Uri>().map_err(|why| bad(why.to_string()))?;
        let authorization = user.map(|user| {
            let user = base64::engine::general_purpose::STANDARD.encode(percent_decoded(user));
            HeaderValue::try_from(format!("Basic {user}")).expect("base64 is plain text")
        });
        Ok(Proxy { url: address(&uri).map_err(|why| bad(why.to_string()))?, authorization })
    }

    /// A TLS connection to `server` through the proxy, which sees only the server's name.
    pub async fn tunnel(&self, connector: &Connector, server: &Url) -> io::Result<Box<dyn Io>> {
        let mut client = Client::over(connector.connect(&self.url).await?).await?;
        let mut request = Request::connect(&server.host)
            .header(HOST, &server.host)
            .body(Full::new(Bytes::new()))
            .map_err(io::Error::other)?;
        let credentials = self.authorization.clone();
        request.headers_mut().extend(credentials.map(|value| (PROXY_AUTHORIZATION, value)));
        let response = client.sender.send_request(request).await.map_err(io::Error::other)?;
        if !response.status().is_success() {
            return Err(io::Error::other(format!("the proxy answers {}", response.status())));
        }
        let through = hyper::upgrade::on(response).await.map_err(io::Error::other)?;
        connector.secure(TokioIo::new(through), server).await
    }
}

/// The proxy that `HTTPS_PROXY` names, with the exceptions of `NO_PROXY`.
#[derive(Clone)]
pub struct HttpsProxy {
    proxy: Proxy,
    exceptions: Vec<String>,
}

impl HttpsProxy {
    /// Reads the variables in upper or else lower case. `get` returns `None` for an empty one.
    pub fn from_env<'a>(get: impl Fn(&str) -> Option<&'a str>) -> io::Result<Option<HttpsProxy>> {
        let get = |name: &str| get(name).or_else(|| get(&name.to_lowercase()));
        let Some(url) = get("HTTPS_PROXY") else { return Ok(None) };
        let named = |error| io::Error::other(format!("HTTPS_PROXY: {error}"));
        let exceptions = get("NO_PROXY").unwrap_or_default().split([',', ' ']);
        Ok(Some(HttpsProxy {
            proxy: Proxy::parse(url.trim()).map_err(named)?,
            exceptions: exceptions.filter(|it| !it.is_empty()).map(str::to_lowercase).collect(),
        }))
    }

    /// Connects to `server`: through the proxy if it has TLS and is no exception.
    pub async fn connect(&self, connector: &Connector, server: &Url) -> io::Result<Box<dyn Io>> {
        if !server.is_tls() || self.exceptions.iter().any(|entry| covers(entry, server)) {
            return connector.connect(server).await;
        }
        let tunnel = tokio::time::timeout(TUNNEL_TIMEOUT, self.proxy.tunnel(connector, server));
        let tunnel = tunnel.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        tunnel.map_err(|error| io::Error::other(format!("via proxy {}: {error}", self.proxy.url)))
    }
}

/// Whether an entry of `NO_PROXY` covers `server`. It is `*`, an address, a CIDR block, or a domain
/// with its subdomains; an address or a domain may have a port.
fn covers(entry: &str, server: &Url) -> bool {
    let host = server.hostname().to_lowercase();
    if let Ok(ip) = host.parse::<IpAddr>() {
        let (network, bits) = entry.split_once('/').unwrap_or((entry, "128"));
        let (common_bits, width) = match (ip, network.trim_matches(['[', ']']).parse()) {
            (IpAddr::V4(a), Ok(IpAddr::V4(b))) => ((a.to_bits() ^ b.to_bits()).leading_zeros(), 32),
            (IpAddr::V6(a), Ok(IpAddr::V6(b))) => {
                ((a.to_bits() ^ b.to_bits()).leading_zeros(), 128)
            }
            _ => return entry == "*" || entry == server.host,
        };
        return bits.parse().is_ok_and(|bits: u32| common_bits >= bits.min(width));
    }
    let name = if entry.contains(':') { server.host.to_lowercase() } else { host };
    let domain = entry.trim_start_matches('*').trim_start_matches('.');
    entry == "*" || name == domain || name.ends_with(&format!(".{domain}"))
}

fn percent_decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part[2..].bytes())),
            None => bytes.extend(format!("%{part}").bytes()),
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_covers_domains_addresses_and_blocks() {
        for (host, matching, other) in [
            (
                "s3.Example.com",
                "* example.com .example.com *.example.com example.com:443",
                "ample.com",
            ),
            ("s3.example.com", "s3.example.com", "example.com:80 10.0.0.0/8 ."),
            ("10.1.2.3", "* 10.1.2.3 10.0.0.0/8 10.1.2.3:443", "2.3 10.1.2.4 10.2.0.0/16 ::/0"),
            ("[::1]", "::1 [::1] ::/64 [::1]:443", "::2 127.0.0.1"),
        ] {
            let server = address(&format!("https://{host}").parse().unwrap()).unwrap();
            matching.split(' ').for_each(|entry| assert!(covers(entry, &server), "{entry}"));
            other.split(' ').for_each(|entry| assert!(!covers(entry, &server), "{entry}"));
        }
    }

    #[test]
    fn proxy_decodes_credentials_and_keeps_them_out_of_errors() {
        let proxy = Proxy::parse("http://a:p%40%@host:1/").unwrap();
        assert_eq!(proxy.authorization.unwrap(), "Basic YTpwQCU=");
        let error = Proxy::parse("socks5://a:secret@host").err().unwrap().to_string();
        assert!(error.contains("socks5") && !error.contains("secret"), "{error}");
    }
}
