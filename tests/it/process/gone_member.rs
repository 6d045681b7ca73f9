//! A member whose disk is full looks to each protocol like an etcd that has exited.

use super::daemon::{Member, free_port, grpc_proxy, members, roles, single};
use super::full_disk::{exceed_grace_bytes, txn_over_grace_bytes};
use super::lifecycle::{cluster_with, enters, from_go, health, serializable_txn, switch};
use super::watch::{read, watch};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::health::health_check_response::ServingStatus;
use rusd::pb::health::{HealthCheckRequest, health_client::HealthClient};
use rustix::process::Signal;
use std::error::Error as _;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;

const PATIENCE: Duration = Duration::from_secs(30);
const GRPCIO: &str = "grpc-python/1.70.0 grpc-c/45.0.0";

async fn cluster() -> Vec<Member> {
    cluster_with(&["--enable-v2"], "disk-room", "while").await
}

async fn fill_disk(member: &Member) {
    std::fs::write(switch(member), "").unwrap();
    exceed_grace_bytes(member, member).await;
    member.logged("not serving clients").await;
}

async fn connect(member: &Member) -> TcpStream {
    TcpStream::connect(("127.0.0.1", member.client_port)).await.unwrap()
}

/// Sends a request that asks to keep its connection.
async fn send(member: &Member, target: &str, headers: &str, body: &str) -> TcpStream {
    let (mut stream, length) = (connect(member).await, body.len());
    let head = format!("{target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n");
    stream.write_all(format!("{head}{headers}\r\n{body}").as_bytes()).await.unwrap();
    stream
}

/// Calls `Service/Method` on a new connection, as the library with this user agent.
async fn grpc_call(
    member: &Member,
    method: &str,
    agent: &str,
) -> hyper::Result<hyper::Response<Incoming>> {
    let socket = TokioIo::new(connect(member).await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), socket);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let request = hyper::Request::post(format!("http://localhost/etcdserverpb.{method}"))
        .header("content-type", "application/grpc")
        .header("user-agent", agent)
        .body(Full::new(Bytes::from_static(b"\0\0\0\0\x03\n\x01k")));
    sender.send_request(request.unwrap()).await
}

/// All that the server sends before it closes the connection.
async fn until_closed(mut stream: TcpStream) -> String {
    let mut text = String::new();
    timeout(PATIENCE, stream.read_to_string(&mut text)).await.expect("it stays open").unwrap();
    text
}

#[tokio::test]
async fn calls_that_require_a_leader_are_redirected_by_a_full_member() {
    fn with_leader<T>(message: T) -> tonic::Request<T> {
        let mut request = from_go(message);
        request.metadata_mut().insert("hasleader", "true".parse().unwrap());
        request
    }
    let all = cluster().await;
    let full = &all[roles(&all).await[2]];
    fill_disk(full).await;
    full.until("without a leader", async || full.status().await.leader == 0).await;

    let range = rpc::RangeRequest { key: "k".into(), ..Default::default() };
    for rejected in [
        full.kv().txn(with_leader(rpc::TxnRequest::default())).await.unwrap_err(),
        full.kv().range(with_leader(range)).await.unwrap_err(),
    ] {
        assert_eq!(rejected.message(), "there is no connection available");
    }
    let json = send(full, "POST /v3/kv/txn", "Grpc-Metadata-Hasleader: true\r\n", "{}").await;
    assert_eq!(until_closed(json).await, "");
    let status = full.maintenance().status(with_leader(rpc::StatusRequest {})).await;
    assert_eq!(status.unwrap_err().message(), "etcdserver: no leader");
}

