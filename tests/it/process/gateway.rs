//! The JSON gateway of a running member, as scripts and browsers use it. What its answers look like
//! is held against etcd's by `judge gateway`.

use super::daemon::{Member, single, single_with};
use futures_util::{SinkExt, StreamExt};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::HeaderValue;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rusd::pb::etcdserverpb as rpc;
use rustix::process::Signal;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role};

const PATIENCE: Duration = Duration::from_secs(5);

/// Sends a request on a connection of its own, which lives as long as the answer is read.
async fn send(member: &Member, mut request: Request<Full<Bytes>>) -> Response<Incoming> {
    request.headers_mut().insert("host", HeaderValue::from_static("localhost"));
    let socket = TcpStream::connect(("127.0.0.1", member.client_port)).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.unwrap()
}

async fn post(member: &Member, path: &str, body: &str) -> Response<Incoming> {
    let request = Request::post(path);
    send(member, request.body(Full::from(body.to_owned())).unwrap()).await
}

async fn text(response: Response<Incoming>) -> (u16, String) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.into()).unwrap())
}

async fn next_line(response: &mut Response<Incoming>) -> String {
    let frame = tokio::time::timeout(PATIENCE, response.body_mut().frame()).await;
    let line = frame.expect("a line in time").expect("a line").unwrap().into_data().unwrap();
    String::from_utf8(line.into()).unwrap()
}

#[tokio::test]
async fn a_put_by_json_is_a_put() {
    let member = single("").await;
    let (status, said) =
        text(post(&member, "/v3/kv/put", r#"{"key":"aw==","value":"dg=="}"#).await).await;
    assert_eq!(status, 200, "{said}");
    let range = rpc::RangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(member.kv().range(range).await.unwrap().into_inner().count, 1);
    let (_, said) = text(post(&member, "/v3beta/kv/range", r#"{"key":"aw=="}"#).await).await;
    assert!(said.contains(r#""kvs":[{"key":"aw==","create_revision":"2""#), "{said}");
    let put = "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",\
               grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}";
    assert_eq!(member.metric(put).await.as_deref(), Some("1"));
}

#[tokio::test]
async fn a_watch_tells_each_event_on_a_line_at_once() {
    let member = single("").await;
    let mut watch = post(&member, "/v3/watch", r#"{"create_request":{"key":"aw=="}}"#).await;
    assert!(next_line(&mut watch).await.ends_with("\"created\":true}}\n"));
    for value in ["1", "2"] {
        member.put("k", value).await.unwrap();
        let line = next_line(&mut watch).await;
        assert!(line.starts_with(r#"{"result":{"header":{"#) && line.ends_with("}]}}\n"), "{line}");
    }
}

#[tokio::test]
async fn a_large_event_is_written_as_each_watcher_takes_it() {
    let (member, mut watches) = (single("").await, Vec::new());
    for _ in 0..60 {
        let mut watch = post(&member, "/v3/watch", r#"{"create_request":{"key":"aw=="}}"#).await;
        next_line(&mut watch).await;
        watches.push(watch);
    }
    let before = member.anonymous_memory_mib();
    member.put_bytes("k", 1_200_000).await.unwrap();
    for watch in &mut watches {
        let mut line = String::new();
        while !line.ends_with('\n') {
            line += &next_line(watch).await;
        }
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(line["result"]["events"][0]["kv"]["value"].as_str().unwrap().len(), 1_600_000);
    }
    let growth = member.anonymous_memory_mib().saturating_sub(before);
    assert!(growth < 60, "{growth} MiB");
    member.put("k", "small").await.unwrap();
    let line = next_line(&mut watches[0]).await;
    assert!(line.starts_with(r#"{"result":{"header":{"#) && line.ends_with("}]}}\n"), "{line}");
}

#[tokio::test]
async fn as_many_calls_as_streams_are_allowed() {
    let member = single_with(&["--max-concurrent-streams", "2"], "").await;
    let watch = r#"{"create_request":{"key":"aw=="}}"#;
    let mut first = post(&member, "/v3/watch", watch).await;
    next_line(&mut first).await;
    assert_eq!(text(post(&member, "/v3/kv/range", r#"{"key":"aw=="}"#).await).await.0, 200);
    let mut second = post(&member, "/v3/watch", watch).await;
    next_line(&mut second).await;
    let request = Request::post("/v3/kv/range").header("grpc-timeout", "300m");
    let late = send(&member, request.body(Full::from(r#"{"key":"aw=="}"#)).unwrap()).await;
    assert_eq!(late.status(), 504);
    drop(second);
    let free = async {
        while text(post(&member, "/v3/kv/range", r#"{"key":"aw=="}"#).await).await.0 != 200 {}
    };
    tokio::time::timeout(PATIENCE, free).await.expect("who hangs up leaves its place");
}

#[tokio::test]
async fn websocket_watches_and_echoes_the_close_frame() {
    let member = single("").await;
    let request = Request::get("/v3/watch")
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
        .header("sec-websocket-protocol", "Bearer, token");
    let response = send(&member, request.body(Full::default()).unwrap()).await;
    assert_eq!(response.status(), 101);
    assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    assert_eq!(response.headers()["sec-websocket-protocol"], "Bearer");
    let socket = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    let mut socket = WebSocketStream::from_raw_socket(socket, Role::Client, None).await;
    for (key, id) in [("aw==", ""), ("ag==", r#","watch_id":"1""#)] {
        let ask = format!(r#"{{"create_request":{{"key":"{key}"}}}}"#);
        socket.send(Message::text(ask)).await.unwrap();
        let said = tokio::time::timeout(PATIENCE, socket.next()).await.unwrap().unwrap().unwrap();
        let said = said.into_text().unwrap();
        assert!(said.ends_with(&format!(r#"}}{id},"created":true}}}}"#)), "{said}");
    }
    let close = Message::Close(Some(CloseFrame { code: 4000.into(), reason: "".into() }));
    socket.send(close.clone()).await.unwrap();
    let echo = tokio::time::timeout(PATIENCE, socket.next()).await.unwrap();
    assert_eq!(echo.unwrap().unwrap(), close);
}

/// A service that is restarted meanwhile tells its clients so, and none of them has half an answer.
#[tokio::test]
async fn open_calls_are_told_of_a_stop() {
    let member = single("").await;
    let name = r#"{"name":"bA=="}"#;
    assert_eq!(text(post(&member, "/v3/lock/lock", name).await).await.0, 200);
    let mut watch = post(&member, "/v3/watch", r#"{"create_request":{"key":"aw=="}}"#).await;
    next_line(&mut watch).await;
    let waits = post(&member, "/v3/lock/lock", name);
    let stop = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        member.signal(Signal::TERM);
    };
    let (waited, ()) = tokio::join!(waits, stop);
    let why = "error reading from server: EOF";
    let answer = format!(r#"{{"error":"{why}","code":14,"message":"{why}"}}"#);
    assert_eq!(text(waited).await, (503, answer));
    let line = [
        r#"{"error":{"grpc_code":14,"http_code":503,"message":"error reading from server: EOF","#,
        r#""http_status":"Service Unavailable"}}"#,
    ]
    .concat();
    assert_eq!(text(watch).await, (200, line));
}

#[tokio::test]
async fn it_can_be_switched_off() {
    let member = single_with(&["--enable-grpc-gateway=false"], "").await;
    let (status, said) = text(post(&member, "/v3/kv/range", "{}").await).await;
    assert_eq!((status, said.as_str()), (404, "404 page not found\n"));
}
