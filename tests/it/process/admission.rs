//! Admission control, with gRPC and JSON clients that stall, vanish or read slowly.

use super::daemon::{Member, single_with};
use super::watch::{read as read_events, watch};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use rpc::alarm_request::AlarmAction;
use rpc::request_op::Request as Op;
use rusd::pb::etcdserverpb as rpc;
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::Code;

const MB: usize = 1_000_000;
/// The smallest limit. It leaves 61 MB for large reads.
const MEMORY_LIMIT: &str = "--memory-limit=134217728";
/// Keys of 1 MB: one response with all of them fits into the memory, and two do not.
const KEYS: usize = 32;
/// Longer than a response may stall while others wait.
const STALL: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Grpc,
    Json,
    JsonOverHttp2,
    /// gRPC with the metadata of etcd's Go client.
    Go,
}

/// A request in both encodings.
struct Call {
    grpc: (&'static str, Vec<u8>),
    json: (&'static str, Value),
}

fn key(number: usize) -> String {
    format!("/a/b/{number:03}")
}

fn all() -> rpc::RangeRequest {
    rpc::RangeRequest { key: "/a/b/".into(), range_end: "/a/b0".into(), ..Default::default() }
}

fn all_in_json() -> Value {
    json!({"key": BASE64.encode("/a/b/"), "range_end": BASE64.encode("/a/b0")})
}

/// A list, which is streamed.
fn list() -> Call {
    let grpc = ("/etcdserverpb.KV/Range", all().encode_to_vec());
    Call { grpc, json: ("/v3/kv/range", all_in_json()) }
}

fn txn(ops: impl IntoIterator<Item = Op>) -> rpc::TxnRequest {
    let success = ops.into_iter().map(|op| rpc::RequestOp { request: Some(op) }).collect();
    rpc::TxnRequest { success, ..Default::default() }
}

fn get(number: usize) -> Op {
    Op::RequestRange(rpc::RangeRequest { key: key(number).into(), ..Default::default() })
}

/// A transaction with a plain get for each key, whose response is in memory as a whole.
fn gets() -> Call {
    let in_json = |n| json!({"request_range": {"key": BASE64.encode(key(n))}});
    Call {
        grpc: ("/etcdserverpb.KV/Txn", txn((0..KEYS).map(get)).encode_to_vec()),
        json: ("/v3/kv/txn", json!({"success": (0..KEYS).map(in_json).collect::<Vec<_>>()})),
    }
}

fn snapshot() -> Call {
    let grpc = ("/etcdserverpb.Maintenance/Snapshot", Vec::new());
    Call { grpc, json: ("/v3/maintenance/snapshot", json!({})) }
}

/// A response that moves only while it is read. Dropping it closes the connection.
struct Download {
    response: Response<Incoming>,
    bytes: usize,
    _connection: JoinSet<()>,
}

impl Download {
    async fn send(member: &Member, is_http2: bool, request: Request<Full<Bytes>>) -> Download {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(256 * 1024).unwrap();
        let socket = socket.connect(([127, 0, 0, 1], member.client_port).into()).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (socket, mut connection) = (TokioIo::new(socket), JoinSet::new());
        let response = if is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            let handshake = builder.initial_stream_window_size(64 * 1024).handshake(socket);
            let (mut sender, driver) = handshake.await.unwrap();
            connection.spawn(async move { drop(driver.await) });
            sender.send_request(request).await
        } else {
            let (mut sender, driver) = http1::handshake(socket).await.unwrap();
            connection.spawn(async move { drop(driver.await) });
            sender.send_request(request).await
        };
        Download { response: response.unwrap(), bytes: 0, _connection: connection }
    }

    async fn http(member: &Member, method: &str, path: &str, form: String) -> Download {
        let request = Request::builder().method(method).uri(path).header("host", "localhost");
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        Download::send(member, false, request.body(form.into()).unwrap()).await
    }

    async fn begin(member: &Member, protocol: Protocol, call: &Call) -> Download {
        Download::begin_within(member, protocol, call, "1H").await
    }

    async fn begin_within(member: &Member, protocol: Protocol, call: &Call, timeout: &str) -> Self {
        let (path, kind, body) = if matches!(protocol, Protocol::Grpc | Protocol::Go) {
            let (path, message) = &call.grpc;
            let prefix = (message.len() as u32).to_be_bytes();
            (path, "application/grpc", [&[0], &prefix[..], message].concat())
        } else {
            (&call.json.0, "application/json", call.json.1.to_string().into_bytes())
        };
        let request = Request::post(format!("http://localhost{path}")).header("host", "localhost");
        let mut request = request.header("content-type", kind).header("grpc-timeout", timeout);
        if protocol == Protocol::Go {
            request = request.header("client-api-version", "3.5");
        }
        Download::send(member, protocol != Protocol::Json, request.body(body.into()).unwrap()).await
    }

    /// Reads at least `bytes` more, or to the end. Returns false if the response was cut off.
    async fn read(&mut self, bytes: usize) -> bool {
        let goal = self.bytes.saturating_add(bytes);
        while self.bytes < goal {
            match self.response.frame().await {
                Some(Ok(frame)) => self.bytes += frame.data_ref().map_or(0, Bytes::len),
                Some(Err(_)) => return false,
                None => break,
            }
        }
        true
    }

    async fn assert_complete(mut self, bytes_min: usize) {
        assert!(self.read(usize::MAX).await, "cut off after {} bytes", self.bytes);
        assert!(self.bytes >= bytes_min, "{} bytes in {:?}", self.bytes, self.response);
    }

    async fn assert_reset(mut self) {
        assert!(!self.read(usize::MAX).await, "it has ended after {} bytes", self.bytes);
    }

    async fn json(self) -> (u16, Value) {
        let status = self.response.status().as_u16();
        let body = self.response.collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).unwrap())
    }
}

