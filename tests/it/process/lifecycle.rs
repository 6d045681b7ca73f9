//! What clients, probes and operators get from a member that cannot serve.

use super::daemon::{Member, leader, members, roles};
use super::full_disk::exceed_grace_bytes;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::health::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{Code, Request, Status};

/// The failpoint holds for as long as this file exists.
pub(super) fn switch(member: &Member) -> PathBuf {
    member.data_dir().with_extension("fault")
}

async fn cluster(failpoint: &str, action: &str) -> Vec<Member> {
    cluster_with(&[], failpoint, action).await
}

/// Three members, each with a [`switch`] for the failpoint.
pub(super) async fn cluster_with(flags: &[&str], failpoint: &str, action: &str) -> Vec<Member> {
    start_cluster(flags, |it| format!("{failpoint}=return({action} {})", switch(it).display()))
        .await
}

/// Three members that are ready, each with its own value of `FAILPOINTS`.
pub(super) async fn start_cluster(
    flags: &[&str],
    failpoints: impl Fn(&Member) -> String,
) -> Vec<Member> {
    let mut all = members(3, flags);
    for member in &mut all {
        member.start(&failpoints(member));
    }
    for member in &all {
        member.ready().await;
    }
    all
}

pub(super) async fn enters(member: &Member, state: &str) {
    member.measures(&format!("rusd_member_state{{state=\"{state}\"}}"), "1").await;
}

/// A request as etcd's Go client sends it.
pub(super) fn from_go<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("client-api-version", "3.5".parse().unwrap());
    request
}

async fn go_put(member: &Member) -> Result<(), Status> {
    let put = rpc::PutRequest { key: "go".into(), ..Default::default() };
    member.kv().put(from_go(put)).await.map(drop)
}

pub(super) async fn health(member: &Member, service: &str) -> ServingStatus {
    let request = HealthCheckRequest { service: service.to_owned() };
    HealthClient::new(member.channel()).check(request).await.unwrap().into_inner().status()
}

/// A transaction with one serializable range, as etcd's Go client sends it.
pub(super) async fn serializable_txn(member: &Member) -> Result<(), Status> {
    let range = rpc::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let request = Some(rpc::request_op::Request::RequestRange(range));
    let txn = rpc::TxnRequest { success: vec![rpc::RequestOp { request }], ..Default::default() };
    member.kv().txn(from_go(txn)).await.map(drop)
}

async fn snapshot(member: &Member) -> Result<(), Status> {
    let stream = member.maintenance().snapshot(from_go(rpc::SnapshotRequest {})).await?;
    stream.into_inner().message().await.map(drop)
}

/// How long a new HTTP/2 connection waits for the server's settings.
async fn settings_delay(member: &Member) -> Duration {
    let mut stream =
        tokio::net::TcpStream::connect(("127.0.0.1", member.client_port)).await.unwrap();
    let begun = Instant::now();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    stream.read_u8().await.unwrap();
    begun.elapsed()
}

/// The member is in `state`, sends clients elsewhere, and tells an operator why.
async fn assert_out_of_the_way(member: &Member, state: &str, why: &str) {
    enters(member, state).await;
    let rejected = go_put(member).await.unwrap_err();
    assert_eq!(rejected.code(), Code::Unavailable);
    assert_eq!(rejected.message(), "there is no connection available");
    assert_eq!(rejected.metadata().get("rusd-member-state").unwrap(), state);
    assert_eq!(health(member, "liveness").await, ServingStatus::Serving);
    assert_eq!(snapshot(member).await.unwrap_err().code(), Code::Unavailable);
    assert!(settings_delay(member).await >= Duration::from_millis(400));

    assert!(member.status().await.errors.concat().contains(why));
    let readyz = member.page("GET /readyz").await.unwrap();
    assert!(readyz.starts_with("HTTP/1.1 503") && readyz.contains(why), "{readyz}");
    for probe in ["GET /livez", "GET /health?exclude=NOSPACE&serializable=true"] {
        assert!(member.page(probe).await.unwrap().starts_with("HTTP/1.1 200"), "{probe}");
    }
}

#[tokio::test]
async fn full_member_redirects_clients_and_gives_a_snapshot_only_without_a_quorum() {
    let mut all = cluster("disk-room", "while").await;
    let [a, b, full] = roles(&all).await;
    std::fs::write(switch(&all[full]), "").unwrap();
    exceed_grace_bytes(&all[full], &all[a]).await;
    assert_out_of_the_way(&all[full], "out-of-space", "no space left on device").await;
    all[a].kill();
    all[b].kill();
    all[full].until("a snapshot", async || snapshot(&all[full]).await.is_ok()).await;
}

#[tokio::test]
async fn member_whose_disk_hangs_redirects_go_clients_until_it_has_caught_up() {
    let all = cluster("wal-sync", "hang").await;
    let [at, _, hung] = roles(&all).await;
    std::fs::write(switch(&all[hung]), "").unwrap();
    all[at].put("other", "v").await.unwrap();
    assert_out_of_the_way(&all[hung], "disk-stalled", "does not finish a write").await;

    std::fs::remove_file(switch(&all[hung])).unwrap();
    enters(&all[hung], "serving").await;
    go_put(&all[hung]).await.unwrap();
    all[hung].logged("slow fdatasync").await;
}

#[tokio::test]
async fn members_keep_their_clients_while_all_disks_hang() {
    let all = cluster("wal-sync", "hang").await;
    all.iter().for_each(|member| std::fs::write(switch(member), "").unwrap());
    let release = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        for member in &all {
            std::fs::remove_file(switch(member)).unwrap();
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    let (first, second, ()) = tokio::join!(go_put(&all[0]), go_put(&all[1]), release);
    first.and(second).unwrap();
    let stalled = all.iter().filter(|member| member.log().contains("not serving clients"));
    assert_eq!(stalled.count(), 0);
}

#[tokio::test]
async fn leader_whose_disk_hangs_again_transfers_leadership_again() {
    let all = cluster("wal-sync", "hang").await;
    let [hung, a, b] = roles(&all).await;
    let target_id = all[hung].id().await;
    for _ in 0..2 {
        std::fs::write(switch(&all[hung]), "").unwrap();
        let _ = all[a].put("k", "v").await;
        let is_replaced = async || ![0, target_id].contains(&all[a].status().await.leader);
        all[a].until("replaced", is_replaced).await;
        std::fs::remove_file(switch(&all[hung])).unwrap();
        all[hung].ready().await;
        enters(&all[hung], "serving").await;
        let mut successor = all[leader(&all, &[a, b]).await].maintenance();
        successor.move_leader(rpc::MoveLeaderRequest { target_id }).await.unwrap();
    }
}

#[tokio::test]
async fn member_that_starts_without_a_store_answers_probes_and_redirects() {
    let mut all = super::daemon::cluster(3, "").await;
    all[0].kill();
    std::fs::write(all[0].data_dir().join("member/snap/db"), "what a disk has left").unwrap();
    all[0].start("snap-receive=return(EIO)");
    assert_out_of_the_way(&all[0], "repairing", "the store is being exchanged").await;
}
