//! A member that is back from a fault sends no old store as a backup while the others commit, and
//! still sends what it has once they cannot.

use super::daemon::{Member, roles};
use super::full_disk::exceed_grace_bytes;
use super::lifecycle::{enters, start_cluster};
use super::snapshot::snapshot;
use rusd::pb::etcdserverpb as rpc;
use rustix::process::Signal;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;
use tonic::Code;

const WAL_HANGS: &str = "wal-hangs";
const DISK_IS_FULL: &str = "disk-is-full";
const APPLY_HANGS: &str = "apply-hangs";
const MISSED_KEY: &str = "missed-key";
/// Time in which a call that must wait would have returned.
const MOMENT: Duration = Duration::from_millis(700);

/// The file whose existence causes `fault`.
fn switch(member: &Member, fault: &str) -> PathBuf {
    member.data_dir().with_extension(fault)
}

fn begin(member: &Member, fault: &str) {
    std::fs::write(switch(member, fault), "").unwrap();
}

fn end(member: &Member, fault: &str) {
    std::fs::remove_file(switch(member, fault)).unwrap();
}

fn failpoints(member: &Member) -> String {
    let [wal, disk, apply] = [WAL_HANGS, DISK_IS_FULL, APPLY_HANGS]
        .map(|fault| switch(member, fault).display().to_string());
    format!(
        "wal-sync=return(hang {wal});disk-room=return(while {disk});apply-put=return(hang {apply})"
    )
}

async fn cluster() -> Vec<Member> {
    start_cluster(&[], failpoints).await
}

/// Leaves `member` serving again after `fault`, without [`MISSED_KEY`] until [`APPLY_HANGS`] ends.
async fn fall_behind(member: &Member, leader: &Member, fault: &str) {
    begin(member, fault);
    if fault == DISK_IS_FULL {
        exceed_grace_bytes(member, member).await;
    } else {
        leader.put("other", "v").await.unwrap();
    }
    member.logged("not serving clients").await;
    begin(member, APPLY_HANGS);
    leader.put(MISSED_KEY, "v").await.unwrap();
    end(member, fault);
    enters(member, "serving").await;
    let committed = leader.status().await.raft_index;
    member.until("has the log", async || member.status().await.raft_index >= committed).await;
}

async fn has_missed_key(member: &Member) -> bool {
    snapshot(member).await.windows(MISSED_KEY.len()).any(|bytes| bytes == MISSED_KEY.as_bytes())
}

async fn assert_times_out(member: &Member) {
    let status = member.maintenance().snapshot(rpc::SnapshotRequest {}).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(status.message(), "etcdserver: request timed out");
}

async fn times_out_until_caught_up(fault: &str) {
    let all = cluster().await;
    let [leader, _, behind] = roles(&all).await.map(|at| &all[at]);
    fall_behind(behind, leader, fault).await;
    assert_times_out(behind).await;
    // A caller that gives up does not make the member count as caught up.
    let mut maintenance = behind.maintenance();
    for _ in 0..2 {
        let call = maintenance.snapshot(rpc::SnapshotRequest {});
        assert!(tokio::time::timeout(MOMENT, call).await.is_err());
    }
    end(behind, APPLY_HANGS);
    assert!(has_missed_key(behind).await);
}

#[tokio::test]
async fn snapshot_times_out_during_a_long_catch_up_after_a_stall() {
    times_out_until_caught_up(WAL_HANGS).await;
}

#[tokio::test]
async fn snapshot_times_out_during_a_long_catch_up_after_a_full_disk() {
    times_out_until_caught_up(DISK_IS_FULL).await;
}

#[tokio::test]
async fn snapshot_waits_through_a_leader_change() {
    let all = cluster().await;
    let [leader, other, behind] = roles(&all).await.map(|at| &all[at]);
    fall_behind(behind, leader, WAL_HANGS).await;
    let term = other.term().await;
    leader.signal(Signal::STOP);
    let catch_up_after_election = async {
        other.until("a new term", async || other.term().await > term).await;
        sleep(MOMENT).await;
        end(behind, APPLY_HANGS);
    };
    assert!(tokio::join!(has_missed_key(behind), catch_up_after_election).0);
}

#[tokio::test]
async fn snapshot_is_not_sent_after_a_restart_during_the_catch_up() {
    let mut all = cluster().await;
    let [leader, _, behind] = roles(&all).await;
    fall_behind(&all[behind], &all[leader], WAL_HANGS).await;
    let behind = &mut all[behind];
    behind.kill();
    behind.start(&failpoints(behind));
    for _ in 0..5 {
        sleep(MOMENT).await;
        let mut maintenance = behind.maintenance();
        let call = tokio::time::timeout(MOMENT, maintenance.snapshot(rpc::SnapshotRequest {}));
        assert!(!matches!(call.await, Ok(Ok(_))));
    }
    end(behind, APPLY_HANGS);
    behind.ready().await;
    assert!(has_missed_key(behind).await);
}

#[tokio::test]
async fn snapshot_for_a_rescue_is_sent_if_the_others_hang() {
    let all = cluster().await;
    let [leader, other, behind] = roles(&all).await.map(|at| &all[at]);
    fall_behind(behind, leader, DISK_IS_FULL).await;
    [leader, other].iter().for_each(|member| member.signal(Signal::STOP));
    assert!(!has_missed_key(behind).await);
}

#[tokio::test]
async fn snapshot_for_a_rescue_waits_until_the_backlog_is_applied() {
    let all = cluster().await;
    let [leader, other, behind] = roles(&all).await.map(|at| &all[at]);
    fall_behind(behind, leader, WAL_HANGS).await;
    [leader, other].iter().for_each(|member| member.signal(Signal::STOP));
    let apply = async {
        sleep(MOMENT).await;
        end(behind, APPLY_HANGS);
    };
    tokio::join!(assert_times_out(behind), apply);
    assert!(has_missed_key(behind).await);
}
