//! The statistics service: each test plants a cause, and finds it in the response.

use super::auth::{QUICK, enable, log_in, with_token};
use super::daemon::{Member, free_port, members, single, single_with};
use rpc::watch_request::RequestUnion;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::rusdpb::stats_client::StatsClient;
use rusd::pb::rusdpb::stats_request::Section;
use rusd::pb::rusdpb::{StatsRequest, StatsResponse, Usage};
use rusd::pb::v3lockpb::LockRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_stream::StreamExt as _;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

async fn stats_as(member: &Member, token: &str) -> Result<StatsResponse, Status> {
    let request = with_token(token, StatsRequest::default());
    Ok(StatsClient::new(member.channel()).stats(request).await?.into_inner())
}

async fn stats(member: &Member) -> StatsResponse {
    stats_as(member, "").await.unwrap()
}

fn usage<'a>(stats: &'a StatsResponse, prefix: &str) -> &'a Usage {
    let row = stats.prefixes.iter().find(|row| row.prefix == prefix);
    row.and_then(|row| row.usage.as_ref()).unwrap_or_else(|| panic!("no {prefix}: {stats:#?}"))
}

fn calls(usage: &Usage) -> Vec<(&str, u64)> {
    usage.calls.iter().map(|calls| (&*calls.method, calls.count)).collect()
}

