//! The pages' texts and codes, as etcd 3.5.17 answers them.

use super::*;
use crate::actors::handle::RaftStatus;
use crate::grpc::testing::FakeNode;
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use prost::Message;
use rusd_base::error::Error;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use std::sync::Arc;
use std::time::Duration;
use tower::ServiceExt;

fn alarmed(kind: rpc::AlarmType) -> FakeNode {
    let alarms = vec![rpc::AlarmMember { member_id: 0x11, alarm: kind as i32 }];
    FakeNode { alarms, ..FakeNode::default() }
}

fn leaderless() -> FakeNode {
    FakeNode { raft: RaftStatus::default().into(), ..FakeNode::default() }
}

fn client(fake: FakeNode) -> axum::Router {
    guarded(fake, AccessControl::default())
}

fn guarded(fake: FakeNode, rules: AccessControl) -> axum::Router {
    let state = ClientHttp {
        node: Arc::new(fake),
        local_read: Arc::new(|| Ok(())),
        before_metrics: Arc::new(|| ()),
        request_timeout: Duration::from_secs(7),
        v2: false,
    };
    with_access_control(client_router(state).fallback(not_found), rules)
}

async fn send(
    router: axum::Router,
    method: &str,
    path: &str,
    body: Vec<u8>,
) -> (u16, axum::http::HeaderMap, Vec<u8>) {
    let request = Request::builder().method(method).uri(path).body(Body::from(body)).unwrap();
    let response = router.oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    (parts.status.as_u16(), parts.headers, body.collect().await.unwrap().to_bytes().to_vec())
}

async fn get(fake: FakeNode, path: &str) -> (u16, String) {
    let (code, _, body) = send(client(fake), "GET", path, Vec::new()).await;
    (code, String::from_utf8(body).unwrap())
}

fn expect(code: u16, text: &str) -> (u16, String) {
    (code, text.to_owned())
}

#[tokio::test]
async fn healthy_pages() {
    let ok = FakeNode::default;
    for (path, code, text) in [
        ("/health", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/health?serializable=true", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/livez", 200, "ok\n"),
        ("/livez?verbose", 200, "[+]serializable_read ok\nok\n"),
        (
            "/readyz?verbose",
            200,
            "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n",
        ),
        (
            "/readyz?verbose&exclude=data_corruption&exclude=nope",
            200,
            "[+]serializable_read ok\n[+]linearizable_read ok\nok\n",
        ),
        ("/readyz/data_corruption?verbose", 200, "[+]data_corruption ok\nok\n"),
        ("/readyz/nope", 404, "404 page not found\n"),
        ("/", 404, "404 page not found\n"),
        ("/version", 200, "{\"etcdserver\":\"3.5.17\",\"etcdcluster\":\"3.5.0\"}"),
    ] {
        assert_eq!(get(ok(), path).await, expect(code, text), "{path}");
    }
    let (code, headers, body) = send(client(ok()), "POST", "/health", Vec::new()).await;
    assert_eq!((code, body.as_slice()), (405, &b"Method Not Allowed\n"[..]));
    assert_eq!(headers["allow"], "GET");
    assert_eq!(headers["access-control-allow-origin"], "*");
    assert_eq!(headers["x-content-type-options"], "nosniff");
    let (code, vars) = get(ok(), "/debug/vars").await;
    let vars: serde_json::Value = serde_json::from_str(&vars).unwrap();
    assert!(code == 200 && vars["file_descriptor_limit"].as_i64().unwrap() > 0);
    let (code, page) = get(ok(), "/metrics").await;
    assert!(code == 200 && page.contains("etcd_server_health_success"));
}

#[tokio::test]
async fn alarms_and_leaders() {
    let nospace = || alarmed(rpc::AlarmType::Nospace);
    let text = "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n";
    assert_eq!(get(nospace(), "/health").await, expect(503, text));
    assert_eq!(get(nospace(), "/health?exclude=NOSPACE").await.0, 200);
    assert_eq!(get(nospace(), "/readyz").await, expect(200, "ok\n"));
    let corrupt = || alarmed(rpc::AlarmType::Corrupt);
    let text = "[-]data_corruption failed: alarm activated: CORRUPT\n\
                [+]serializable_read ok\n[+]linearizable_read ok\n\n";
    assert_eq!(get(corrupt(), "/readyz").await, expect(503, text));
    assert_eq!(get(corrupt(), "/livez").await.0, 200);
    let text = "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n";
    assert_eq!(get(leaderless(), "/health").await, expect(503, text));
    assert_eq!(get(leaderless(), "/health?serializable=true").await.0, 200);
    let text = "{\"etcdserver\":\"3.5.17\",\"etcdcluster\":\"not_decided\"}";
    assert_eq!(get(leaderless(), "/version").await, expect(200, text));
    let reads = Some(Err(Error::LeaderChanged));
    let changed = || FakeNode { reads, ..FakeNode::default() };
    let text = "{\"health\":\"false\",\"reason\":\"RANGE ERROR:etcdserver: leader changed\"}\n";
    assert_eq!(get(changed(), "/health").await, expect(503, text));
    let text = "[-]linearizable_read failed: etcdserver: leader changed\n\n";
    assert_eq!(get(changed(), "/readyz/linearizable_read").await, expect(503, text));
}

#[tokio::test(start_paused = true)]
async fn a_stuck_read_waits_the_request_timeout() {
    let start = tokio::time::Instant::now();
    let stuck = FakeNode { reads: None, ..FakeNode::default() };
    let (code, body) = get(stuck, "/health").await;
    assert!(code == 503 && body.contains("RANGE ERROR:context deadline exceeded"), "{body}");
    assert!(start.elapsed() >= Duration::from_secs(7));
}