#[tokio::test]
async fn http_clients_of_a_full_member_lose_their_connections() {
    let all = cluster().await;
    let full = &all[roles(&all).await[2]];
    let mut open = [
        send(full, "POST /v3/kv/put", "", r#"{"key":"aw=="}"#).await,
        send(full, "POST /v3/watch", "", r#"{"create_request":{"key":"dw=="}}"#).await,
        send(full, "GET /v2/keys/k?wait=true", "", "").await,
    ];
    for stream in &mut open {
        stream.read_u8().await.unwrap();
    }
    fill_disk(full).await;
    for stream in open {
        let text = until_closed(stream).await;
        assert!(!text.contains("error") && !text.ends_with("\r\n0\r\n\r\n"), "{text}");
    }

    let websocket = "Connection: Upgrade\r\nUpgrade: websocket\r\n\
                     Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a2V5\r\n";
    for (target, headers, body) in [
        ("POST /v3/kv/put", "", r#"{"key":"aw=="}"#),
        ("POST /v3/kv/range", "", r#"{"key":"aw=="}"#),
        ("POST /v3/kv/txn", "", r#"{"success":[{"request_put":{"key":"aw=="}}]}"#),
        ("POST /v3/lease/keepalive", "", r#"{"ID":1}"#),
        ("POST /v3/lock/lock", "", r#"{"name":"aw=="}"#),
        ("GET /v3/watch", websocket, ""),
        ("PUT /v2/keys/k?value=v", "", ""),
        ("GET /v2/keys/k?quorum=true", "", ""),
        ("GET /v2/keys/k?wait=true", "", ""),
    ] {
        assert_eq!(until_closed(send(full, target, headers, body).await).await, "", "{target}");
    }
    for (target, body) in [
        ("POST /v3/kv/range", r#"{"key":"aw==","serializable":true}"#),
        ("POST /v3/maintenance/status", "{}"),
        ("GET /v2/keys/", ""),
    ] {
        let text = until_closed(send(full, target, "", body).await).await;
        assert!(text.starts_with("HTTP/1.1 200") && text.contains("Connection: close"), "{text}");
    }
}

#[tokio::test]
async fn grpc_clients_of_a_full_member_learn_that_their_calls_had_no_effect() {
    let all = cluster().await;
    let full = &all[roles(&all).await[2]];
    fill_disk(full).await;
    for method in ["Put", "Range"] {
        for (agent, frame) in [
            ("grpc-java-netty/1.70.0", "REFUSED_STREAM, Remote"),
            (GRPCIO, r#"GoAway(b"", NO_ERROR, Remote)"#),
        ] {
            let error = grpc_call(full, &format!("KV/{method}"), agent).await.unwrap_err();
            assert!(format!("{:?}", error.source()).contains(frame), "{method}: {error:?}");
        }
    }
    serializable_txn(full).await.unwrap();
}

#[tokio::test]
async fn a_stream_of_grpcio_gets_an_error_and_not_the_retry_in_which_it_can_hang() {
    let all = cluster().await;
    let full = &all[roles(&all).await[2]];
    fill_disk(full).await;
    for method in ["Watch/Watch", "Lease/LeaseKeepAlive"] {
        let response = grpc_call(full, method, GRPCIO).await.unwrap();
        assert_eq!(response.headers()["grpc-status"], "14", "{method}");
    }
}

#[tokio::test]
async fn grpc_health_follows_a_full_disk() {
    let all = cluster().await;
    let full = &all[roles(&all).await[2]];
    let changes = HealthClient::new(full.channel()).watch(HealthCheckRequest::default()).await;
    let mut changes = changes.unwrap().into_inner();
    let mut next =
        async || timeout(PATIENCE, changes.message()).await.unwrap().unwrap().unwrap().status();
    assert_eq!(next().await, ServingStatus::Serving);
    fill_disk(full).await;
    assert_eq!(health(full, "").await, ServingStatus::NotServing);
    assert_eq!(next().await, ServingStatus::NotServing);
    std::fs::remove_file(switch(full)).unwrap();
    enters(full, "serving").await;
    assert_eq!(next().await, ServingStatus::Serving);
}

#[tokio::test]
async fn proxy_repeats_a_write_that_a_full_member_has_rejected() {
    let all = cluster().await;
    let mut proxy = grpc_proxy(&all, &[]);
    proxy.run("").await;
    let first = proxy.put("k", "v").await.unwrap();
    fill_disk(&all[roles(&all).await[2]]).await;
    for count in 1..=20 {
        assert_eq!(proxy.put("k", "v").await.unwrap(), first + count);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn quiet_watch_at_a_full_member_learns_where_to_resume() {
    let all = cluster().await;
    let full = &all[roles(&all).await[2]];
    let mut responses = watch(full, 0).await;
    let revision = full.put("other", "v").await.unwrap();
    fill_disk(full).await;
    let progress = responses.message().await.unwrap().unwrap();
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (0, revision));
    assert_eq!(responses.message().await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn quiet_watch_is_moved_past_the_compaction_when_its_member_stops() {
    let mut member = single("").await;
    let mut responses = watch(&member, 0).await;
    let revision = member.put("other", "v").await.unwrap();
    member.compact(revision).await;
    let (progress, ()) = tokio::join!(responses.message(), member.stop());
    assert_eq!(progress.unwrap().unwrap().header.unwrap().revision, revision);
}

#[tokio::test]
async fn first_snapshot_after_a_full_disk_has_the_writes_that_the_member_missed() {
    let all = cluster().await;
    let [leader, other, full] = roles(&all).await.map(|index| &all[index]);
    fill_disk(full).await;
    leader.put("missed-key", "v").await.unwrap();
    // The member cannot catch up before the call has arrived.
    [leader, other].iter().for_each(|member| member.signal(Signal::STOP));
    std::fs::remove_file(switch(full)).unwrap();
    enters(full, "serving").await;
    let resume = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        [leader, other].iter().for_each(|member| member.signal(Signal::CONT));
    };
    let (file, ()) = tokio::join!(super::snapshot::snapshot(full), resume);
    assert!(file.windows(10).any(|bytes| bytes == b"missed-key"));
}

#[tokio::test]
async fn disk_that_is_full_for_a_moment_ends_no_watch() {
    let all = cluster().await;
    let [leader, _, full] = roles(&all).await.map(|at| &all[at]);
    let mut events = watch(full, 0).await;
    std::fs::write(switch(full), "").unwrap();
    full.logged("disk space is low").await;
    std::fs::remove_file(switch(full)).unwrap();
    let revision = leader.put("watched/k", "v").await.unwrap();
    read(&mut events, revision, revision).await;
    assert!(!full.log().contains("not serving clients"));
}

#[tokio::test]
async fn close_when_gone_refuses_connections_unless_a_rescue_needs_the_member() {
    let (mut all, metrics_port) = (members(3, &["--close-when-gone"]), free_port());
    all[2].more("--listen-metrics-urls", &format!("http://127.0.0.1:{metrics_port}"));
    for member in &mut all {
        member.start(&format!("disk-room=return(while {})", switch(member).display()));
    }
    roles(&all).await;
    let client_port = all[2].client_port;
    let is_open = async |port| TcpStream::connect(("127.0.0.1", port)).await.is_ok();
    let fill = async |all: &[Member]| {
        std::fs::write(switch(&all[2]), "").unwrap();
        all[2].measures("rusd_disk_full", "1").await;
        // The call may be lost with the leadership, after its entry has used up the space.
        let _ = all[0].kv().txn(txn_over_grace_bytes()).await;
        all[2].until("closed", async || !is_open(client_port).await).await;
    };
    fill(&all).await;
    assert!(is_open(metrics_port).await);

    std::fs::remove_file(switch(&all[2])).unwrap();
    all[2].until("taking puts", async || all[2].put("k", "v").await.is_ok()).await;

    fill(&all).await;
    all[0].kill();
    all[1].kill();
    let snapshot = async || all[2].maintenance().snapshot(rpc::SnapshotRequest {}).await.is_ok();
    all[2].until("giving a snapshot", snapshot).await;
}
