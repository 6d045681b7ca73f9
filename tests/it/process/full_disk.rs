//! Full disks, by the failpoint `disk-room`: the member's own problem unless the quorum needs it.

use super::checkpoint::names;
use super::daemon::{Member, joiner, leader, members, roles};
use super::membership::{once_healthy, try_add};
use super::watch::watch;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::alarm_request::AlarmAction;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tonic::Code;

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// The member's disk is full for as long as this file exists.
fn switch(member: &Member) -> PathBuf {
    member.data_dir().with_extension("full")
}

fn start(member: &mut Member) {
    member.start(&format!("disk-room=return(while {})", switch(member).display()));
}

/// Leaves a stopped member as many starts on a full disk would: with too little preallocated WAL
/// to go on serving for 1 MiB (less than 16 MiB).
pub(super) fn shrink_wal_reserve(member: &Member) {
    let segment = names(member, "wal", ".wal").into_iter().max().unwrap();
    let file = std::fs::File::options().write(true).open(segment).unwrap();
    file.set_len(16 << 20).unwrap();
}

/// A transaction that takes more WAL than a full member goes on serving for (1 MiB). Its comparison
/// fails, so no key and no revision changes. It has no put, so a NOSPACE alarm lets it through.
pub(super) fn txn_over_grace_bytes() -> rpc::TxnRequest {
    let compare = vec![rpc::Compare {
        key: "absent".into(),
        target: rpc::compare::CompareTarget::Value as i32,
        target_union: Some(rpc::compare::TargetUnion::Value(vec![0; 1 << 20].into())),
        ..Default::default()
    }];
    let delete = rpc::DeleteRangeRequest { key: "absent".into(), ..Default::default() };
    let request = Some(rpc::request_op::Request::RequestDeleteRange(delete));
    rpc::TxnRequest { compare, success: vec![rpc::RequestOp { request }], failure: Vec::new() }
}

/// Writes through `endpoint` so that `full`, whose disk has no space, stops tolerating that.
pub(super) async fn exceed_grace_bytes(full: &Member, endpoint: &Member) {
    full.measures("rusd_disk_full", "1").await;
    // The member may stop serving before it responds.
    let _ = endpoint.kv().txn(txn_over_grace_bytes()).await;
    full.until("out of space", async || !full.status().await.errors.is_empty()).await;
}

async fn fill(member: &Member) {
    std::fs::write(switch(member), "").unwrap();
    exceed_grace_bytes(member, member).await;
    member.until("unhealthy", async || !passes(member, "/health").await).await;
}

fn free(member: &Member) {
    std::fs::remove_file(switch(member)).unwrap();
}

async fn cluster(count: usize) -> Vec<Member> {
    let mut all = members(count, &[]);
    all.iter_mut().for_each(start);
    for member in &all {
        member.ready().await;
    }
    all
}

async fn passes(member: &Member, path: &str) -> bool {
    member.page(&format!("GET {path}")).await.is_some_and(|page| page.starts_with("HTTP/1.1 200"))
}

async fn takes_puts(member: &Member) {
    member.until("a put", async || member.put("k", "v").await.is_ok()).await;
}

async fn refuses_puts(member: &Member) {
    let refused = async || member.put("k", "v").await.is_err_and(|e| e.message() == NO_SPACE);
    member.until("space exceeded", refused).await;
}

async fn assert_alive_but_not_ready(member: &Member) {
    member.measures("rusd_disk_full", "1").await;
    member.until("live", async || passes(member, "/livez").await).await;
    assert!(passes(member, "/health?exclude=NOSPACE&serializable=true").await);
    assert!(!passes(member, "/readyz").await && !passes(member, "/health").await);
}

