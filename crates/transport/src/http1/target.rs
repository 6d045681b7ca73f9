//! The address in a request, as Go's server takes it (Go net/url url.go parse, for a request): with
//! characters that ought to be escaped, or with a host of its own.

use http::{HeaderValue, Method, Uri};
use std::borrow::Cow;

/// Bytes of an address that [`Uri`] has room for. A longer query is a [`LongQuery`].
const URI_BYTES_MAX: usize = 65_534;

/// The query of a request for which its [`Uri`] has no room; an extension of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongQuery(pub String);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) uri: Uri,
    pub(super) long_query: Option<LongQuery>,
    /// The host that it names, whatever the headers say.
    pub(super) host: Option<HeaderValue>,
}

/// Reads an address; `None` is one that Go refuses.
pub(super) fn read(method: &Method, text: &[u8]) -> Option<Target> {
    if text.is_empty() || text.iter().any(u8::is_ascii_control) {
        return None;
    }
    if text == b"*" {
        return Some(Target { uri: Uri::from_static("*"), long_query: None, host: None });
    }
    let (host, rest) = if text.starts_with(b"/") {
        (None, text)
    } else if method == Method::CONNECT {
        split_host(text)
    } else {
        let end = text.iter().position(|byte| !is_of_scheme(*byte))?;
        let rest = text[end..].strip_prefix(b"://")?;
        if !text[0].is_ascii_alphabetic() {
            return None;
        }
        split_host(rest)
    };
    let (path, query) = match rest.iter().position(|byte| *byte == b'?') {
        Some(at) => (&rest[..at], Some(&rest[at + 1..])),
        None => (rest, None),
    };
    let path = path_escaped(path)?;
    let query = query.map(query_escaped);
    let host = match host {
        Some(host) => Some(HeaderValue::from_bytes(host).ok()?),
        None => None,
    };
    let is_long = path.len() + query.as_ref().map_or(0, |query| 1 + query.len()) > URI_BYTES_MAX;
    let (uri, long_query) = match query {
        Some(query) if is_long => (path, Some(LongQuery(query.into_owned()))),
        Some(query) => (format!("{path}?{query}"), None),
        None => (path, None),
    };
    Some(Target { uri: Uri::try_from(uri).ok()?, long_query, host })
}

fn is_of_scheme(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+-.".contains(&byte)
}

/// The host, without the user before it, and what follows.
fn split_host(text: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let end = text.iter().position(|byte| *byte == b'/').unwrap_or(text.len());
    let end = text.iter().position(|byte| *byte == b'?').unwrap_or(end).min(end);
    let (host, rest) = text.split_at(end);
    let host = host.rsplit(|byte| *byte == b'@').next().unwrap_or(host);
    (Some(host).filter(|host| !host.is_empty()), rest)
}

fn push_escaped(out: &mut String, byte: u8) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    out.push('%');
    out.push(char::from(DIGITS[usize::from(byte >> 4)]));
    out.push(char::from(DIGITS[usize::from(byte & 15)]));
}

/// A path in which only what has a meaning is escaped: pages are found by it. Escaped slashes and
/// dots stay so, since they part nothing. `None` if an escape is none.
fn path_escaped(path: &[u8]) -> Option<String> {
    let mut out = String::with_capacity(path.len().max(1));
    let mut rest = path;
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        if byte == b'%' {
            let digit = |at: usize| char::from(*tail.get(at)?).to_digit(16);
            let code = u8::try_from(digit(0)? * 16 + digit(1)?).ok()?;
            rest = &tail[2..];
            if code.is_ascii_alphanumeric() || b"-_~".contains(&code) {
                out.push(char::from(code));
            } else {
                push_escaped(&mut out, code);
            }
        } else if byte.is_ascii_alphanumeric() || b"/-_.~!$&'()*+,;=:@".contains(&byte) {
            out.push(char::from(byte));
        } else {
            push_escaped(&mut out, byte);
        }
    }
    if out.is_empty() {
        out.push('/');
    }
    Some(out)
}

/// A query with escapes for what [`Uri`] refuses in one. Those that are wrong stay: what reads the
/// query has its own words for them.
fn query_escaped(query: &[u8]) -> Cow<'_, str> {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"#<>".contains(byte);
    match std::str::from_utf8(query) {
        Ok(text) if query.iter().all(is_plain) => Cow::Borrowed(text),
        _ => {
            let mut out = String::with_capacity(query.len() + query.len() / 2);
            for byte in query {
                if is_plain(byte) {
                    out.push(char::from(*byte));
                } else {
                    push_escaped(&mut out, *byte);
                }
            }
            Cow::Owned(out)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(method: Method, text: &[u8]) -> Option<String> {
        let read = read(&method, text)?;
        let host = read.host.map(|host| format!("{} ", host.to_str().unwrap()));
        Some(format!("{}{}", host.unwrap_or_default(), read.uri))
    }

    #[test]
    fn addresses_that_ought_to_be_escaped() {
        for (text, uri) in [
            (&b"/version"[..], "/version"),
            (b"/v2/keys/a<b>|\\^`{}", "/v2/keys/a%3Cb%3E%7C%5C%5E%60%7B%7D"),
            (
                b"/v2/keys/k?prevValue={\"a\":\"<b>\"}",
                "/v2/keys/k?prevValue={%22a%22:%22%3Cb%3E%22}",
            ),
            (b"/k\xc3\xa9?v=\xff#x", "/k%C3%A9?v=%FF%23x"),
            (b"/a#b", "/a%23b"),
            (b"/%68ealth/%2e%2E%2f%25", "/health/%2E%2E%2F%25"),
            (b"/k?v=%zz?", "/k?v=%zz?"),
            (b"*", "*"),
            (b"http://u:p@db:2379/version?a", "db:2379 /version?a"),
            (b"http://db", "db /"),
            (b"HTTP:///health", "/health"),
        ] {
            assert_eq!(shown(Method::GET, text).as_deref(), Some(uri), "{text:?}");
        }
        assert_eq!(shown(Method::CONNECT, b"db:2379").as_deref(), Some("db:2379 /"));
    }

    #[test]
    fn what_go_refuses() {
        for text in [&b""[..], b"version", b"/a%zz", b"/a%4", b"/a\x01", b"/a\x7f", b"1:/a", b"?a"]
        {
            assert_eq!(shown(Method::GET, text), None, "{text:?}");
        }
    }

    #[test]
    fn a_query_has_any_length() {
        let value = "v".repeat(URI_BYTES_MAX);
        let read = read(&Method::PUT, format!("/v2/keys/k?value={value}").as_bytes()).unwrap();
        assert_eq!(read.uri, "/v2/keys/k");
        assert_eq!(read.long_query, Some(LongQuery(format!("value={value}"))));
    }
}
