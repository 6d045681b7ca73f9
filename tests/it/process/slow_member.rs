//! A member whose disk stalls is slow, and costs its clients nothing else.

use super::daemon::{Member, grpc_proxy, roles};
use super::full_disk::txn_over_grace_bytes;
use super::lease::renew;
use super::lifecycle::{
    cluster_with, enters, from_go, health, serializable_txn, start_cluster, switch,
};
use super::lock::{has, holds, lock, revoke};
use super::watch::{read, watch};
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::health::health_check_response::ServingStatus;
use rusd::pb::v3electionpb::CampaignRequest;
use rustix::process::Signal;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};

/// The TTL in seconds of a lease that ends only when it is revoked.
const LONG: i64 = 600;
const PATIENCE: Duration = Duration::from_secs(30);
/// Time in which a call that must wait would have failed.
const MOMENT: Duration = Duration::from_millis(700);

async fn cluster() -> Vec<Member> {
    cluster_with(&[], "wal-sync", "hang").await
}

fn second_switch(member: &Member) -> PathBuf {
    member.data_dir().with_extension("second-fault")
}

/// As [`cluster`], with another failpoint that holds while a member's [`second_switch`] exists.
async fn cluster_with_also(failpoint: &str, action: &str) -> Vec<Member> {
    let failpoints = |member: &Member| {
        let stall = format!("wal-sync=return(hang {})", switch(member).display());
        format!("{stall};{failpoint}=return({action} {})", second_switch(member).display())
    };
    start_cluster(&[], failpoints).await
}

fn hang(member: &Member) {
    std::fs::write(switch(member), "").unwrap();
}

fn resume(member: &Member) {
    std::fs::remove_file(switch(member)).unwrap();
}

async fn stall(member: &Member, leader: &Member) {
    hang(member);
    leader.put("other", "v").await.unwrap();
    enters(member, "disk-stalled").await;
}

#[tokio::test]
async fn stalled_follower_serves_what_needs_no_disk_and_delays_the_rest() {
    let all = cluster().await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    slow.grant(1, LONG).await;
    stall(slow, leader).await;

    assert_eq!(renew(slow, 1).await.unwrap(), LONG);
    let renewal = from_go(tokio_stream::iter([rpc::LeaseKeepAliveRequest { id: 1 }]));
    let mut renewals = slow.lease().lease_keep_alive(renewal).await.unwrap().into_inner();
    assert_eq!(renewals.message().await.unwrap().unwrap().ttl, LONG);
    serializable_txn(slow).await.unwrap();
    assert_eq!(health(slow, "").await, ServingStatus::Serving);

    let (mut kv, mut maintenance) = (slow.kv(), slow.maintenance());
    let (put, get, snapshot, ()) = tokio::join!(
        slow.put("k", "v"),
        kv.range(rpc::RangeRequest { key: "other".into(), ..Default::default() }),
        maintenance.snapshot(rpc::SnapshotRequest {}),
        async {
            sleep(MOMENT).await;
            resume(slow);
        }
    );
    put.and(snapshot).unwrap();
    assert_eq!(get.unwrap().into_inner().count, 1);
}

#[tokio::test]
async fn watch_outlasts_a_long_stall_unless_it_requires_a_leader() {
    let all = cluster().await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    let mut events = watch(slow, 0).await;
    let mut request = Request::new(tokio_stream::pending::<rpc::WatchRequest>());
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut with_leader = slow.watch().watch(request).await.unwrap().into_inner();
    stall(slow, leader).await;
    let revision = leader.put("watched/k", "v").await.unwrap();
    let ended = timeout(PATIENCE, with_leader.message()).await.unwrap();
    assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
    resume(slow);
    read(&mut events, revision, revision).await;
}

