//! `grpc-proxy start` before members that come and go.

use super::daemon::{Member, cluster, grpc_proxy, roles, single};
use super::watch::{read, shares_a_large_event, watch};
use rusd::pb::etcdserverpb as rpc;
use rustix::process::Signal;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);

async fn proxy(before: &[Member], extra: &[&str]) -> Member {
    let mut proxy = grpc_proxy(before, extra);
    proxy.run("").await;
    proxy
}

/// Puts a key that is watched, however often the way to the members is lost meanwhile: a put that
/// may have been done is not repeated by the proxy.
async fn put(proxy: &Member, key: &'static str) -> i64 {
    let started = Instant::now();
    loop {
        match proxy.put(key, "v").await {
            Ok(revision) => return revision,
            Err(status) => assert!(started.elapsed() < PATIENCE, "{status}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn get(
    proxy: &Member,
    key: &'static str,
    serializable: bool,
) -> Vec<rusd::pb::mvccpb::KeyValue> {
    let range = rpc::RangeRequest { key: key.into(), serializable, ..Default::default() };
    let answer = proxy.kv().range(range).await.unwrap().into_inner();
    answer.kvs.into_iter().map(|row| prost::Message::decode(row).unwrap()).collect()
}

#[tokio::test]
async fn a_hundred_watchers_cost_the_member_one() {
    let members = [single("").await];
    let proxy = proxy(&members, &[]).await;
    let first = put(&proxy, "watched/k").await;
    let mut watchers = Vec::new();
    for number in 0..100 {
        // Some begin with what is there already.
        watchers.push(watch(&proxy, if number % 4 == 0 { first } else { 0 }).await);
    }
    let mut last = first;
    for _ in 0..20 {
        last = put(&proxy, "watched/k").await;
    }
    for (number, watcher) in watchers.iter_mut().enumerate() {
        let next = if number % 4 == 0 { first } else { first + 1 };
        read(watcher, next, last).await;
    }
    members[0].measures("etcd_debugging_mvcc_watcher_total", "1").await;
}

#[tokio::test]
async fn a_large_event_is_in_the_proxy_once_for_all_its_watchers() {
    let members = [single("").await];
    shares_a_large_event(&proxy(&members, &[]).await).await;
}

#[tokio::test]
async fn a_watcher_misses_nothing_when_members_end() {
    let mut members = cluster(3, "").await;
    let proxy = proxy(&members, &[]).await;
    let first = put(&proxy, "watched/k").await + 1;
    let mut watcher = watch(&proxy, 0).await;
    let mut last = 0;
    for round in 0..6 {
        let member = &mut members[round % 3];
        member.kill();
        for _ in 0..10 {
            last = put(&proxy, "watched/k").await;
        }
        member.run("").await;
    }
    read(&mut watcher, first, last).await;
}

#[tokio::test]
async fn keep_alives_of_a_lease_are_joined() {
    const CLIENTS: usize = 100;
    let members = [single("").await];
    let proxy = proxy(&members, &[]).await;
    proxy.grant(7, 60).await;
    let asked = || tokio_stream::iter([rpc::LeaseKeepAliveRequest { id: 7 }]);
    let mut answers = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = proxy.lease();
        answers.push(tokio::spawn(async move {
            client.lease_keep_alive(asked()).await.unwrap().into_inner().message().await
        }));
    }
    for answer in answers {
        assert_eq!(answer.await.unwrap().unwrap().unwrap().ttl, 60);
    }
    let labels = "{grpc_method=\"LeaseKeepAlive\",grpc_service=\"etcdserverpb.Lease\",\
                  grpc_type=\"bidi_stream\"}";
    // The proxy's page of metrics is the member's.
    let renewals = proxy.metric(&format!("grpc_server_msg_received_total{labels}")).await.unwrap();
    assert!(renewals.parse::<usize>().unwrap() < CLIENTS / 2, "{renewals} renewals");
}

#[tokio::test]
async fn a_silent_member_holds_up_no_renewal() {
    /// One for each member, twice over, so that the silent one is sure to be asked first.
    const LEASES: i64 = 6;
    let members = cluster(3, "").await;
    let proxy = proxy(&members, &[]).await;
    for id in 1..=LEASES {
        proxy.grant(id, 600).await;
    }
    let [_, follower, _] = roles(&members).await;
    members[follower].signal(Signal::STOP);
    for id in 1..=LEASES {
        let requests = tokio_stream::iter([rpc::LeaseKeepAliveRequest { id }]);
        let mut responses = proxy.lease().lease_keep_alive(requests).await.unwrap().into_inner();
        let response = tokio::time::timeout(PATIENCE, responses.message()).await;
        assert_eq!(response.expect("no response").unwrap().unwrap().ttl, 600);
    }
}

#[tokio::test]
async fn serializable_reads_come_from_the_cache_until_a_write() {
    let members = [single("").await];
    let proxy = proxy(&members, &[]).await;
    let first = put(&proxy, "a").await;
    assert_eq!(get(&proxy, "a", false).await[0].mod_revision, first);
    put(&members[0], "a").await;
    assert_eq!(get(&proxy, "a", true).await[0].mod_revision, first);
    assert!(get(&proxy, "a", false).await[0].mod_revision > first);
    let last = put(&proxy, "a").await;
    assert_eq!(get(&proxy, "a", true).await[0].mod_revision, last);
}

#[tokio::test]
async fn clients_of_a_namespace_see_its_keys_only() {
    let members = [single("").await];
    let proxy = proxy(&members, &["--namespace", "n/"]).await;
    let mut watcher = watch(&proxy, 0).await;
    put(&members[0], "watched/k").await;
    let revision = put(&proxy, "watched/k").await;
    read(&mut watcher, revision, revision).await;
    assert_eq!(get(&members[0], "n/watched/k", false).await[0].mod_revision, revision);
    let rows = get(&proxy, "watched/k", false).await;
    assert_eq!((rows.len(), &*rows[0].key), (1, &b"watched/k"[..]));
}

#[tokio::test]
async fn registered_proxies_are_the_members_that_clients_see() {
    let members = [single("").await];
    let options =
        |url| ["--resolver-prefix", "p", "--resolver-ttl", "2", "--advertise-client-url", url];
    let (one, mut two) =
        (proxy(&members, &options("a:1")).await, proxy(&members, &options("b:2")).await);
    for expected in [&["a:1", "b:2"][..], &["a:1"]] {
        let told = async || {
            let list = one.cluster().member_list(rpc::MemberListRequest::default()).await.unwrap();
            let urls = list.into_inner().members.into_iter().flat_map(|member| member.client_ur_ls);
            urls.eq(expected.iter().copied())
        };
        one.until(&format!("before {expected:?}"), told).await;
        if expected.len() == 2 {
            two.kill();
        }
    }
}
