//! WebSockets before the gateway's paths, for browsers that cannot read a stream otherwise: each
//! message of the client's is a request, each line of the answer a message (grpc-websocket-proxy as
//! etcd v3.5.17 `server/embed/serve.go` createMux sets it up).

use super::Gateway;
use axum::body::Body;
use axum::http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures_util::{Sink, SinkExt, StreamExt};
use rusd_transport::http1::{TakeOver, Taken};
use rusd_transport::reset::ResetSignal;
use rusd_transport::response::failure;
use rusd_transport::tls::Io;
use sha1::{Digest as _, Sha1};
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::{Error as SocketError, ProtocolError};
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message, Role, WebSocketConfig};

const VERSION: HeaderValue = HeaderValue::from_static("13");
/// What an answer adds to the client's key, to show that it knows the protocol (RFC 6455 §1.3).
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The name of the protocol with which browsers send a token, as they can set no other header.
const BEARER: &str = "Bearer";
/// A cookie that may hold it instead.
const TOKEN_COOKIE: &str = "token";
/// Requests that wait for the method to take them; then the client has to.
const REQUESTS_WAITING: usize = 1;
const READ_BUFFER_BYTES: usize = 4096;
/// Longest wait for a client to take the close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

fn names(headers: &HeaderMap, header: &HeaderName, token: &str) -> bool {
    let values = headers.get_all(header).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|one| one.trim().eq_ignore_ascii_case(token))
}

/// Whether a request asks for a WebSocket.
pub fn is_wanted(headers: &HeaderMap) -> bool {
    names(headers, &CONNECTION, "upgrade") && names(headers, &UPGRADE, "websocket")
}

/// Answers such a request; the rest happens when the connection has changed over.
pub fn upgrade(gateway: Gateway, path: String, request: &Request<Body>) -> Response<Body> {
    let headers = request.headers();
    let key = headers.get(SEC_WEBSOCKET_KEY).filter(|key| !key.is_empty());
    let refused = if request.method() != Method::GET {
        Some(StatusCode::METHOD_NOT_ALLOWED)
    } else {
        let fits = names(headers, &SEC_WEBSOCKET_VERSION, "13") && key.is_some();
        (!fits).then_some(StatusCode::BAD_REQUEST)
    };
    if let Some(status) = refused {
        let mut response = failure(status, status.canonical_reason().unwrap_or_default());
        response.headers_mut().insert(SEC_WEBSOCKET_VERSION, VERSION);
        return response;
    }
    let key = key.map(HeaderValue::as_bytes).unwrap_or_default();
    let proof = BASE64.encode(Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize());
    let protocol = headers.get(SEC_WEBSOCKET_PROTOCOL).map(HeaderValue::as_bytes);
    let protocol = match protocol {
        Some(protocol) if protocol.starts_with(BEARER.as_bytes()) => {
            format!("Sec-WebSocket-Protocol: {BEARER}\r\n")
        }
        _ => String::new(),
    };
    let head = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {proof}\r\n{protocol}\r\n"
    );
    let caller = authorization(headers);
    TakeOver::response(async move |(mut stream, first): Taken| {
        if stream.write_all(head.as_bytes()).await.is_err() || stream.flush().await.is_err() {
            return;
        }
        let bytes_max = gateway.value_bytes_max();
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .write_buffer_size(0)
            .max_message_size(Some(bytes_max))
            .max_frame_size(Some(bytes_max));
        let socket =
            WebSocketStream::from_partially_read(stream, first.into(), Role::Server, Some(config));
        converse(&gateway, &path, caller, socket.await).await;
    })
}

/// What the request says of its caller: the token in a cookie, or else behind the protocol's name.
fn authorization(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let cookie = cookies
        .flat_map(|value| value.split(';'))
        .filter_map(|cookie| cookie.trim().split_once('='))
        .find(|(name, _)| *name == TOKEN_COOKIE)
        .map(|(_, token)| token.trim_matches('"'));
    let protocol = || {
        let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
        Some(protocols.split_once(BEARER)?.1.strip_prefix(',')?.trim())
    };
    HeaderValue::try_from(format!("{BEARER} {}", cookie.or_else(protocol)?)).ok()
}

