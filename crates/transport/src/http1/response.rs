//! Answers as Go's server writes them: the names of headers letter by letter, their order, and what
//! it adds (Go net/http server.go chunkWriter.writeHeader).

use super::head::{AnswerTerms, BadHead};
use crate::response::{TEXT, found_type, length};
use axum::body::Body;
use bytes::{Buf, Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HeaderName, TRANSFER_ENCODING};
use http::{Method, Response, StatusCode};
use http_body::{Body as _, Frame};
use httpdate::fmt_http_date;
use rusd_base::clock::{Clock as _, SystemClock};
use std::fmt::Write as _;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;
use std::time::UNIX_EPOCH;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

/// Bytes of an answer that are gathered before they are written.
const GATHERED_BYTES: usize = 16 * 1024;

/// What the client is told before it sends a body.
pub(super) const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// How the end of a body is known.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// There is none, or its length was said.
    Length,
    Chunks,
    /// The connection's.
    Close,
}

/// The whole answer to a request that cannot be read.
pub(super) fn refusal(BadHead(line, page): BadHead) -> String {
    format!("HTTP/1.1 {line}\r\nContent-Type: {TEXT}\r\nConnection: close\r\n\r\n{page}")
}

/// The texts in which Go differs (Go net/http status.go).
fn reason(status: StatusCode) -> &'static str {
    match status {
        StatusCode::PAYLOAD_TOO_LARGE => "Request Entity Too Large",
        StatusCode::URI_TOO_LONG => "Request URI Too Long",
        StatusCode::RANGE_NOT_SATISFIABLE => "Requested Range Not Satisfiable",
        other => other.canonical_reason().unwrap_or("Unknown"),
    }
}

/// A name as Go writes it: each word begins with a capital letter.
fn push_name(out: &mut BytesMut, name: &HeaderName) {
    let mut is_first = true;
    for byte in name.as_str().bytes() {
        out.extend_from_slice(&[if is_first { byte.to_ascii_uppercase() } else { byte }]);
        is_first = byte == b'-';
    }
}

fn push_field(out: &mut BytesMut, name: &HeaderName, value: &[u8]) {
    push_name(out, name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// Whether the page wants the connection to end.
pub(super) fn says_close(response: &Response<Body>) -> bool {
    let said = response.headers().get(CONNECTION);
    said.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"))
}

/// Writes the head; whether the connection goes on, and how the body ends.
fn head(
    out: &mut BytesMut,
    asked: &AnswerTerms,
    response: &Response<Body>,
    goes_on: bool,
) -> (bool, End) {
    let status = response.status();
    let has_body = !status.is_informational()
        && ![StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&status);
    let is_head = asked.method == Method::HEAD;
    let length = length(response);
    // Whether a page asked about alone has nothing to say, or only for now, nobody knows.
    let length = length.filter(|length| has_body && (!is_head || *length > 0));
    let headers = response.headers();
    let says_close = says_close(response);
    let end = match length {
        None if is_head || !has_body => End::Length,
        None if asked.is_new => End::Chunks,
        None => End::Close,
        Some(_) => End::Length,
    };
    let goes_on = goes_on && !asked.closes && !says_close && end != End::Close;
    let version = if asked.is_new { "HTTP/1.1" } else { "HTTP/1.0" };
    let _ = write!(out, "{version} {} {}\r\n", status.as_str(), reason(status));
    let mut names: Vec<&HeaderName> = headers.keys().collect();
    names.retain(|name| ![CONTENT_LENGTH, TRANSFER_ENCODING].contains(name));
    names.sort_unstable_by_key(|name| name.as_str());
    for name in names {
        headers.get_all(name).iter().for_each(|value| push_field(out, name, value.as_bytes()));
    }
    // What the page has not said the server adds, in this order.
    if !headers.contains_key(DATE) {
        push_field(out, &DATE, fmt_http_date(UNIX_EPOCH + SystemClock.unix()).as_bytes());
    }
    if let Some(length) = length {
        push_field(out, &CONTENT_LENGTH, length.to_string().as_bytes());
    }
    if let Some(kind) = found_type(response) {
        push_field(out, &CONTENT_TYPE, kind.as_bytes());
    }
    if !goes_on && asked.is_new && !says_close {
        push_field(out, &CONNECTION, b"close");
    } else if goes_on && asked.keeps {
        push_field(out, &CONNECTION, b"keep-alive");
    }
    if end == End::Chunks {
        push_field(out, &TRANSFER_ENCODING, b"chunked");
    }
    out.extend_from_slice(b"\r\n");
    (goes_on, end)
}

/// Writes an answer while it comes. Whether the connection can go on.
pub(super) async fn write<W: AsyncWrite + Unpin>(
    to: &mut W,
    asked: &AnswerTerms,
    response: Response<Body>,
    goes_on: bool,
) -> io::Result<bool> {
    let mut out = BytesMut::new();
    let (goes_on, end) = head(&mut out, asked, &response, goes_on);
    let is_head = asked.method == Method::HEAD;
    let mut body = if is_head { Body::empty() } else { response.into_body() };
    loop {
        // What is there leaves together; what has to be waited for comes later.
        let mut next = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await;
        if next.is_pending() {
            send(to, &mut out).await?;
            next = Poll::Ready(poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await);
        }
        let Poll::Ready(Some(frame)) = next else { break };
        if frame.is_err() {
            send(to, &mut out).await?;
        }
        // A body that cannot go on is cut off, so that nobody takes it for a whole one.
        let Ok(data) = frame.map_err(io::Error::other)?.into_data().map_err(|_: Frame<Bytes>| ())
        else {
            continue;
        };
        if data.is_empty() {
            continue;
        }
        if end == End::Chunks {
            let _ = write!(out, "{:x}\r\n", data.len());
        }
        let tail: &[u8] = if end == End::Chunks { b"\r\n" } else { b"" };
        if data.len() < GATHERED_BYTES {
            out.extend_from_slice(&data);
            out.extend_from_slice(tail);
        } else {
            to.write_all_buf(&mut out.split().chain(data).chain(tail)).await?;
        }
        if out.len() >= GATHERED_BYTES {
            send(to, &mut out).await?;
        }
    }
    if end == End::Chunks {
        out.extend_from_slice(b"0\r\n\r\n");
    }
    send(to, &mut out).await?;
    Ok(goes_on)
}

async fn send<W: AsyncWrite + Unpin>(to: &mut W, out: &mut BytesMut) -> io::Result<()> {
    to.write_all(out).await?;
    out.clear();
    to.flush().await
}