async fn filled(keys: usize, flags: &[&str]) -> Member {
    let member = single_with(&[&[MEMORY_LIMIT], flags].concat(), "").await;
    for number in 0..keys {
        member.put_bytes(key(number), MB).await.unwrap();
    }
    member
}

async fn resets(member: &Member, reason: &str, count: usize) {
    let series = format!("rusd_admission_resets_total{{reason=\"{reason}\"}}");
    member.measures(&series, &count.to_string()).await;
}

async fn all_memory_is_released(member: &Member) {
    for pool in ["small_read", "large_read", "write", "snapshot", "proposal"] {
        member.measures(&format!("rusd_admission_used_bytes{{pool=\"{pool}\"}}"), "0").await;
    }
}

async fn count(member: &Member) -> i64 {
    let request = rpc::RangeRequest { count_only: true, ..all() };
    member.kv().range(request).await.unwrap().into_inner().count
}

#[tokio::test]
async fn stalled_response_is_reset_when_another_waits_for_its_memory() {
    let member = filled(KEYS, &[]).await;
    let protocols = [Protocol::Grpc, Protocol::Json, Protocol::JsonOverHttp2];
    for (earlier, protocol) in protocols.into_iter().enumerate() {
        let stalled = Download::begin(&member, protocol, &gets()).await;
        sleep(Duration::from_secs(2)).await;
        Download::begin(&member, protocol, &gets()).await.assert_complete(KEYS * MB).await;
        resets(&member, "stalled", earlier + 1).await;
        stalled.assert_reset().await;
        all_memory_is_released(&member).await;
    }
    member.logged(r#""reason":"stalled","remote":"127.0.0.1:"#).await;
    member.logged(r#""prefix":"/a/b/""#).await;
    let waits = member.metric(r#"rusd_admission_wait_seconds_count{pool="large_read"}"#).await;
    assert_eq!(waits.as_deref(), Some("3"));
}

/// The client would repeat the transaction after `CANCEL` or `DeadlineExceeded`.
#[tokio::test]
async fn transaction_of_a_go_client_never_ends_as_cancelled_or_past_its_deadline() {
    let member = filled(KEYS, &[]).await;
    let stalled = Download::begin(&member, Protocol::Go, &gets()).await;
    let late = Download::begin_within(&member, Protocol::Go, &gets(), "1m").await;
    assert_eq!(late.response.headers()["grpc-status"], (Code::Unavailable as u8).to_string());
    sleep(Duration::from_secs(2)).await;
    Download::begin(&member, Protocol::Grpc, &gets()).await.assert_complete(KEYS * MB).await;
    let error = stalled.response.collect().await.unwrap_err();
    assert!(!format!("{error:?}").contains("CANCEL"), "{error:?}");
    all_memory_is_released(&member).await;
}

#[tokio::test]
async fn stalled_response_that_hurts_nobody_is_left_alone() {
    let member = filled(KEYS, &[]).await;
    let stalled = [
        Download::begin(&member, Protocol::Grpc, &gets()).await,
        Download::begin(&member, Protocol::Grpc, &list()).await,
        Download::begin(&member, Protocol::Json, &list()).await,
    ];
    sleep(STALL).await;
    Download::begin(&member, Protocol::Json, &list()).await.assert_complete(KEYS * MB).await;
    for download in stalled {
        download.assert_complete(KEYS * MB).await;
    }
}

#[tokio::test]
async fn vanished_client_releases_its_memory_and_its_place_in_the_queue() {
    let member = filled(KEYS, &[]).await;
    let queued = r#"rusd_admission_queued_requests{pool="large_read"}"#;
    for protocol in [Protocol::Grpc, Protocol::Json] {
        let mut holders = Vec::new();
        for call in [gets(), list(), snapshot()] {
            holders.push(Download::begin(&member, protocol, &call).await);
        }
        let call = gets();
        tokio::select! {
            _ = Download::begin(&member, protocol, &call) => panic!("there is no memory for it"),
            () = member.measures(queued, "1") => {}
        }
        member.measures(queued, "0").await;
        drop(holders);
        all_memory_is_released(&member).await;
    }
    let rejected = member.metric(r#"rusd_memory_refusals_total{reason="busy"}"#).await;
    assert_eq!(rejected.as_deref(), Some("0"));
}

#[tokio::test]
async fn slow_reader_keeps_its_memory_and_small_requests_pass() {
    let member = filled(KEYS, &[]).await;
    member.grant(7, 600).await;
    // Over HTTP/1 the server sees progress only in steps of its socket's buffer.
    for (protocol, bytes_per_step) in [(Protocol::Grpc, 30_000), (Protocol::Json, 300_000)] {
        let mut slow = Download::begin(&member, protocol, &gets()).await;
        let reading = async {
            while slow.read(bytes_per_step).await {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let small_requests = async {
            member.measures(r#"rusd_admission_queued_requests{pool="large_read"}"#, "1").await;
            member.compact(member.put("small", "v").await.unwrap()).await;
            assert_eq!(count(&member).await, KEYS as i64);
            assert!(member.alarm(AlarmAction::Get, 0, 0).await.is_empty());
            assert!(member.status().await.errors.is_empty());
            assert!(member.page("GET /health").await.unwrap().contains("\"true\""));
            let renewal = tokio_stream::iter([rpc::LeaseKeepAliveRequest { id: 7 }]);
            let mut renewed = member.lease().lease_keep_alive(renewal).await.unwrap().into_inner();
            assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 600);
        };
        let mut kv = member.kv();
        let others = async { tokio::join!(kv.txn(txn((0..KEYS).map(get))), small_requests).0 };
        tokio::select! {
            () = reading => panic!("the slow reader was reset"),
            large = others => assert_eq!(large.map(drop).unwrap_err().code(), Code::Unavailable),
        }
        slow.assert_complete(KEYS * MB).await;
    }
    member.measures(r#"rusd_memory_refusals_total{reason="busy"}"#, "2").await;
}

#[tokio::test]
async fn response_is_reset_within_a_message_only_well_after_its_deadline() {
    let member = filled(KEYS, &[]).await;
    let (mut stalled, mut last_began) = (Vec::new(), Instant::now());
    for protocol in [Protocol::Grpc, Protocol::Json] {
        for call in [list(), snapshot()] {
            last_began = Instant::now();
            stalled.push(Download::begin_within(&member, protocol, &call, "5S").await);
        }
    }
    resets(&member, "deadline", 4).await;
    // A Go client whose timer is late would report "unexpected EOF" instead of its deadline.
    assert!(last_began.elapsed() >= Duration::from_secs(7), "{:?}", last_began.elapsed());
    all_memory_is_released(&member).await;
    join_all(stalled.into_iter().map(Download::assert_reset)).await;
}

#[tokio::test]
async fn write_is_rejected_before_its_proposal_or_not_at_all() {
    let member = filled(2 * KEYS, &[]).await;
    let delete = |end: String| {
        let range =
            json!({"key": BASE64.encode(key(0)), "range_end": BASE64.encode(end), "prev_kv": true});
        Call { grpc: ("", Vec::new()), json: ("/v3/kv/deleterange", range) }
    };
    let too_large = Download::begin(&member, Protocol::Json, &delete(key(2 * KEYS))).await;
    assert_eq!(too_large.json().await.0, 429);
    assert_eq!(count(&member).await, 2 * KEYS as i64);

    let deleted = Download::begin(&member, Protocol::Json, &delete(key(KEYS))).await;
    let (status, response) = deleted.json().await;
    assert_eq!((status, response["prev_kvs"].as_array().map(Vec::len)), (200, Some(KEYS)));
    assert_eq!(response["prev_kvs"][KEYS - 1]["value"], BASE64.encode(vec![b'x'; MB]));
    assert_eq!(count(&member).await, KEYS as i64);
}

#[tokio::test]
async fn cost_is_bytes_whatever_the_shape_of_the_request() {
    let member = filled(2 * KEYS, &[]).await;
    let put = |key: String, bytes, prev_kv| {
        let (key, value) = (key.into(), vec![0; bytes].into());
        Op::RequestPut(rpc::PutRequest { key, value, prev_kv, ..Default::default() })
    };
    let delete = |number| {
        let key = key(number).into();
        Op::RequestDeleteRange(rpc::DeleteRangeRequest { key, prev_kv: true, ..<_>::default() })
    };
    let numbers = || 0..2 * KEYS;
    for (shape, request) in [
        ("gets", txn(numbers().map(get))),
        ("a limit", txn([Op::RequestRange(rpc::RangeRequest { limit: 64, ..all() })])),
        ("nested", txn([Op::RequestTxn(txn(numbers().map(get)))])),
        ("puts", txn(numbers().map(|number| put(key(number), 1, true)))),
        ("deletes", txn(numbers().map(delete))),
        (
            "its own put",
            txn([put(key(999), MB, false)].into_iter().chain(numbers().map(|_| get(999)))),
        ),
    ] {
        let result = member.kv().txn(request).await.map(drop).map_err(|status| status.code());
        assert_eq!(result, Err(Code::ResourceExhausted), "{shape}");
    }
    member.logged("admission control rejected a request").await;
    // Lists are charged by the bytes held at once.
    for protocol in [Protocol::Grpc, Protocol::Json] {
        Download::begin(&member, protocol, &list()).await.assert_complete(2 * KEYS * MB).await;
    }
    let keys_only = rpc::RangeRequest { keys_only: true, ..all() };
    assert_eq!(member.kv().range(keys_only).await.unwrap().into_inner().kvs.len(), 2 * KEYS);
    let previous = rpc::PutRequest { key: key(0).into(), prev_kv: true, ..Default::default() };
    assert!(member.kv().put(previous).await.unwrap().into_inner().prev_kv.len() > MB);
    all_memory_is_released(&member).await;
}

#[tokio::test]
async fn sorted_ranges_of_a_prefix_larger_than_the_memory_are_served() {
    let member = filled(2 * KEYS, &[]).await;
    // All values are equal, and so are all versions: those orders leave the keys as they are.
    let last = 2 * KEYS - 1;
    for (sort_target, first) in [(0, last), (1, 0), (2, last), (3, last), (4, 0)] {
        let one = rpc::RangeRequest { sort_target, sort_order: 2, limit: 1, ..all() };
        let response = member.kv().range(one.clone()).await.unwrap().into_inner();
        let row = rusd::pb::mvccpb::KeyValue::decode(response.kvs[0].clone()).unwrap();
        assert_eq!((row.key, response.more), (key(first).into(), true), "target {sort_target}");
        member.kv().txn(txn([Op::RequestRange(one)])).await.unwrap();
    }
    let sorted = rpc::RangeRequest { sort_target: 3, sort_order: 2, ..all() };
    let call = Call { grpc: ("/etcdserverpb.KV/Range", sorted.encode_to_vec()), ..list() };
    let slow = Download::begin(&member, Protocol::Grpc, &call).await;
    Download::begin(&member, Protocol::Grpc, &call).await.assert_complete(2 * KEYS * MB).await;
    slow.assert_complete(2 * KEYS * MB).await;
    all_memory_is_released(&member).await;
}

#[tokio::test]
async fn memory_of_a_list_sorted_by_value_returns_to_the_kernel() {
    let member = filled(0, &[]).await;
    for batch in 0..100 {
        let puts = (0..100).map(|number| {
            let (key, value) = (key(100 * batch + number).into(), vec![0; 5_200].into());
            Op::RequestPut(rpc::PutRequest { key, value, ..Default::default() })
        });
        member.kv().txn(txn(puts)).await.unwrap();
    }
    // This fills the read cache.
    Download::begin(&member, Protocol::Grpc, &list()).await.assert_complete(52 * MB).await;
    let before = member.anonymous_memory_mib();
    let sorted = rpc::RangeRequest { sort_target: 4, sort_order: 2, ..all() };
    let call = Call { grpc: ("/etcdserverpb.KV/Range", sorted.encode_to_vec()), ..list() };
    Download::begin(&member, Protocol::Grpc, &call).await.assert_complete(52 * MB).await;
    all_memory_is_released(&member).await;
    let after = member.anonymous_memory_mib();
    assert!(after < before + 25, "from {before} to {after} MiB");
}

#[tokio::test]
async fn compare_covers_a_prefix_larger_than_the_memory() {
    use rpc::compare::{CompareResult, TargetUnion};
    let member = filled(2 * KEYS, &[]).await;
    let all_are_new = rpc::Compare {
        result: CompareResult::Equal as i32,
        key: all().key,
        range_end: all().range_end,
        target_union: Some(TargetUnion::Version(1)),
        ..Default::default()
    };
    let request = rpc::TxnRequest { compare: vec![all_are_new], ..txn([get(0)]) };
    assert!(member.kv().txn(request.clone()).await.unwrap().into_inner().succeeded);
    member.put_bytes(key(2 * KEYS - 1), 1).await.unwrap();
    assert!(!member.kv().txn(request).await.unwrap().into_inner().succeeded);
    all_memory_is_released(&member).await;
}

#[tokio::test]
async fn transaction_is_charged_for_the_branch_that_it_takes() {
    use rpc::compare::{CompareResult, TargetUnion};
    let member = filled(2 * KEYS, &[]).await;
    // Whether every key of the prefix has that version.
    let version_is = |version| rpc::Compare {
        result: CompareResult::Equal as i32,
        key: all().key,
        range_end: all().range_end,
        target_union: Some(TargetUnion::Version(version)),
        ..Default::default()
    };
    let put = Op::RequestPut(rpc::PutRequest { key: "other".into(), ..Default::default() });
    for small in [get(0), put] {
        for (version, expected) in [(1, Ok(())), (2, Err(Code::ResourceExhausted))] {
            let choice = rpc::TxnRequest {
                compare: vec![version_is(version)],
                failure: txn([Op::RequestRange(all())]).success,
                ..txn([small.clone()])
            };
            for request in [choice.clone(), txn([Op::RequestTxn(choice)])] {
                let result = member.kv().txn(request).await.map(drop);
                assert_eq!(result.map_err(|status| status.code()), expected, "{small:?}");
            }
        }
    }
    all_memory_is_released(&member).await;
}

fn bytes_in(path: &std::path::Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}

#[tokio::test]
async fn pinned_storage_is_bounded_and_never_raises_nospace() {
    let member = filled(12, &["--quota-backend-bytes=50000000", "--etcd-version=3.7"]).await;
    let stream = Call { grpc: ("/etcdserverpb.KV/RangeStream", all().encode_to_vec()), ..list() };
    let mut stalled = vec![Download::begin(&member, Protocol::Grpc, &stream).await];
    for protocol in [Protocol::Grpc, Protocol::Json] {
        for call in [list(), snapshot()] {
            stalled.push(Download::begin(&member, protocol, &call).await);
        }
    }
    let mut moving = Download::begin(&member, Protocol::Grpc, &snapshot()).await;
    for _ in 0..30 {
        let mut revision = 0;
        for _ in 0..3 {
            revision = member.put_bytes("overwritten", MB).await.unwrap();
        }
        member.compact(revision).await;
        moving.read(50_000).await;
        sleep(Duration::from_millis(200)).await;
    }
    resets(&member, "pinned", 6).await;
    join_all(stalled.into_iter().chain([moving]).map(Download::assert_reset)).await;
    let tables = member.data_dir().join("member/fjall");
    member.until("rid of old tables", async || bytes_in(&tables) < 20 * MB as u64).await;
    assert!(member.alarm(AlarmAction::Get, 0, 0).await.is_empty());
}

#[tokio::test]
async fn snapshot_and_watch_survive_a_pause_of_30_seconds_under_pressure() {
    let member = filled(KEYS, &[]).await;
    let paused = [
        Download::begin(&member, Protocol::Grpc, &snapshot()).await,
        Download::begin(&member, Protocol::Json, &snapshot()).await,
    ];
    let mut events = watch(&member, 0).await;
    let first = member.put_bytes("watched/k", MB / 5).await.unwrap();
    let (begun, mut last) = (Instant::now(), first);
    let _hog = Download::begin(&member, Protocol::Grpc, &gets()).await;
    while begun.elapsed() < Duration::from_secs(30) {
        sleep(Duration::from_secs(1)).await;
        last = member.put_bytes("watched/k", MB / 5).await.unwrap();
    }
    Download::begin(&member, Protocol::Grpc, &gets()).await.assert_complete(KEYS * MB).await;
    for download in paused {
        download.assert_complete(KEYS * MB).await;
    }
    read_events(&mut events, first, last).await;
}

/// All clients keep reading until the last has its responses, so one that starves never lets the
/// others end. The exact shares depend on the kernel's scheduler here; the policy's own tests
/// check them.
#[tokio::test]
async fn equal_clients_get_equal_service() {
    const CLIENTS: usize = 20;
    const RESPONSES_MIN: usize = 10;
    const RESPONSES_MAX: usize = 10 * RESPONSES_MIN;
    let member = filled(0, &[]).await;
    for (client, first) in (0..CLIENTS).flat_map(|n| (0..4_000).step_by(100).map(move |at| (n, at)))
    {
        let rows = (first..first + 100).map(|n| (format!("/kinds/{client:02}/{n}"), vec![0; 10]));
        member.put_all(rows).await;
    }
    let responses = [const { std::cell::Cell::new(0) }; CLIENTS];
    let newest_again_and_again = async |client: usize| {
        let (key, range_end) = (format!("/kinds/{client:02}/"), format!("/kinds/{client:02}0"));
        let (key, range_end, mut kv) = (key.into(), range_end.into(), member.kv());
        let newest =
            rpc::RangeRequest { key, range_end, sort_order: 2, sort_target: 3, limit: 1, ..all() };
        while responses.iter().any(|count| count.get() < RESPONSES_MIN) {
            assert!(responses[client].get() < RESPONSES_MAX, "a client starves: {responses:?}");
            kv.range(newest.clone()).await.unwrap();
            responses[client].update(|count| count + 1);
        }
    };
    join_all((0..CLIENTS).map(newest_again_and_again)).await;
}

#[tokio::test]
async fn v2_api_passes_the_same_gate() {
    let member = filled(0, &["--enable-v2"]).await;
    let set = async |numbers: std::ops::Range<usize>| {
        for number in numbers {
            let (path, form) =
                (format!("/v2/keys/d/{number}"), format!("value={}", "x".repeat(MB)));
            Download::http(&member, "PUT", &path, form).await.assert_complete(MB).await;
        }
    };
    let get = async |query: &str| {
        Download::http(&member, "GET", &format!("/v2/keys/d?{query}"), String::new()).await
    };
    set(0..16).await;
    let stalled = get("recursive=true").await;
    sleep(Duration::from_secs(2)).await;
    get("quorum=true").await.assert_complete(16 * MB).await;
    resets(&member, "stalled", 1).await;
    stalled.assert_reset().await;
    set(16..32).await;
    let (status, error) = get("").await.json().await;
    assert_eq!((status, &error["errorCode"]), (429, &json!(300)));
    all_memory_is_released(&member).await;
}