#[tokio::test]
async fn first_snapshot_after_a_stall_has_the_writes_that_the_member_missed() {
    let all = cluster_with_also("apply-put", "hang").await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    stall(slow, leader).await;
    leader.put("missed-key", "v").await.unwrap();
    std::fs::write(second_switch(slow), "").unwrap();
    resume(slow);
    enters(slow, "serving").await;
    let resume_apply = async {
        sleep(MOMENT).await;
        std::fs::remove_file(second_switch(slow)).unwrap();
    };
    let (file, ()) = tokio::join!(super::snapshot::snapshot(slow), resume_apply);
    assert!(file.windows(10).any(|bytes| bytes == b"missed-key"));
}

/// etcd's Go client logs in before it reopens a watch, and closes that for good after any error
/// that it knows as etcd's.
#[tokio::test]
async fn login_of_the_go_client_is_redirected_if_the_member_goes_while_it_waits() {
    let failpoints = |member: &Member| {
        let (hangs, is_full) = (switch(member), second_switch(member));
        let (hangs, is_full) = (hangs.display(), is_full.display());
        format!("apply-put=return(hang {hangs});disk-room=return(while {is_full})")
    };
    let all = start_cluster(&[], failpoints).await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    std::fs::write(second_switch(slow), "").unwrap();
    slow.measures("rusd_disk_full", "1").await;
    hang(slow);
    leader.put("other", "v").await.unwrap();
    let mut auth = slow.auth();
    let (login, ()) =
        tokio::join!(auth.authenticate(from_go(rpc::AuthenticateRequest::default())), async {
            sleep(MOMENT).await;
            leader.kv().txn(txn_over_grace_bytes()).await.unwrap();
        });
    assert_eq!(login.unwrap_err().message(), "there is no connection available");
}

fn campaign(member: &Member, lease: i64) -> JoinHandle<Result<(), Status>> {
    let request = CampaignRequest { name: "election".into(), lease, value: "v".into() };
    let mut election = member.election();
    tokio::spawn(async move { election.campaign(request).await.map(drop) })
}

/// The others commit their keys. A client that went on waiting would keep its session, and with it
/// a lock that nobody uses.
#[tokio::test]
async fn lock_and_campaign_time_out_if_their_own_write_hangs() {
    let all = cluster().await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    slow.grant(1, LONG).await;
    hang(slow);
    let (locking, candidate) = (lock(slow, 1), campaign(slow, 1));
    has(leader, "election/", 1).await;
    let (locked, elected) = tokio::join!(timeout(PATIENCE, locking), timeout(PATIENCE, candidate));
    for status in [locked.unwrap().unwrap().unwrap_err(), elected.unwrap().unwrap().unwrap_err()] {
        assert_eq!(status.message(), "etcdserver: request timed out");
    }
}

/// etcd sends no proposal during an fsync, so only the first write of a stall is committed at once.
#[tokio::test]
async fn lock_and_campaign_write_no_key_behind_a_write_that_hangs() {
    for is_leader_slow in [true, false] {
        let all = cluster().await;
        let [leader, healthy, follower] = roles(&all).await.map(|at| &all[at]);
        let slow = if is_leader_slow { leader } else { follower };
        slow.grant(1, LONG).await;
        hang(slow);
        // Too few for a stall to be detected, and enough for `slow` to learn of the first commit.
        for _ in 0..3 {
            healthy.put("other", "v").await.unwrap();
        }
        let (locked, elected) = tokio::join!(lock(slow, 1), campaign(slow, 1));
        for status in [locked.unwrap().unwrap_err(), elected.unwrap().unwrap_err()] {
            assert!(status.message().starts_with("etcdserver: request timed out"), "{status}");
        }
        resume(slow);
        slow.put("other", "v").await.unwrap();
        for prefix in ["lock/", "election/"] {
            assert_eq!(super::load::read(healthy, prefix).await, []);
        }
    }
}

