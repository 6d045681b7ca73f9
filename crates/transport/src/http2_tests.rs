//! HTTP/2 as gRPC clients speak it, frame by frame where no library would send it.

use super::tests::{Running, run};
use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [&head, payload].concat()
}

/// A field that stands for itself, uncompressed.
fn field(name: &str, value: &str) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    [vec![0], text(name), text(value)].concat()
}

/// What the server says to a request with these fields: the body, or the frame that came instead.
async fn get(server: &Running, fields: &[(&str, &str)]) -> Result<String, u8> {
    let common = [(":method", "GET"), (":scheme", "http"), (":path", "/host")];
    ask(server, &[&common, fields].concat(), END_STREAM, &[]).await
}

/// The same; `data` are the frames after the one with the fields.
async fn ask(
    server: &Running,
    fields: &[(&str, &str)],
    flags: u8,
    data: &[u8],
) -> Result<String, u8> {
    let mut stream = TcpStream::connect(&server.addr).await.unwrap();
    let block: Vec<u8> = fields.iter().flat_map(|(name, value)| field(name, value)).collect();
    let request = frame(HEADERS, END_HEADERS | flags, 1, &block);
    stream.write_all(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()).await.unwrap();
    // The server's windows are those of its settings once these are acknowledged.
    let acknowledged = frame(SETTINGS, ACK, 0, &[]);
    let mut rest = Some([&acknowledged, &request, data].concat());
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        match head[3] {
            DATA => return Ok(String::from_utf8(payload).unwrap()),
            SETTINGS => {
                if let Some(rest) = rest.take() {
                    stream.write_all(&rest).await.unwrap();
                }
            }
            HEADERS | WINDOW_UPDATE => {}
            other => return Err(other),
        }
    }
}

/// As etcd's client 3.5.0 sends it (with the API servers of Kubernetes 1.22 and 1.23), and Go's,
/// Java's and C's clients of a unix socket.
#[tokio::test]
async fn an_authority_may_be_anything() {
    let server = run(None, true, false);
    let long = format!("#initially=[{}]", "127.0.0.1:2379;".repeat(6));
    for authority in [
        "#initially=[127.0.0.1:2379]",
        &long,
        "/run/etcd.sock",
        "%2Frun%2Fetcd.sock",
        "unix:/run/etcd.sock",
        "a b",
    ] {
        let host = get(&server, &[(":authority", authority)]).await;
        assert_eq!(host, Ok(format!("host {}", "-".repeat(authority.len()))), "{authority}");
    }
    for authority in ["127.0.0.1:2379", "etcd_1.etcd_cluster:2379", "[fe80::1%eth0]:2379", ""] {
        let host = get(&server, &[(":authority", authority)]).await;
        assert_eq!(host, Ok(format!("host {authority}")));
    }
    assert_eq!(get(&server, &[]).await, Ok("host ".to_owned()));
    assert_eq!(get(&server, &[("host", "h")]).await, Ok("host h".to_owned()));
    server.stop().await;
}

type Client<B> = hyper::client::conn::http2::SendRequest<B>;

async fn client<B>(server: &Running) -> Client<B>
where
    B: http_body::Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let io = TcpStream::connect(&server.addr).await.unwrap();
    let shook = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(io));
    let (client, driver) = shook.await.unwrap();
    tokio::spawn(driver);
    client
}

/// Many pieces, each a frame of its own.
fn pieces(
    count: usize,
    piece: &'static [u8],
) -> impl http_body::Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static {
    let frames = (0..count).map(move |_| Ok(Frame::data(Bytes::from_static(piece))));
    StreamBody::new(futures_util::stream::iter(frames))
}

/// Renewals of a client with that many leases, as many as fit into a stream's window; the server
/// reads them late.
#[tokio::test]
async fn many_small_messages_at_once_are_no_abuse() {
    const COUNT: usize = 65_000;
    const MESSAGE: &[u8] = b"\0\0\0\0\x0a\x08\xff\xff\xff\xff\xff\xff\xff\xff\x7f";
    let server = run(None, true, false);
    let fields = [(":method", "POST"), (":scheme", "http"), (":path", "/late")];
    let mut data = frame(DATA, 0, 1, MESSAGE).repeat(COUNT);
    data.extend(frame(DATA, END_STREAM, 1, &[]));
    let read = ask(&server, &fields, 0, &data).await;
    assert_eq!(read, Ok((COUNT * MESSAGE.len()).to_string()));
    server.stop().await;
}

/// The server answers at once and the rest of the request is still on its way.
#[tokio::test]
async fn refused_requests_leave_the_connection_alone() {
    const REQUESTS: usize = 300;
    static PIECE: [u8; 16 * 1024] = [0; 16 * 1024];
    let server = run(None, true, false);
    let client = client(&server).await;
    let mut refused = tokio::task::JoinSet::new();
    for _ in 0..REQUESTS {
        let request = http::Request::post("http://x/who").body(pieces(192, &PIECE)).unwrap();
        let mut client = client.clone();
        refused.spawn(async move {
            let answered =
                tokio::time::timeout(Duration::from_secs(30), client.send_request(request));
            answered.await.unwrap().unwrap().status()
        });
    }
    while let Some(status) = refused.join_next().await {
        assert_eq!(status.unwrap(), http::StatusCode::METHOD_NOT_ALLOWED);
    }
    server.stop().await;
}

/// curl takes an answer that comes before it has sent its request for a broken one.
#[tokio::test]
async fn a_page_that_does_not_read_answers_behind_the_request() {
    const PING: u8 = 6;
    const RESET: u8 = 3;
    let server = run(None, true, false);
    let mut stream = TcpStream::connect(&server.addr).await.unwrap();
    let fields =
        [(":method", "POST"), (":scheme", "http"), (":path", "/nowhere"), ("content-length", "4")];
    let block: Vec<u8> = fields.iter().flat_map(|(name, value)| field(name, value)).collect();
    let begin = [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frame(HEADERS, END_HEADERS, 1, &block)];
    stream.write_all(&begin.concat()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let end = [frame(DATA, END_STREAM, 1, b"body"), frame(PING, 0, 0, &[0; 8])];
    stream.write_all(&end.concat()).await.unwrap();
    let mut kinds = Vec::new();
    while !kinds.contains(&PING) || !kinds.contains(&HEADERS) {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
        kinds.push(head[3]);
    }
    assert!(!kinds.contains(&RESET), "{kinds:?}");
    server.stop().await;
}