#[tokio::test]
async fn full_member_serves_until_it_has_written_its_grace_bytes() {
    let member = cluster(1).await.remove(0);
    std::fs::write(switch(&member), "").unwrap();
    member.measures("rusd_disk_full", "1").await;
    for _ in 0..9 {
        member.put_bytes("k", 100_000).await.unwrap();
        // Longer than DiskKeeper's interval, so that it sees each write.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(passes(&member, "/health").await);
    member.put_bytes("k", 200_000).await.unwrap();
    member.until("unhealthy", async || !passes(&member, "/health").await).await;
    assert_eq!(member.put("k", "v").await.unwrap_err().message(), NO_SPACE);
}

#[tokio::test]
async fn members_that_start_on_full_disks_serve_until_they_have_written_their_grace_bytes() {
    let mut all = cluster(3).await;
    for member in &mut all {
        member.stop().await;
        std::fs::write(switch(member), "").unwrap();
    }
    all.iter_mut().for_each(start);
    for member in &all {
        member.ready().await;
        member.measures("rusd_disk_full", "1").await;
        member.put("k", "v").await.unwrap();
    }
    exceed_grace_bytes(&all[0], &all[0]).await;
    refuses_puts(&all[1]).await;
}

#[tokio::test]
async fn restarts_on_a_full_disk_leave_wal_for_deletes() {
    let mut member = cluster(1).await.remove(0);
    std::fs::write(switch(&member), "").unwrap();
    let mut puts = 0;
    loop {
        member.kill();
        start(&mut member);
        member.ready().await;
        match member.put_bytes("k", 1_000_000).await {
            Ok(_) => puts += 1,
            Err(refusal) => break assert_eq!(refusal.message(), NO_SPACE),
        }
    }
    // Each start takes 4 MiB of the segment's 64 MB, and each put 1 MB, until 16 MiB are left.
    assert_eq!(puts, 9);
    let delete = rpc::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(member.kv().delete_range(delete).await.unwrap().into_inner().deleted, 1);
}

#[tokio::test]
async fn full_leader_stands_by_while_the_others_write_and_catches_up() {
    let mut all = cluster(3).await;
    let [full, a, b] = roles(&all).await;
    let mut events = watch(&all[full], 0).await;
    fill(&all[full]).await;
    leader(&all, &[a, b]).await;
    for other in [a, b] {
        takes_puts(&all[other]).await;
        assert!(passes(&all[other], "/health").await);
        assert_eq!(all[other].alarm(AlarmAction::Get, 0, 0).await, []);
    }
    assert!(events.message().await.unwrap().unwrap().events.is_empty(), "its last progress");
    assert_eq!(events.message().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(all[full].put("k", "v").await.unwrap_err().code(), Code::Unavailable);
    assert_alive_but_not_ready(&all[full]).await;

    // It counts as down, so the cluster cannot spare another member.
    let remove = rpc::MemberRemoveRequest { id: all[b].id().await };
    let refusal = all[a].cluster().member_remove(remove).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: unhealthy cluster");

    all[full].kill();
    shrink_wal_reserve(&all[full]);
    start(&mut all[full]);
    assert_alive_but_not_ready(&all[full]).await;
    let revision = all[a].put("while", "full").await.unwrap();
    free(&all[full]);
    all[full].ready().await;
    assert_eq!(all[full].hash_kv(revision).await.hash, all[a].hash_kv(revision).await.hash);
}

#[tokio::test]
async fn restarted_full_member_waits_for_its_peers_before_it_spends_its_reserve() {
    let mut all = cluster(3).await;
    let [_, full, down] = roles(&all).await;
    fill(&all[full]).await;
    all[full].kill();
    all[down].kill();
    shrink_wal_reserve(&all[full]);
    let started = Instant::now();
    start(&mut all[full]);
    all[full].until("needed", async || passes(&all[full], "/readyz").await).await;
    assert!(started.elapsed() >= Duration::from_secs(2), "{:?}", started.elapsed());
}

#[tokio::test]
async fn needed_member_stops_puts_everywhere_until_the_quorum_can_spare_it() {
    let mut all = cluster(3).await;
    let [other, full, down] = roles(&all).await;
    all[down].kill();
    fill(&all[full]).await;
    for member in [&all[other], &all[full]] {
        refuses_puts(member).await;
        let delete = rpc::DeleteRangeRequest { key: "k".into(), ..Default::default() };
        member
            .until("a delete", async || member.kv().delete_range(delete.clone()).await.is_ok())
            .await;
        member.ready().await;
    }
    let alarms = all[other].alarm(AlarmAction::Get, 0, 0).await;
    assert_eq!(
        alarms.iter().map(|alarm| alarm.member_id).collect::<Vec<_>>(),
        [all[full].id().await]
    );
    start(&mut all[down]);
    takes_puts(&all[other]).await;
}

#[tokio::test]
async fn full_member_returns_to_raft_if_a_connected_peer_does_not_vote() {
    let mut all = cluster(3).await;
    let [sound, full, behind] = roles(&all).await;
    fill(&all[full]).await;
    takes_puts(&all[sound]).await;
    let status = all[sound].status().await;
    [full, behind, sound].into_iter().for_each(|member| all[member].kill());
    // As if its disk had been rolled back. It votes again once a later leader has committed.
    let marker =
        format!("member/rusd.lost-entry-{:x}-{:x}", status.raft_index + 9, status.raft_term);
    std::fs::write(all[behind].data_dir().join(marker), "").unwrap();
    shrink_wal_reserve(&all[full]);
    [sound, behind, full].into_iter().for_each(|member| start(&mut all[member]));

    // Without a leader the client ports wait, so a put would not end.
    let served = tokio::time::timeout(Duration::from_secs(60), takes_puts(&all[sound])).await;
    served.expect("a leader is elected");
    all[behind].ready().await;
    all[full].until("in standby again", async || !passes(&all[full], "/readyz").await).await;
}

#[tokio::test]
async fn disk_state_ends_with_its_cause_and_leaves_an_operators_alarm() {
    let mut member = cluster(1).await.remove(0);
    fill(&member).await;
    refuses_puts(&member).await;
    member.stop().await;
    free(&member);
    start(&mut member);
    member.ready().await;
    member.put("k", "v").await.unwrap();

    let (id, no_space) = (member.id().await, rpc::AlarmType::Nospace as i32);
    fill(&member).await;
    member.alarm(AlarmAction::Activate, id, no_space).await;
    free(&member);
    member.measures("rusd_disk_full", "0").await;
    assert_eq!(member.put("k", "v").await.unwrap_err().message(), NO_SPACE);
    assert_eq!(member.alarm(AlarmAction::Get, 0, 0).await.len(), 1);
}

#[tokio::test]
async fn alarm_raised_before_the_disk_fills_outlasts_the_full_disk() {
    let member = cluster(1).await.remove(0);
    member.alarm(AlarmAction::Activate, member.id().await, rpc::AlarmType::Nospace as i32).await;
    fill(&member).await;
    // The alarm alone makes the member unhealthy, so only the log shows the change of state.
    member.logged("the quorum needs a member whose disk is full").await;
    free(&member);
    member.measures("rusd_disk_full", "0").await;
    assert_eq!(member.put("k", "v").await.unwrap_err().message(), NO_SPACE);
    assert_eq!(member.alarm(AlarmAction::Get, 0, 0).await.len(), 1);
}

#[tokio::test]
async fn full_learner_raises_no_alarm() {
    let voter = cluster(1).await.remove(0);
    let mut learner = joiner("learner", &[&voter]);
    once_healthy(async || try_add(&voter, &learner.peer_url, true).await).await;
    start(&mut learner);
    learner.logged("ready to serve client requests").await;
    std::fs::write(switch(&learner), "").unwrap();
    learner.logged("no space left on device").await;
    exceed_grace_bytes(&learner, &voter).await;
    for _ in 0..50 {
        voter.put("k", "v").await.unwrap();
    }
    assert_eq!(voter.alarm(AlarmAction::Get, 0, 0).await, []);
}

#[tokio::test]
async fn failed_defragmentation_leaves_no_temporary_file() {
    let mut member = cluster(1).await.remove(0);
    member.put("k", "v").await.unwrap();
    member.stop().await;
    for failpoint in ["disk-room", "checkpoint-write", "checkpoint-rename"] {
        member.run(&format!("{failpoint}=return(ENOSPC)")).await;
        let failure = member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap_err();
        assert!(failure.message().to_lowercase().contains("no space left"), "{failure}");
        assert_eq!(names(&member, "snap", "db.tmp.rusd"), [] as [PathBuf; 0], "{failpoint}");
        member.kill();
    }
}

#[tokio::test]
async fn engine_survives_a_disk_that_fills_in_the_middle_of_a_write() {
    let mut member = members(1, &[]).remove(0);
    member.run("").await;
    member.stop().await;
    member.run("engine-commit=2*return(ENOSPC)->off").await;
    let revision = member.put("k", "v").await.unwrap();
    member.compact(revision).await;
    member.put("k", "w").await.unwrap();
    assert!(!member.log().contains("the engine failed"), "{}", member.log());
}

#[tokio::test]
async fn wal_beyond_max_wals_is_given_up_for_space_also_after_a_restart() {
    let mut member = members(1, &["--max-wals=1", "--snapshot-count=10"]).remove(0);
    member.run("").await;
    while names(&member, "wal", ".wal").len() < 4 {
        member.put_bytes("k", 1_400_000).await.unwrap();
    }
    member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    let applied = member.status().await.raft_applied_index;
    let is_recent = |snap: &PathBuf| {
        let index = snap.file_stem().unwrap().to_str().unwrap().split_once('-').unwrap().1;
        u64::from_str_radix(index, 16).unwrap() + 11 >= applied
    };
    member
        .until("a snapshot", async || names(&member, "snap", ".snap").iter().any(is_recent))
        .await;
    member.put("k", "v").await.unwrap();
    member.stop().await;
    start(&mut member);
    member.ready().await;
    assert_eq!(names(&member, "wal", ".wal").len(), 4, "kept for members that may be behind");
    std::fs::write(switch(&member), "").unwrap();
    member.until("trimmed", async || names(&member, "wal", ".wal").len() <= 2).await;
    member.restart("").await;
}

#[tokio::test]
async fn start_without_free_space_takes_some_from_the_wal_each_time() {
    let mut member = cluster(1).await.remove(0);
    let revision = member.put("k", "v").await.unwrap();
    let segment = names(&member, "wal", ".wal").remove(0);
    let length = || std::fs::metadata(&segment).unwrap().len();
    std::fs::write(switch(&member), "").unwrap();
    for _ in 0..2 {
        member.stop().await;
        let before = length();
        start(&mut member);
        member.ready().await;
        assert_eq!(member.status().await.header.unwrap().revision, revision);
        assert!(length() < before);
    }
    free(&member);
    takes_puts(&member).await;
    member.restart("").await;
    assert_eq!(length(), 64_000_000);
}
