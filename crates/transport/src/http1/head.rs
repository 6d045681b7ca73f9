//! The head of a request as Go's server reads it, and its words for one that it refuses (Go
//! net/http request.go and server.go readRequest, transfer.go readTransfer, net/textproto
//! reader.go).

use super::target::{self, Target};
use bytes::Bytes;
use http::header::{
    CONNECTION, CONTENT_LENGTH, EXPECT, HOST, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING,
};
use http::{Method, Request, Version};

/// Bytes of a head (Go net/http server.go DefaultMaxHeaderBytes, and what its server reads ahead).
pub(super) const HEAD_BYTES_MAX: usize = (1 << 20) + 4096;

/// Why a request gets no further: the status line's end, and the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BadHead(pub(super) &'static str, pub(super) &'static str);

const fn same(text: &'static str) -> BadHead {
    BadHead(text, text)
}

pub(super) const MALFORMED: BadHead = same("400 Bad Request");
const NO_HOST: BadHead = same("400 Bad Request: missing required Host header");
const ODD_HOST: BadHead = same("400 Bad Request: malformed Host header");
const ODD_NAME: BadHead = same("400 Bad Request: invalid header name");
const VERSION: BadHead = same("505 HTTP Version Not Supported: unsupported protocol version");
const CODING: BadHead = BadHead("501 Not Implemented", "Unsupported transfer encoding");
pub(super) const TOO_LARGE: BadHead = same("431 Request Header Fields Too Large");

/// How far a body goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    Bytes(u64),
    /// As its chunks say.
    Chunks,
}

/// What the client waits for before it sends the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expects {
    Nothing,
    /// To be told to go on.
    Continue,
    /// What nobody knows.
    Other,
}

/// What a head says about its answer and about the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AnswerTerms {
    pub(super) method: Method,
    /// The client knows HTTP/1.1.
    pub(super) is_new: bool,
    /// The connection is to end with the answer.
    pub(super) closes: bool,
    /// A client of HTTP/1.0 that wants to keep the connection.
    pub(super) keeps: bool,
    pub(super) extent: Extent,
    pub(super) expects: Expects,
}

/// Finds the end of a head, going on where it stopped.
#[derive(Debug, Default)]
pub(super) struct End {
    /// Where the line begins that is not whole yet.
    line: usize,
    seen: usize,
}

impl End {
    /// Bytes of the head with the empty line after it, if that is there. An empty first line is a
    /// head of its own.
    pub(super) fn find(&mut self, bytes: &[u8]) -> Option<usize> {
        while let Some(at) = bytes[self.seen..].iter().position(|byte| *byte == b'\n') {
            let end = self.seen + at;
            let is_empty = matches!(&bytes[self.line..end], b"" | b"\r");
            (self.line, self.seen) = (end + 1, end + 1);
            if is_empty {
                return Some(end + 1);
            }
        }
        self.seen = bytes.len();
        None
    }
}

/// The next line, without its end.
fn line(rest: &mut Bytes) -> Bytes {
    let end = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
    let mut line = rest.split_to((end + 1).min(rest.len()));
    line.truncate(end);
    if line.ends_with(b"\r") {
        line.truncate(line.len() - 1);
    }
    line
}

fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

fn trimmed(mut text: Bytes) -> Bytes {
    let start = text.iter().position(|byte| !is_blank(byte)).unwrap_or(text.len());
    let end = text.iter().rposition(|byte| !is_blank(byte)).map_or(start, |at| at + 1);
    text.truncate(end);
    text.split_off(start)
}