#[tokio::test]
async fn lock_and_campaign_wait_through_a_long_stall() {
    let all = cluster().await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    for id in 1..=4 {
        leader.grant(id, LONG).await;
    }
    lock(leader, 1).await.unwrap().unwrap();
    let (waiter, cancelled) = (lock(slow, 2), lock(slow, 3));
    campaign(leader, 1).await.unwrap().unwrap();
    let candidate = campaign(slow, 2);
    slow.measures("etcd_debugging_mvcc_watcher_total", "3").await;
    stall(slow, leader).await;

    cancelled.abort();
    holds(leader, &[1, 2]).await;
    let late = lock(slow, 4).await.unwrap().unwrap_err();
    assert_eq!(late.message(), "etcdserver: request timed out");
    resume(slow);
    revoke(leader, 1).await;
    waiter.await.unwrap().unwrap();
    candidate.await.unwrap().unwrap();
    holds(leader, &[2]).await;
}

#[tokio::test]
async fn move_leader_succeeds_right_after_the_stall_of_its_target() {
    let all = cluster().await;
    // The election has to precede the target's next tick, which one round can miss.
    for _ in 0..3 {
        let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
        let target_id = slow.id().await;
        stall(slow, leader).await;
        resume(slow);
        leader.maintenance().move_leader(rpc::MoveLeaderRequest { target_id }).await.unwrap();
        sleep(MOMENT).await;
        assert_eq!(all[roles(&all).await[0]].id().await, target_id);
    }
}

#[tokio::test]
async fn lock_waits_through_a_stall_in_which_the_disk_is_full() {
    let write_switch = |member: &Member| member.data_dir().with_extension("write-fault");
    let failpoints = |member: &Member| {
        format!(
            "wal-write=return(hang {});wal-sync=return(hang {});disk-room=return(while {})",
            write_switch(member).display(),
            switch(member).display(),
            second_switch(member).display()
        )
    };
    let all = start_cluster(&[], failpoints).await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    for id in 1..=2 {
        leader.grant(id, LONG).await;
    }
    lock(leader, 1).await.unwrap().unwrap();
    let waiter = lock(slow, 2);
    slow.measures("etcd_debugging_mvcc_watcher_total", "1").await;
    std::fs::write(second_switch(slow), "").unwrap();
    slow.measures("rusd_disk_full", "1").await;

    // One entry hangs twice. Between its write and its fsync it uses up the space.
    std::fs::write(write_switch(slow), "").unwrap();
    hang(slow);
    leader.kv().txn(txn_over_grace_bytes()).await.unwrap();
    enters(slow, "disk-stalled").await;
    std::fs::remove_file(write_switch(slow)).unwrap();
    slow.until("gone", async || health(slow, "").await == ServingStatus::NotServing).await;
    std::fs::remove_file(second_switch(slow)).unwrap();
    slow.until("slow again", async || health(slow, "").await == ServingStatus::Serving).await;
    resume(slow);
    revoke(leader, 1).await;
    waiter.await.unwrap().unwrap();
    holds(leader, &[2]).await;
}

#[tokio::test]
async fn lock_that_is_cancelled_in_a_stall_does_not_delete_the_key_of_its_retry() {
    let all = cluster().await;
    let [leader, _, slow] = roles(&all).await.map(|at| &all[at]);
    slow.grant(1, LONG).await;
    hang(slow);
    let cancelled = lock(slow, 1);
    holds(leader, &[1]).await;
    cancelled.abort();
    lock(leader, 1).await.unwrap().unwrap();
    sleep(MOMENT).await;
    resume(slow);
    // The second put is proposed after anything that the Lock proposes.
    for _ in 0..2 {
        slow.put("k", "v").await.unwrap();
    }
    assert_eq!(super::load::read(leader, "lock/").await.len(), 1);
}

#[tokio::test]
async fn leader_renews_leases_while_its_followers_commit_ahead_of_it() {
    // It keeps the leadership for the first 13 seconds of a write.
    let all = cluster_with(&["--election-timeout=10000"], "wal-sync", "hang").await;
    let [slow, follower, _] = roles(&all).await.map(|at| &all[at]);
    slow.grant(1, LONG).await;
    slow.grant(2, LONG).await;
    hang(slow);
    follower.grant(3, LONG).await;
    revoke(follower, 2).await;
    for member in [slow, follower] {
        for (id, ttl) in [(1, LONG), (3, LONG), (4, 0)] {
            assert_eq!(renew(member, id).await.unwrap(), ttl, "lease {id}");
        }
    }
    let (revoked, ()) = tokio::join!(renew(slow, 2), async {
        sleep(MOMENT).await;
        resume(slow);
    });
    assert_eq!(revoked.unwrap(), 0);
}

