//! Admission of large requests, with senders that are many, slow or stalled.

use super::daemon::{Member, single_with};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::Request;
use hyper::body::{Bytes, Frame};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use rusd::pb::etcdserverpb as rpc;
use std::convert::Infallible;
use std::io::Write as _;
use std::time::Duration;
use tokio::task::JoinSet;

const VALUE_BYTES: usize = 1_400_000;
const CHUNK_BYTES: usize = 50_000;
/// The first byte of a compressed gRPC message.
const COMPRESSED: u8 = 1;
const QUEUED: &str = "rusd_admission_queued_requests{pool=\"upload\"}";
const USED: &str = "rusd_admission_used_bytes{pool=\"upload\"}";

type Connection = http2::SendRequest<BoxBody<Bytes, Infallible>>;

/// A put: its method, path, content type and body.
#[derive(Clone)]
struct Put(&'static str, &'static str, &'static str, Bytes);

fn put_request(bytes: usize) -> rpc::PutRequest {
    rpc::PutRequest { key: "key".into(), value: vec![b'x'; bytes].into(), ..Default::default() }
}

fn grpc(bytes: usize) -> Put {
    let message = put_request(bytes).encode_to_vec();
    let body = [&rusd::pb::wire::prefix(message.len())[..], &message].concat();
    Put("POST", "/etcdserverpb.KV/Put", "application/grpc", body.into())
}

/// Small on the wire, and large in memory.
fn gzip(bytes: usize) -> Put {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&put_request(bytes).encode_to_vec()).unwrap();
    let (message, Put(method, path, kind, _)) = (encoder.finish().unwrap(), grpc(0));
    let body = [&[COMPRESSED], &rusd::pb::wire::prefix(message.len())[1..], &message].concat();
    Put(method, path, kind, body.into())
}

fn json(bytes: usize) -> Put {
    let body = format!(r#"{{"key":"a2V5","value":"{}"}}"#, BASE64.encode(vec![0; bytes]));
    Put("POST", "/v3/kv/put", "application/json", body.into())
}

fn v2(bytes: usize) -> Put {
    let body = format!("value={}", "x".repeat(bytes));
    Put("PUT", "/v2/keys/key", "application/x-www-form-urlencoded", body.into())
}

async fn member() -> Member {
    single_with(&["--memory-limit=128Mi", "--enable-v2"], "").await
}

async fn connect(member: &Member) -> Connection {
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", member.client_port)).await.unwrap();
    socket.set_nodelay(true).unwrap();
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(socket));
    let (connection, driver) = handshake.await.unwrap();
    tokio::spawn(driver);
    connection
}

/// Sends a put in chunks, each after the pause for its number. Returns whether it has succeeded;
/// the only other outcome allowed is the advice to try again.
async fn send(mut connection: Connection, put: Put, pause: fn(usize) -> Duration) -> bool {
    let Put(method, path, kind, body) = put;
    let request = Request::builder().method(method).uri(format!("http://localhost{path}"));
    let request = request.header("content-type", kind).header("content-length", body.len());
    let encoding = if body[0] == COMPRESSED { "gzip" } else { "identity" };
    let request = request.header("grpc-encoding", encoding);
    let chunks = Vec::from_iter(body.chunks(CHUNK_BYTES).map(|chunk| body.slice_ref(chunk)));
    let frames = stream::iter(chunks).enumerate().then(move |(number, chunk)| async move {
        tokio::time::sleep(pause(number)).await;
        Ok(Frame::data(chunk))
    });
    let request = request.body(BoxBody::new(StreamBody::new(frames))).unwrap();
    let (head, body) = connection.send_request(request).await.unwrap().into_parts();
    let _ = body.collect().await;
    match (head.status.as_u16(), head.headers.get("grpc-status").map(|code| code.as_bytes())) {
        (200 | 201, None) => true,
        (503, None) | (200, Some(b"14")) => false,
        _ => panic!("{head:?}"),
    }
}

fn at_once(_: usize) -> Duration {
    Duration::ZERO
}

