//! Defragmenting under load, leadership handed over on request and by a stop, compactions that a
//! leader makes by itself, alarms of several members across a restart.

use super::daemon::{Member, cluster, leader, members, roles, single, single_with, start};
use super::load::{Load, assert_all_there};
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::alarm_request::AlarmAction;
use std::time::{Duration, Instant};
use tonic::Code;

#[tokio::test]
async fn a_defragment_shrinks_the_size_while_writes_go_on() {
    let member = single("").await;
    let mut revision = 0;
    for i in 0..100 {
        revision = member.put_bytes(format!("old/{}", i % 3), 64 * 1024).await.unwrap();
    }
    member.compact(revision).await;
    let before = member.status().await;
    assert!(before.db_size > 4 * before.db_size_in_use, "{before:?}");
    let load = Load::start(&member);
    for _ in 0..3 {
        member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    }
    let after = member.status().await;
    assert!(after.db_size < before.db_size / 2, "{before:?} {after:?}");
    let acknowledged = load.finish().await;
    assert_all_there(&member, &acknowledged).await;
    let count = member.metric("etcd_disk_backend_defrag_duration_seconds_count").await;
    assert_eq!(count.as_deref(), Some("3"));
    assert_eq!(member.metric("etcd_disk_defrag_inflight").await.as_deref(), Some("0"));
}

#[tokio::test]
async fn the_size_after_a_defragment_outlives_a_kill() {
    let mut member = single("").await;
    let mut revision = 0;
    for _ in 0..30 {
        revision = member.put_bytes("old", 64 * 1024).await.unwrap();
    }
    member.compact(revision).await;
    member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    let before = member.status().await;
    member.restart("").await;
    let after = member.status().await;
    assert!(after.db_size <= before.db_size + 64 * 1024, "{before:?} {after:?}");
}

#[tokio::test]
async fn leadership_moves_to_a_voter_and_no_write_is_lost() {
    let members = cluster(3, "").await;
    let [at, to, other] = roles(&members).await;
    let target = members[to].id().await;
    let ask = async |member: &Member, target_id: u64| {
        let request = rpc::MoveLeaderRequest { target_id };
        member.maintenance().move_leader(request).await.map(drop)
    };
    let refused = ask(&members[other], target).await.unwrap_err();
    let told = (refused.code(), refused.message().to_owned());
    assert_eq!(told, (Code::FailedPrecondition, "etcdserver: not leader".to_owned()));
    let refused = ask(&members[at], 77).await.unwrap_err();
    let told = (refused.code(), refused.message().to_owned());
    assert_eq!(told, (Code::FailedPrecondition, "etcdserver: bad leader transferee".to_owned()));

    let load = Load::start(&members[at]);
    ask(&members[at], target).await.unwrap();
    assert_eq!(leader(&members, &[0, 1, 2]).await, to);
    ask(&members[to], target).await.unwrap();
    let written = members[at].put_bytes("after", 1).await.unwrap();
    let acknowledged = load.finish().await;
    assert!(written > 1);
    assert_all_there(&members[to], &acknowledged).await;
}

/// They write at a member that follows, leads and follows again.
#[tokio::test]
async fn no_writer_waits_for_its_timeout_while_leadership_goes_round() {
    let members = cluster(3, "").await;
    let at = leader(&members, &[0, 1, 2]).await;
    let failed = members[(at + 1) % 3].failed_proposals().await;
    let load = Load::start(&members[(at + 1) % 3]);
    for from in at..at + 6 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let request = rpc::MoveLeaderRequest { target_id: members[(from + 1) % 3].id().await };
        members[from % 3].maintenance().move_leader(request).await.unwrap();
        leader(&members, &[0, 1, 2]).await;
    }
    assert_all_there(&members[at], &load.finish().await).await;
    assert_eq!(members[(at + 1) % 3].failed_proposals().await, failed);
}

#[tokio::test]
async fn a_leader_that_stops_hands_over() {
    let mut members = cluster(3, "").await;
    let [at, rest @ ..] = roles(&members).await;
    let term = members[rest[0]].term().await;
    members[at].stop().await;
    assert!(members[at].log().contains("leadership transfer finished"), "{}", members[at].log());
    leader(&members, &rest).await;
    // One election, and that at once: a vote that failed would have taken another term.
    assert_eq!(members[rest[0]].term().await, term + 1);
    members[rest[1]].put_bytes("after", 1).await.unwrap();
}

#[tokio::test]
async fn a_leader_compacts_by_itself() {
    let extra = ["--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1s"];
    let member = single_with(&extra, "").await;
    let first = member.put_bytes("k", 1).await.unwrap();
    let started = Instant::now();
    let gone = async || {
        member.put_bytes("k", 1).await.unwrap();
        let old = rpc::RangeRequest { key: "k".into(), revision: first, ..Default::default() };
        let refused = member.kv().range(old).await.err();
        let text = "etcdserver: mvcc: required revision has been compacted";
        refused.inspect(|status| assert_eq!(status.message(), text)).is_some()
    };
    member.until("compacted", gone).await;
    assert!(started.elapsed() > Duration::from_millis(900), "kept for a second");
    member.logged("completed auto periodic compaction").await;
    member.logged("finished scheduled compaction").await;
}

#[tokio::test]
async fn alarms_of_several_members_outlive_a_restart() {
    let mut members = cluster(3, "").await;
    let mut raised = Vec::new();
    for (at, kind) in [(0, 1), (1, 1), (2, 2)] {
        let member_id = members[at].id().await;
        members[at].alarm(AlarmAction::Activate, member_id, kind).await;
        raised.push(rpc::AlarmMember { member_id, alarm: kind });
    }
    raised.sort_by_key(|alarm| (alarm.alarm, alarm.member_id));
    for member in &mut members {
        member.kill();
        member.start("");
    }
    for member in &members {
        // With Corrupt raised, what goes through the log is refused, and reads are not.
        member.ready().await;
        assert_eq!(member.alarm(AlarmAction::Get, 0, 0).await, raised);
        let refused = member.put_bytes("k", 1).await.unwrap_err();
        let told = (refused.code(), refused.message().to_owned());
        assert_eq!(told, (Code::DataLoss, "etcdserver: corrupt cluster".to_owned()));
    }
    for gone in &raised {
        let answer = members[0].alarm(AlarmAction::Deactivate, gone.member_id, gone.alarm).await;
        assert_eq!(answer, [*gone]);
    }
    members[0].logged("alarm disarmed").await;
    members[1].put_bytes("k", 1).await.unwrap();
    assert_eq!(members[2].alarm(AlarmAction::Get, 0, 0).await, []);
}

#[tokio::test]
async fn an_election_that_comes_to_nothing_changes_no_term_in_answers() {
    let mut members = start(members(2, &["--pre-vote=false"]), "").await;
    let term = members[0].term().await;
    members[1].kill();
    // Two election timeouts at most.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert_eq!(members[0].status().await.raft_term, term, "{}", members[0].log());
}
