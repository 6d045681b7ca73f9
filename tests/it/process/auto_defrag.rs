//! A member defragments by itself when free space brings its file near the quota.

use super::daemon::{Member, members, single_with};
use super::full_disk::txn_over_grace_bytes;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::alarm_request::AlarmAction;

const FINISHED: &str = "rusd_auto_defrag_total{result=\"finished\"}";

fn file_bytes(member: &Member) -> u64 {
    std::fs::metadata(member.data_dir().join("member/snap/db")).unwrap().len()
}

/// Leaves a file with 110 MB of free space, one small key and `kept_mb` of other values.
async fn fill_and_free(member: &Member, kept_mb: u64) {
    for number in 0..kept_mb {
        member.put_bytes(format!("kept{number}"), 1_000_000).await.unwrap();
    }
    for _ in 0..110 {
        member.put_bytes("key", 1_000_000).await.unwrap();
    }
    // What is compacted before a checkpoint never reaches the file.
    let bytes = (110 + kept_mb) * 1_000_000;
    member.until("the file has the values", async || file_bytes(member) > bytes).await;
    member.compact(member.put("key", "kept").await.unwrap()).await;
}

#[tokio::test]
async fn auto_defrag_shrinks_the_file_unless_disabled_and_leaves_alarms() {
    let mut member = single_with(&["--quota-backend-bytes=130000000"], "").await;
    member.stop().await;
    member.set("ETCD_AUTO_DEFRAG", "false");
    member.run("").await;
    fill_and_free(&member, 0).await;
    let no_space = rpc::AlarmType::Nospace as i32;
    let raised = member.alarm(AlarmAction::Activate, member.id().await, no_space).await;
    // A member without the setting, whose run becomes due later, shows that the time has passed.
    let control = single_with(&["--quota-backend-bytes=130000000"], "").await;
    fill_and_free(&control, 0).await;
    control.measures(FINISHED, "1").await;
    assert!(file_bytes(&member) > 110_000_000);

    member.set("ETCD_AUTO_DEFRAG", "true");
    member.restart("").await;
    member.measures(FINISHED, "1").await;
    assert!(file_bytes(&member) < 1_000_000 && member.status().await.db_size < 1_000_000);
    assert_eq!(member.alarm(AlarmAction::Get, 0, 0).await, raised);
    member.restart("").await;
    let request = rpc::RangeRequest { key: "key".into(), ..Default::default() };
    assert!(member.kv().range(request).await.unwrap().into_inner().kvs[0].ends_with(b"kept"));
}

#[tokio::test]
async fn auto_defrag_leaves_the_file_to_a_waiting_tool() {
    let member = single_with(&["--quota-backend-bytes=130000000"], "").await;
    fill_and_free(&member, 0).await;
    let tool = super::copies::waiting_tool(&member);
    member.logged("another process waits for the lock of the database file").await;
    assert!(super::copies::is_usable(&tool) && file_bytes(&member) > 110_000_000);
}

#[tokio::test]
async fn auto_defrag_gives_up_on_a_full_disk() {
    let flag = tempfile::tempdir().unwrap();
    let full = flag.path().join("full");
    let failpoints = format!("disk-room=return(while {})", full.display());
    let member = single_with(&["--quota-backend-bytes=130000000"], &failpoints).await;
    fill_and_free(&member, 0).await;
    std::fs::write(&full, "").unwrap();
    member.measures("rusd_auto_defrag_total{result=\"given_up\"}", "1").await;
    member.logged("the disk has no space for a copy").await;
    assert_eq!(member.metric("rusd_checkpoint_failures_total").await.as_deref(), Some("0"));
    std::fs::remove_file(&full).unwrap();
    member.until("puts work", async || member.put("key", "later").await.is_ok()).await;
}

#[tokio::test]
async fn auto_defrag_gives_up_before_it_would_throttle_writes() {
    let mut member = members(1, &["--quota-backend-bytes=150000000"]).remove(0);
    member.set("ETCD_AUTO_DEFRAG", "false");
    member.run("").await;
    fill_and_free(&member, 18).await;
    member.stop().await;
    member.set("ETCD_AUTO_DEFRAG", "true");
    // Each kept value is a chunk, so the run would take 90 s, which outlasts the writes below.
    member.run("checkpoint-write=sleep(5000)").await;
    member.logged("starting an automatic defragmentation").await;
    // The log grows by 1 MiB each time, and the data does not.
    for _ in 0..130 {
        member.kv().txn(txn_over_grace_bytes()).await.unwrap();
    }
    member.measures("rusd_auto_defrag_total{result=\"given_up\"}", "1").await;
    member.logged("writes would soon be throttled").await;
    assert!(file_bytes(&member) > 110_000_000);
    assert_eq!(member.metric("rusd_checkpoint_failures_total").await.as_deref(), Some("0"));
}
