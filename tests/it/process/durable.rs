//! A failure of what owns durable state ends the process with 1 and says why; the next start has
//! everything that was acknowledged.

use super::daemon::{cluster, leader, roles, single_with};
use super::lifecycle::{cluster_with, switch};
use super::load::{Load, assert_all_there, read};
use rpc::alarm_request::AlarmAction;
use rusd::pb::etcdserverpb as rpc;
use std::time::Duration;

/// Loads a member until its failpoint ends it, and starts it again without.
async fn ends_and_loses_nothing(flags: &[&str], failpoints: &str, said: &[&str]) {
    let mut member = single_with(flags, failpoints).await;
    let load = Load::start(&member);
    assert_eq!(member.ended().await, Some(1), "{}", member.log());
    let log = member.log();
    for text in said {
        assert!(log.contains(text), "no {text:?} in the log:\n{log}");
    }
    let acknowledged = load.finish().await;
    member.run("").await;
    assert_all_there(&member, &acknowledged).await;
    // The log's records and the rebuilt store go on to work.
    let load = Load::start(&member);
    tokio::time::sleep(Duration::from_millis(200)).await;
    let more = load.finish().await;
    assert_all_there(&member, &more).await;
}

#[tokio::test]
async fn raft_actor_panics() {
    let said = ["fatal: the member stops", "RaftActor panicked: failpoint raft-flush panic"];
    ends_and_loses_nothing(&[], "raft-flush=500*off->panic", &said).await;
}

#[tokio::test]
async fn store_actor_panics() {
    let said = ["fatal: the member stops", "StoreActor panicked: failpoint store-apply panic"];
    ends_and_loses_nothing(&[], "store-apply=500*off->panic", &said).await;
}

#[tokio::test]
async fn an_entry_is_written_and_the_member_ends_before_the_sync() {
    let said = ["fatal: the member stops", "panicked: failpoint wal-written panic"];
    ends_and_loses_nothing(&[], "wal-written=200*off->panic", &said).await;
}

#[tokio::test]
async fn a_sync_of_the_log_fails() {
    let said = ["fatal: the member stops", "failed to write the WAL", "Input/output error"];
    ends_and_loses_nothing(&[], "wal-sync=200*off->return(EIO)", &said).await;
}

#[tokio::test]
async fn the_log_has_no_room_at_all() {
    let said = ["fatal: the member stops", "failed to write the WAL", "No space left on device"];
    ends_and_loses_nothing(&[], "wal-write=200*off->return(ENOSPC)", &said).await;
}

#[tokio::test]
async fn a_commit_of_the_engine_fails() {
    let said = ["the engine failed", "fatal: the member stops", "Input/output error"];
    // The store puts its rows into tables before a snapshot, each time in four steps.
    let flags = ["--snapshot-count=100"];
    ends_and_loses_nothing(&flags, "engine-commit=10*off->return(EIO)", &said).await;
}

/// A disk that takes longer than a heartbeat interval costs time and no leader.
#[tokio::test]
async fn a_slow_disk_starts_no_election() {
    let members = cluster(3, "wal-sync=sleep(150)").await;
    let at = leader(&members, &[0, 1, 2]).await;
    let term = members[at].term().await;
    let load = Load::start(&members[at]);
    tokio::time::sleep(Duration::from_secs(4)).await;
    let acknowledged = load.finish().await;
    for member in &members {
        assert_all_there(member, &acknowledged).await;
        assert_eq!(member.term().await, term, "{}", member.log());
    }
}

/// While only the leader's disk hangs, it transfers leadership in one election, and no write at a
/// follower fails or times out.
#[tokio::test]
async fn a_leader_whose_disk_stalls_hands_leadership_over() {
    let members = cluster_with(&[], "wal-sync", "hang").await;
    let [stalled, rest @ ..] = roles(&members).await;
    let (stalled, follower) = (&members[stalled], &members[rest[0]]);
    let (term, failed) = (stalled.term().await, follower.failed_proposals().await);
    let load = Load::start(follower);
    follower.until("written to", async || !read(follower, "load/").await.is_empty()).await;
    std::fs::write(switch(stalled), "").unwrap();
    stalled.logged("handing leadership over").await;
    let next = &members[leader(&members, &rest).await];
    next.put("after", "").await.unwrap();
    // It has no disk to ask for this.
    let range = rpc::RangeRequest { key: "after".into(), serializable: true, ..Default::default() };
    stalled.kv().range(range).await.unwrap();
    let acknowledged = load.finish().await;
    assert_eq!(follower.failed_proposals().await, failed, "{}", follower.log());
    assert_eq!(next.term().await, term + 1, "{}", next.log());
    std::fs::remove_file(switch(stalled)).unwrap();
    stalled.ready().await;
    for member in &members {
        assert_all_there(member, &acknowledged).await;
    }
}

#[tokio::test]
async fn a_full_disk_refuses_puts_until_there_is_room() {
    let mut member = single_with(&["--snapshot-count=5"], "").await;
    member.put("k", "v").await.unwrap();
    member.stop().await;
    super::full_disk::shrink_wal_reserve(&member);
    member.run("disk-room=return(ENOSPC)").await;
    let alarms = async || member.alarm(AlarmAction::Get, 0, 0).await;
    member.until("an alarm", async || !alarms().await.is_empty()).await;
    let refusal = member.put("k", "w").await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
    // Snapshots become due, which need the engine's tables.
    for deleted in [1, 0, 0, 0, 0, 0, 0] {
        let delete = rpc::DeleteRangeRequest { key: "k".into(), ..Default::default() };
        assert_eq!(member.kv().delete_range(delete).await.unwrap().into_inner().deleted, deleted);
    }
    member.logged("failed to write a checkpoint").await;
    member.stop().await;
    member.run("disk-room=10*return(ENOSPC)->off").await;
    member.until("a put", async || member.put("k", "w").await.is_ok()).await;
}