/// Sends an HTTP request, such as `POST /v3/kv/put`, and returns the whole response.
pub(super) async fn http(port: u16, request: &str, body: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let head = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
    let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// A stream that requests one watcher and stays open.
pub(super) fn watch_requests(
    key: &'static str,
    range_end: &'static str,
) -> impl tokio_stream::Stream<Item = rpc::WatchRequest> {
    let (key, range_end) = (key.into(), range_end.into());
    let create = rpc::WatchCreateRequest { key, range_end, ..Default::default() };
    let request = rpc::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    tokio_stream::once(request).chain(tokio_stream::pending())
}

#[tokio::test]
async fn stats_count_calls_by_prefix_key_and_client() {
    let member = single("").await;
    for _ in 0..300 {
        member.put("/registry/pods/a/hot", "12345").await.unwrap();
    }
    member.put_all((0..3).map(|n| (format!("/registry/x.io/things/{n}"), vec![]))).await;
    let key = "/registry/pods/a/hot".into();
    member
        .kv()
        .range(rpc::RangeRequest { key, revision: 9999, ..<_>::default() })
        .await
        .unwrap_err();
    // The key is "json/a".
    http(member.client_port, "POST /v3/kv/put", r#"{"key":"anNvbi9h"}"#).await;
    member.lock().lock(LockRequest { name: "locks".into(), lease: 0 }).await.unwrap();

    let stats = stats(&member).await;
    let pods = usage(&stats, "/registry/pods/");
    assert_eq!(calls(pods), [("Range", 1), ("Put", 300)]);
    assert_eq!((pods.keys_written, pods.keys_created, pods.bytes_written), (300, 1, 300 * 25));
    assert_eq!((pods.errors, pods.latency.iter().flat_map(|h| &h.counts).sum()), (1, 301u64));
    assert!(pods.bytes_in > 300 * 25 && pods.bytes_out > 0 && pods.time_micros > 0);
    assert_eq!(usage(&stats, "/registry/x.io/things/").keys_created, 3);
    assert_eq!(calls(usage(&stats, "json/")), [("Put", 1)]);
    assert_eq!(calls(usage(&stats, "locks/")), [("Lock", 1)]);
    let hot = stats.hot_keys.iter().find(|row| row.key != "ready").unwrap();
    assert_eq!((&hot.key[..], hot.reads, hot.writes), (&b"/registry/pods/a/hot"[..], 1, 300));
    let [client] = &stats.clients[..] else { panic!("{:?}", stats.clients) };
    assert_eq!(client.client.as_ref().unwrap().address, "127.0.0.1");
    assert_eq!(client.usage, stats.total);

    let request = StatsRequest { sections: vec![Section::Prefixes.into(), 99], limit: 2 };
    let some = StatsClient::new(member.channel()).stats(request).await.unwrap().into_inner();
    assert_eq!((some.prefixes.len(), some.clients.len(), some.hot_keys.len()), (2, 0, 0));
}

#[tokio::test]
async fn stats_name_deletions_and_lease_holders() {
    let member = single("").await;
    member.put_all((0..5).map(|n| (format!("a/{n}"), vec![]))).await;
    let delete =
        rpc::DeleteRangeRequest { key: "a/".into(), range_end: "a0".into(), prev_kv: false };
    let deleted = member.kv().delete_range(delete).await.unwrap().into_inner();
    for id in 1..=4 {
        member.grant(id, 600).await;
    }
    member.lease().lease_revoke(rpc::LeaseRevokeRequest { id: 1 }).await.unwrap();
    member.grant(9, 2).await;
    for (key, lease) in [("kept", 2), ("brief", 9)] {
        member
            .kv()
            .put(rpc::PutRequest { key: key.into(), lease, ..<_>::default() })
            .await
            .unwrap();
    }
    member.until("expired", async || stats(&member).await.deletions.len() == 2).await;

    let stats = stats(&member).await;
    let [expiry, range] = &stats.deletions[..] else { panic!("{:?}", stats.deletions) };
    assert_eq!((&*expiry.method, &expiry.key[..], expiry.lease), ("LeaseExpire", &b"brief"[..], 9));
    assert_eq!((&range.key[..], &range.range_end[..]), (&b"a/"[..], &b"a0"[..]));
    assert_eq!((range.keys_deleted, range.revision), (5, deleted.header.unwrap().revision));
    assert!(range.client.as_ref().unwrap().address.starts_with("127.0.0.1:"));
    let holder = &stats.lease_holders[0];
    assert_eq!((holder.leases, holder.keys, holder.empty_leases, holder.max_ttl), (3, 1, 2, 600));
    assert_eq!(stats.lease_count, 3);
}

#[tokio::test]
async fn stats_list_a_watcher_that_does_not_read_first() {
    let member = single("").await;
    let mut idle = member.watch().watch(watch_requests("idle", "")).await.unwrap().into_inner();
    idle.message().await.unwrap();
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", member.client_port));
    let channel = endpoint.unwrap().initial_stream_window_size(65_535).connect_lazy();
    let mut client = rpc::watch_client::WatchClient::new(channel);
    let mut stuck = client.watch(watch_requests("w/", "w0")).await.unwrap().into_inner();
    stuck.message().await.unwrap();
    for _ in 0..40 {
        member.put_bytes("w/key", 256 * 1024).await.unwrap();
    }
    let is_behind = async || stats(&member).await.watchers[0].revisions_behind > 0;
    member.until("behind", is_behind).await;

    let stats = stats(&member).await;
    let [stuck, idle] = &stats.watchers[..] else { panic!("{:?}", stats.watchers) };
    assert_eq!((&stuck.key[..], &stuck.range_end[..]), (&b"w/"[..], &b"w0"[..]));
    assert!(stuck.queued_bytes > 0);
    assert!(stuck.client.as_ref().unwrap().address.starts_with("127.0.0.1:"));
    assert_eq!((idle.revisions_behind, idle.queued_bytes, stats.watcher_count), (0, 0, 2));
    assert_eq!(calls(usage(&stats, "w/")), [("Put", 40), ("Watch", 1)]);
}

#[tokio::test]
async fn stats_tell_a_slow_disk_from_a_slow_apply() {
    for (failpoint, is_disk) in [("wal-sync=sleep(300)", true), ("store-apply=sleep(300)", false)] {
        let member = single(failpoint).await;
        member.put("slow", "").await.unwrap();
        let slow = stats(&member).await.slow_requests.remove(0);
        assert_eq!((&*slow.method, &slow.key[..], &*slow.code), ("Put", &b"slow"[..], "OK"));
        let (fsync, apply) = (slow.fsync_micros, slow.apply_micros);
        assert!(if is_disk { fsync } else { apply } > 200_000, "{slow:?}");
        assert!(slow.raft_micros + fsync + apply <= slow.total_micros, "{slow:?}");
    }
}

#[tokio::test]
async fn stats_are_for_root_and_name_users() {
    let member = single_with(QUICK, "").await;
    enable(&member).await;
    let (root, user) =
        (log_in(&member, "root").await.unwrap(), log_in(&member, "u").await.unwrap());
    assert_eq!(stats_as(&member, "").await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(stats_as(&member, &user).await.unwrap_err().code(), Code::PermissionDenied);
    let watch = member.watch().watch(with_token(&user, watch_requests("a", ""))).await;
    let mut watch = watch.unwrap().into_inner();
    watch.message().await.unwrap();

    let stats = stats_as(&member, &root).await.unwrap();
    let row = stats.clients.iter().find(|row| row.client.as_ref().unwrap().user == "u").unwrap();
    assert_eq!(calls(row.usage.as_ref().unwrap()), [("Watch", 1), ("Stats", 1)]);
    assert_eq!(stats.watchers[0].client.as_ref().unwrap().user, "u");
}

#[tokio::test]
async fn stats_and_key_names_are_absent_from_the_metrics_port() {
    let port = free_port();
    let url = format!("http://127.0.0.1:{port}");
    let mut member = members(1, &["--listen-metrics-urls", &url, "--metrics=extensive"]).remove(0);
    member.run("").await;
    member.put("/confidential/names/a", "").await.unwrap();
    assert_eq!(usage(&stats(&member).await, "/confidential/names/").keys_written, 1);

    let page = http(port, "GET /metrics", "").await;
    assert!(page.contains("rusd_audit_lines_dropped_total 0") && !page.contains("confidential"));
    let mut client = StatsClient::new(Endpoint::from_shared(url).unwrap().connect_lazy());
    assert!(client.stats(StatsRequest::default()).await.is_err());
}

#[tokio::test]
async fn slow_request_line_names_its_client() {
    let flags = ["--etcd-version=3.6", "--warning-unary-request-duration=1ns"];
    let member = single_with(&flags, "").await;
    member.put("a", "").await.unwrap();
    member.logged("KV/Put").await;
    let log = member.log();
    let line = log.lines().find(|line| line.contains("KV/Put")).unwrap();
    assert!(line.contains("request stats") && line.contains(r#""remote":"127.0.0.1:"#), "{line}");
}

#[tokio::test]
async fn stats_say_when_they_are_turned_off() {
    let member = single_with(&["--call-statistics=false"], "").await;
    member.put("a", "1").await.unwrap();
    let error = stats_as(&member, "").await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert!(error.message().contains("--call-statistics=false"), "{error}");
}

#[tokio::test]
async fn stats_estimate_new_keys_under_load() {
    let member = single("").await;
    for _ in 0..2 {
        let put = async |n| member.put(format!("/a/b/{n}"), "").await.unwrap();
        futures_util::future::join_all((0..1000).map(put)).await;
    }
    let stats = stats(&member).await;
    let usage = usage(&stats, "/a/b/");
    assert_eq!(usage.keys_written, 2000);
    assert!((950..=1050).contains(&usage.keys_created), "{usage:?}");
}