/// Reads a whole head.
pub(super) fn read(mut text: Bytes) -> Result<(Request<()>, AnswerTerms), BadHead> {
    let first = line(&mut text);
    let mut words = first.splitn(3, |byte| *byte == b' ');
    let (Some(method), Some(address), Some(version)) = (words.next(), words.next(), words.next())
    else {
        return Err(MALFORMED);
    };
    let method = Method::from_bytes(method).map_err(|_| MALFORMED)?;
    let (major, minor) = match version {
        [b'H', b'T', b'T', b'P', b'/', major @ b'0'..=b'9', b'.', minor @ b'0'..=b'9'] => {
            (major - b'0', minor - b'0')
        }
        _ => return Err(MALFORMED),
    };
    let Target { uri, long_query, host } = target::read(&method, address).ok_or(MALFORMED)?;
    let (mut headers, has_odd_name) = fields(&mut text)?;
    let is_new = major > 1 || major == 1 && minor > 0;
    if headers.get_all(HOST).iter().count() > 1 {
        return Err(MALFORMED);
    }
    let extent = extent(&headers, is_new)?;
    if major != 1 {
        return Err(VERSION);
    }
    match headers.get(HOST) {
        None if is_new && method != Method::CONNECT => return Err(NO_HOST),
        Some(host) if !host.as_bytes().iter().all(is_of_host) => return Err(ODD_HOST),
        _ => {}
    }
    if has_odd_name {
        return Err(ODD_NAME);
    }
    if let Some(host) = host {
        headers.insert(HOST, host);
    }
    let has_token = |name: &HeaderName, token: &[u8]| {
        let values = headers.get_all(name).iter();
        let mut tokens = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
        tokens.any(|one| one.trim_ascii().eq_ignore_ascii_case(token))
    };
    let keeps = !is_new && has_token(&CONNECTION, b"keep-alive");
    let expects = match headers.get(EXPECT) {
        None => Expects::Nothing,
        Some(value) if value.is_empty() => Expects::Nothing,
        Some(_) if !has_token(&EXPECT, b"100-continue") => Expects::Other,
        Some(_) if is_new && extent != Extent::Bytes(0) => Expects::Continue,
        Some(_) => Expects::Nothing,
    };
    // Who asks for both by HTTP/1.0 keeps it.
    let closes = if is_new { has_token(&CONNECTION, b"close") } else { !keeps };
    let asked = AnswerTerms { method: method.clone(), is_new, closes, keeps, extent, expects };
    let mut request = Request::new(());
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    *request.version_mut() = if is_new { Version::HTTP_11 } else { Version::HTTP_10 };
    *request.headers_mut() = headers;
    if let Some(query) = long_query {
        request.extensions_mut().insert(query);
    }
    Ok((request, asked))
}

/// The header fields, and whether the name of one has a space in it.
fn fields(text: &mut Bytes) -> Result<(HeaderMap, bool), BadHead> {
    let mut headers = HeaderMap::new();
    let mut has_odd_name = false;
    if text.first().is_some_and(is_blank) {
        return Err(MALFORMED);
    }
    loop {
        let mut field = line(text);
        if field.is_empty() {
            return Ok((headers, has_odd_name));
        }
        let Some(colon) = field.iter().position(|byte| *byte == b':') else {
            return Err(MALFORMED);
        };
        // What goes on in the next line, as it did long ago.
        if text.first().is_some_and(is_blank) {
            let mut whole = trimmed(field).to_vec();
            while text.first().is_some_and(is_blank) {
                whole.push(b' ');
                whole.extend_from_slice(&trimmed(line(text)));
            }
            field = whole.into();
        }
        let value = trimmed(field.slice(colon + 1..));
        let value = HeaderValue::from_maybe_shared(value).map_err(|_| MALFORMED)?;
        let name = &field[..colon];
        match HeaderName::from_bytes(name) {
            // The map has room for 24,576 names.
            Ok(name) => _ = headers.try_append(name, value).map_err(|_| TOO_LARGE)?,
            Err(_) if name.contains(&b' ') && is_name_but_for_spaces(name) => has_odd_name = true,
            Err(_) => return Err(MALFORMED),
        }
    }
}

fn is_name_but_for_spaces(name: &[u8]) -> bool {
    let rest: Vec<u8> = name.iter().copied().filter(|byte| *byte != b' ').collect();
    rest.is_empty() || HeaderName::from_bytes(&rest).is_ok()
}