/// Serves one call. A client's close frame is echoed, and a protocol error gets a close frame too.
/// If the call ends first the connection closes without one, as with etcd: clients take that for a
/// failure, and reconnect.
async fn converse(
    gateway: &Gateway,
    path: &str,
    caller: Option<HeaderValue>,
    socket: WebSocketStream<Box<dyn Io>>,
) {
    let (mut to_client, mut from_client) = socket.split();
    let (requests, waiting) = mpsc::channel::<Bytes>(REQUESTS_WAITING);
    let receiving = async {
        while let Some(message) = from_client.next().await {
            match message {
                Ok(message @ (Message::Text(_) | Message::Binary(_))) => {
                    // A method that takes no more requests still responds.
                    let _ = requests.send([&message.into_data()[..], b"\n"].concat().into()).await;
                }
                // The library has queued the echo.
                Ok(Message::Close(_)) => return None,
                Ok(_) => {}
                Err(error) => return close_code(&error),
            }
        }
        None
    };
    let answering = async {
        let body = ReceiverStream::new(waiting).map(Ok::<_, Infallible>);
        let mut request = Request::new(Body::from_stream(body));
        *request.method_mut() = Method::POST;
        request.headers_mut().extend(caller.map(|caller| (AUTHORIZATION, caller)));
        let answer = gateway.answer(path, request).await;
        tokio::select! {
            () = ResetSignal::of(answer.extensions()) => {}
            _ = send_lines(answer.into_body(), &mut to_client) => {}
        }
    };
    let code = tokio::select! {
        code = receiving => code,
        () = answering => return,
    };
    let mut socket = to_client.reunite(from_client).expect("they are halves of one socket");
    let closing = async {
        let _ = match code {
            Some(code) => socket.close(Some(CloseFrame { code, reason: "".into() })).await,
            None => socket.flush().await,
        };
        socket.get_mut().shutdown().await
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, closing).await;
}

/// The status of the close frame for an error in reading; `None` if the connection is lost.
fn close_code(error: &SocketError) -> Option<CloseCode> {
    match error {
        SocketError::Protocol(ProtocolError::ResetWithoutClosingHandshake) => None,
        SocketError::Protocol(_) => Some(CloseCode::Protocol),
        SocketError::Capacity(_) => Some(CloseCode::Size),
        SocketError::Utf8(_) => Some(CloseCode::Invalid),
        _ => None,
    }
}

/// Sends each line of a body as one message, in fragments if it spans several chunks. Returns
/// `None` if the body or the connection fails.
async fn send_lines(body: Body, to_client: &mut (impl Sink<Message> + Unpin)) -> Option<()> {
    let mut is_open = false;
    let mut send = async |text: Bytes, is_final: bool| {
        if text.is_empty() && !is_open {
            return Some(());
        }
        let kind = if is_open { Data::Continue } else { Data::Text };
        is_open = !is_final;
        let frame = Frame::message(text, OpCode::Data(kind), is_final);
        to_client.send(Message::Frame(frame)).await.ok()
    };
    let mut chunks = body.into_data_stream();
    // Held back until the next chunk, so that a last line without a newline is one frame, as with
    // etcd. A client cannot use a fragment before its message is complete anyway.
    let mut unfinished = Bytes::new();
    while let Some(chunk) = chunks.next().await {
        let mut chunk = chunk.ok()?;
        if chunk.is_empty() {
            continue;
        }
        if !unfinished.is_empty() {
            send(unfinished, false).await?;
        }
        while let Some(end) = chunk.iter().position(|byte| *byte == b'\n') {
            send(chunk.split_to(end + 1).slice(..end), true).await?;
        }
        unfinished = chunk;
    }
    send(unfinished, true).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn line_that_spans_chunks_is_one_message() {
        let (server, client) = tokio::io::duplex(1024);
        let mut server = WebSocketStream::from_raw_socket(server, Role::Server, None).await;
        let client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let chunks = ["a\n\nb", "", "c\nd", "e"].map(Ok::<_, Infallible>);
        let body = Body::from_stream(futures_util::stream::iter(chunks));
        send_lines(body, &mut server).await.unwrap();
        send_lines(Body::from("whole"), &mut server).await.unwrap();
        let texts = client.take(4).map(|message| message.unwrap().to_string());
        assert_eq!(texts.collect::<Vec<_>>().await, ["a", "bc", "de", "whole"]);
    }

    /// The error that ends a stream is such a line.
    #[tokio::test]
    async fn last_line_without_a_newline_is_one_frame() {
        let (server, mut client) = tokio::io::duplex(1024);
        let mut server = WebSocketStream::from_raw_socket(server, Role::Server, None).await;
        let chunks = ["a\n", "end", ""].map(Ok::<_, Infallible>);
        let body = Body::from_stream(futures_util::stream::iter(chunks));
        send_lines(body, &mut server).await.unwrap();
        drop(server);
        let mut frames = Vec::new();
        tokio::io::copy(&mut client, &mut frames).await.unwrap();
        assert_eq!(frames, b"\x81\x01a\x81\x03end");
    }
}