fn stalls(chunk: usize) -> Duration {
    Duration::from_secs(if chunk < 10 { 0 } else { 3600 })
}

async fn gauge(member: &Member, series: &str) -> f64 {
    member.metric(series).await.map_or(0.0, |value| value.parse().unwrap())
}

#[tokio::test]
async fn uploads_by_the_hundred_stay_within_the_memory() {
    for put in [grpc, gzip].map(|put| put(VALUE_BYTES)) {
        let member = single_with(&["--memory-limit=128Mi", "--etcd-version=3.6"], "").await;
        let connections = join_all((0..20).map(|_| connect(&member))).await;
        let puts =
            connections.into_iter().cycle().take(300).map(|it| send(it, put.clone(), at_once));
        assert!(join_all(puts).await.contains(&true));
        // The limit is half of a container's memory by default. This build's code is large, too.
        assert!(member.peak_memory_mib() < 320, "{} MiB", member.peak_memory_mib());
    }
}

#[tokio::test]
async fn uploads_that_stall_give_way_in_every_protocol() {
    join_all([grpc, json, v2].map(async |put| {
        let (member, mut stalled) = (member().await, JoinSet::new());
        let connection = connect(&member).await;
        while gauge(&member, QUEUED).await == 0.0 {
            let used = gauge(&member, USED).await;
            stalled.spawn(send(connection.clone(), put(VALUE_BYTES), stalls));
            let has_arrived =
                async || gauge(&member, USED).await + gauge(&member, QUEUED).await != used;
            member
                .until("admitted or queued", async || {
                    has_arrived().await || stalled.try_join_next().is_some()
                })
                .await;
        }
        assert!(send(connect(&member).await, put(VALUE_BYTES / 2), at_once).await);
        member.logged("\"reason\":\"stalled\"").await;
    }))
    .await;
}

#[tokio::test]
async fn uploads_that_wait_hold_up_no_small_call_on_their_connection() {
    let (member, put) = (member().await, grpc(VALUE_BYTES));
    let connection = connect(&member).await;
    // More than may wait, and than HTTP/2's usual window for a connection holds.
    let mut uploads =
        JoinSet::from_iter((0..600).map(|_| send(connection.clone(), put.clone(), stalls)));
    member.until("queued", async || gauge(&member, QUEUED).await > 300.0).await;
    assert!(send(connection.clone(), grpc(1_000), at_once).await);
    assert!(gauge(&member, QUEUED).await > 100.0, "the small put has waited for the others");
    assert!(!uploads.join_next().await.unwrap().unwrap());
}

#[tokio::test]
async fn uploads_that_wait_hold_about_a_quarter_of_the_memory_limit() {
    let (member, put) = (single_with(&["--memory-limit=256Mi"], "").await, grpc(VALUE_BYTES));
    let connections = join_all((0..20).map(|_| connect(&member))).await;
    let before = member.anonymous_memory_mib();
    let connections = connections.into_iter().cycle().take(700);
    let mut uploads = JoinSet::from_iter(connections.map(|it| send(it, put.clone(), stalls)));
    let mut grown = 0;
    while uploads.len() > 100 {
        assert!(!uploads.join_next().await.unwrap().unwrap());
        grown = grown.max(member.anonymous_memory_mib().saturating_sub(before));
    }
    // The admitted ones, the calls' own state and the allocator's rounding come on top.
    assert!(grown < 90, "{grown} MiB");
}

#[tokio::test]
async fn upload_of_a_slow_and_steady_sender_keeps_its_place() {
    let (member, put) = (member().await, grpc(VALUE_BYTES));
    let connection = connect(&member).await;
    let slow = tokio::spawn(send(connection.clone(), put.clone(), |_| Duration::from_millis(150)));
    member.until("admitted", async || gauge(&member, USED).await > 0.0).await;
    let _others =
        JoinSet::from_iter((0..20).map(|_| send(connection.clone(), put.clone(), stalls)));
    assert!(slow.await.unwrap());
}