fn is_of_host(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!$%&()*+,-.:;=['_]~".contains(byte)
}

/// How far the body goes. IMPORTANT: who reads a request otherwise than a proxy before this server
/// takes a part of its body for a request of its own; so there is one way to say it.
fn extent(headers: &HeaderMap, is_new: bool) -> Result<Extent, BadHead> {
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    let coding = codings.next().filter(|_| is_new);
    if let Some(coding) = coding
        && (codings.next().is_some() || !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
    {
        return Err(CODING);
    }
    let mut lengths = headers.get_all(CONTENT_LENGTH).iter().map(HeaderValue::as_bytes);
    let length = match lengths.next() {
        None => 0,
        Some(first) => {
            if lengths.any(|other| other != first) || !first.iter().all(u8::is_ascii_digit) {
                return Err(MALFORMED);
            }
            let number = std::str::from_utf8(first).ok().and_then(|text| text.parse::<i64>().ok());
            number.and_then(|number| u64::try_from(number).ok()).ok_or(MALFORMED)?
        }
    };
    Ok(if coding.is_some() { Extent::Chunks } else { Extent::Bytes(length) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<(Request<()>, AnswerTerms), BadHead> {
        assert_eq!(End::default().find(text.as_bytes()), Some(text.len()), "{text:?}");
        super::read(Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn the_end_of_a_head_is_found_in_pieces() {
        let text = b"GET / HTTP/1.1\r\nHost: x\n \r\na:b\r\n\r\nbody\n\n";
        let mut end = End::default();
        let found: Vec<usize> = (0..text.len()).filter_map(|to| end.find(&text[..to])).collect();
        assert_eq!(found.first(), Some(&34));
        assert_eq!(End::default().find(b"\r\nGET / HTTP/1.1\r\n"), Some(2));
        assert_eq!(End::default().find(b"GET / HTTP/1.1\r\n\r"), None);
    }

    #[test]
    fn odd_heads_are_read() {
        let (request, asked) =
            read("PUT /k HTTP/1.1\nhOST:x\r\nA: 1\r\n\t 2 \r\nA:\r\nContent-Length: 3\r\n\r\n")
                .unwrap();
        let values: Vec<&HeaderValue> = request.headers().get_all("a").iter().collect();
        assert_eq!(values, ["1 2", ""]);
        assert_eq!((asked.extent, asked.closes), (Extent::Bytes(3), false));
        let (_, old) = read("GET / HTTP/1.0\r\n\r\n").unwrap();
        assert!(old.closes && !old.is_new);
        let (_, kept) = read("GET / HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n").unwrap();
        assert!(!kept.closes && kept.keeps);
        let head = "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: Chunked\r\n";
        let (_, chunked) = read(&format!("{head}Expect: 100-Continue\r\n\r\n")).unwrap();
        assert_eq!((chunked.extent, chunked.expects), (Extent::Chunks, Expects::Continue));
    }

    #[test]
    fn refusals_in_gos_words() {
        const HOST: &str = "Host: x\r\n";
        for (first, fields, refusal) in [
            ("", "", MALFORMED),
            ("GET /", "", MALFORMED),
            ("GET / ", "", MALFORMED),
            ("GET  / HTTP/1.1", HOST, MALFORMED),
            ("GET / HTTP/1.10", HOST, MALFORMED),
            ("G(T / HTTP/1.1", HOST, MALFORMED),
            ("GET / HTTP/2.0", HOST, VERSION),
            ("GET / HTTP/1.1", "", NO_HOST),
            ("GET / HTTP/1.1", "Host: x\r\nHost: x\r\n", MALFORMED),
            ("GET / HTTP/1.1", "Host: a b\r\n", ODD_HOST),
            ("GET / HTTP/1.1", "Host: x\r\nA : b\r\n", ODD_NAME),
            ("GET / HTTP/1.1", " A: b\r\n", MALFORMED),
            ("GET / HTTP/1.1", "A\r\n : b\r\n", MALFORMED),
            ("GET / HTTP/1.1", ": b\r\n", MALFORMED),
            ("GET / HTTP/1.1", "A: \x01\r\n", MALFORMED),
            ("GET / HTTP/1.1", "Host: x\r\nContent-Length: +1\r\n", MALFORMED),
            ("GET / HTTP/1.1", "Host: x\r\nContent-Length:\r\n", MALFORMED),
            ("GET / HTTP/1.1", "Content-Length: 1\r\nContent-Length: 2\r\n", MALFORMED),
            ("GET / HTTP/1.1", "Transfer-Encoding: gzip, chunked\r\n", CODING),
        ] {
            let text = if first.is_empty() { "\r\n" } else { &format!("{first}\r\n{fields}\r\n") };
            assert_eq!(read(text).unwrap_err(), refusal, "{text:?}");
        }
    }

    #[test]
    fn there_may_be_thousands_of_fields() {
        let many: String = (0..20_000).map(|at| format!("x-{at}: {at}\r\n")).collect();
        let (request, _) = read(&format!("GET / HTTP/1.1\r\nHost: x\r\n{many}\r\n")).unwrap();
        assert_eq!(request.headers().len(), 20_001);
        let many: String = (0..40_000).map(|at| format!("x-{at}: {at}\r\n")).collect();
        assert_eq!(read(&format!("GET / HTTP/1.1\r\n{many}\r\n")).unwrap_err(), TOO_LARGE);
    }
}