#[tokio::test]
async fn access_rules() {
    let rules = AccessControl { cors: vec!["http://a".into()], hosts: vec!["good".into()] };
    let router = guarded(FakeNode::default(), rules);
    for (host, origin, code, shown) in [
        ("good:2379", "http://a", 200, Some("http://a")),
        ("good", "http://b", 200, None),
        ("evil", "http://a", 421, None),
    ] {
        let request = Request::builder().uri("/health").header("host", host);
        let request = request.header("origin", origin).body(Body::empty()).unwrap();
        let response = router.clone().oneshot(request).await.unwrap();
        assert_eq!(response.status().as_u16(), code, "{host}");
        let allowed = response.headers().get("access-control-allow-origin");
        assert_eq!(allowed.map(|v| v.to_str().unwrap()), shown, "{host}");
    }
}

/// Revisions 4 to 9, compacted at 4.
fn hash_read() -> HashRead {
    Arc::new(|revision| match revision {
        1..4 => Err(Error::Compacted),
        10.. => Err(Error::FutureRev),
        revision => Ok((1000 + revision as u32, 9, 4)),
    })
}

#[tokio::test]
async fn hashes_for_peers() {
    let router = || peer_router(Arc::new(FakeNode::default()), hash_read()).fallback(not_found);
    let ask = async |body: &str| {
        let (code, headers, answer) =
            send(router(), "GET", "/members/hashkv", body.as_bytes().to_vec()).await;
        let kind = headers["content-type"].to_str().unwrap().to_owned();
        (code, kind, String::from_utf8(answer).unwrap())
    };
    let json = |text: &str| (200, "application/json".to_owned(), text.to_owned());
    let refused = |text: &str| (400, "text/plain; charset=utf-8".to_owned(), format!("{text}\n"));
    let newest = r#"{"header":{"revision":9},"hash":1000,"compact_revision":4}"#;
    assert_eq!(ask("{}").await, json(newest));
    let fifth = r#"{"header":{"revision":9},"hash":1005,"compact_revision":4}"#;
    assert_eq!(ask(r#"{"revision":5}"#).await, json(fifth));
    let compacted = "mvcc: required revision has been compacted";
    assert_eq!(ask(r#"{"revision":3}"#).await, refused(compacted));
    let future = "mvcc: required revision is a future revision";
    assert_eq!(ask(r#"{"revision":10}"#).await, refused(future));
    assert_eq!(ask("").await, refused("error unmarshalling request"));
    assert_eq!(send(router(), "POST", "/members/hashkv", vec![]).await.0, 405);
    for (id, code) in [("22", 200), ("1", 412), ("", 200)] {
        let request = Request::builder().uri("/members/hashkv").header("x-etcd-cluster-id", id);
        let request = request.body(Body::from("{}")).unwrap();
        let response = router().oneshot(request).await.unwrap();
        assert_eq!(response.status().as_u16(), code, "{id}");
    }
}

#[tokio::test]
async fn peer_pages() {
    let ok = FakeNode::default;
    let peer = |fake| peer_router(Arc::new(fake), hash_read()).fallback(not_found);
    let (code, headers, body) = send(peer(ok()), "GET", "/members", vec![]).await;
    assert_eq!((code, &headers["x-etcd-cluster-id"]), (200, &"22".parse().unwrap()));
    let member =
        r#"{"id":17,"peerURLs":["http://m:2380"],"name":"m","clientURLs":["http://m:2379"]}"#;
    assert_eq!(String::from_utf8(body).unwrap(), format!("[{member}]\n"));
    let keep = |id| rpc::LeaseKeepAliveRequest { id }.encode_to_vec();
    let (code, headers, body) = send(peer(ok()), "POST", "/leases", keep(1)).await;
    assert_eq!((code, &headers["content-type"]), (200, &"application/protobuf".parse().unwrap()));
    let answer = rpc::LeaseKeepAliveResponse::decode(&body[..]).unwrap();
    assert_eq!((answer.id, answer.ttl), (1, 60));
    let ask = |id| {
        let inner = rpc::LeaseTimeToLiveRequest { id, keys: false };
        LeaseInternalRequest { lease_time_to_live_request: Some(inner) }.encode_to_vec()
    };
    let (_, _, body) = send(peer(ok()), "POST", "/leases/internal", ask(1)).await;
    let answer = LeaseInternalResponse::decode(&body[..]).unwrap();
    assert_eq!(answer.lease_time_to_live_response.unwrap().ttl, 42);
    for (fake, method, path, body, code, text) in [
        (ok(), "GET", "/leases", vec![], 405, "Method Not Allowed\n"),
        (ok(), "POST", "/leases", keep(5), 404, "lease not found\n"),
        (ok(), "POST", "/leases/internal", ask(5), 404, "lease not found\n"),
        (ok(), "POST", "/leases", b"zz".to_vec(), 400, "error unmarshalling request\n"),
        (ok(), "POST", "/leases", vec![0; 1 << 20], 413, "request body too large\n"),
        (leaderless(), "POST", "/leases", keep(1), 400, "not a primary lessor\n"),
        (leaderless(), "POST", "/leases/internal", ask(1), 500, "not a primary lessor\n"),
        (ok(), "POST", "/members", vec![], 405, "Method Not Allowed\n"),
        (ok(), "GET", "/members/x", vec![], 404, "404 page not found\n"),
        (
            ok(),
            "POST",
            "/leases",
            keep(4),
            408,
            "waiting for node to catch up its applied index has timed out\n",
        ),
    ] {
        let (have, _, body) = send(peer(fake), method, path, body).await;
        assert_eq!((have, String::from_utf8(body).unwrap()), expect(code, text), "{method} {path}");
    }
}