#[tokio::test]
async fn backlog_of_one_keep_alive_stream_does_not_delay_other_clients_of_a_follower() {
    let all = cluster_with(&["--election-timeout=10000"], "wal-sync", "hang").await;
    let [slow, follower, _] = roles(&all).await.map(|at| &all[at]);
    slow.grant(1, LONG).await;
    slow.grant(2, LONG).await;
    hang(slow);
    // The leader holds each renewal of this lease until it has applied the revoke.
    revoke(follower, 2).await;
    let backlog = vec![rpc::LeaseKeepAliveRequest { id: 2 }; 200];
    let stream = follower.lease().lease_keep_alive(tokio_stream::iter(backlog.clone())).await;
    let mut responses = stream.unwrap().into_inner();
    assert!(timeout(MOMENT, responses.message()).await.is_err());

    let renewal = timeout(Duration::from_secs(5), renew(follower, 1)).await;
    assert_eq!(renewal.expect("it waits behind the backlog").unwrap(), LONG);
    resume(slow);
    for _ in backlog {
        assert_eq!(responses.message().await.unwrap().unwrap().ttl, 0);
    }
}

#[tokio::test]
async fn leader_that_was_paused_renews_only_with_a_quorum() {
    let all = cluster().await;
    let leader = &all[roles(&all).await[0]];
    leader.grant(1, LONG).await;
    all.iter().for_each(|member| member.signal(Signal::STOP));
    sleep(MOMENT).await;
    let late_ticks = || leader.log().matches("failed to send out heartbeat").count();
    let before = late_ticks();
    leader.signal(Signal::CONT);
    leader.until("ticking", async || late_ticks() > before).await;
    let renewal = timeout(MOMENT, renew(leader, 1)).await;
    assert!(!matches!(renewal, Ok(Ok(_))), "{renewal:?}");
}

/// etcd before 3.7.5 waits for a read index there, and so for its own disk.
#[tokio::test]
async fn former_leader_that_was_paused_forwards_a_renewal_without_catching_up() {
    let all = cluster().await;
    let [former, other, _] = roles(&all).await.map(|at| &all[at]);
    former.grant(1, LONG).await;
    hang(former);
    former.signal(Signal::STOP);
    other.until("a new leader", async || other.put("k", "v").await.is_ok()).await;
    former.signal(Signal::CONT);
    assert_eq!(timeout(PATIENCE, renew(former, 1)).await.unwrap().unwrap(), LONG);
}

#[tokio::test]
async fn proxy_does_not_join_renewals_to_one_that_hangs() {
    let all = cluster().await;
    let [leader, _, paused] = roles(&all).await.map(|at| &all[at]);
    // A renewal hangs only if all three endpoints that it tries do.
    let endpoints = [paused, paused, paused, leader];
    let endpoints = endpoints.map(|member| format!("127.0.0.1:{}", member.client_port));
    let mut proxy = grpc_proxy(&all, &["--endpoints", &endpoints.join(",")]);
    proxy.run("").await;
    proxy.grant(1, LONG).await;
    paused.signal(Signal::STOP);
    let is_renewed = async || matches!(timeout(MOMENT, renew(&proxy, 1)).await, Ok(Ok(LONG)));
    proxy.until("at the paused member", async || !is_renewed().await).await;
    proxy.until("renewed", is_renewed).await;
}

#[tokio::test]
async fn renewal_at_a_silent_leader_moves_to_its_successor() {
    let all = cluster().await;
    let [leader, _, follower] = roles(&all).await.map(|at| &all[at]);
    follower.grant(1, LONG).await;
    leader.signal(Signal::STOP);
    assert_eq!(renew(follower, 1).await.unwrap(), LONG);
}
