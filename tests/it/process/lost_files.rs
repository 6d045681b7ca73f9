//! Files that another program deletes or replaces while the member runs.

use super::checkpoint::names;
use super::daemon::{Member, single, single_with};
use rusd::pb::etcdserverpb as rpc;
use std::fs;

async fn revision(member: &Member) -> i64 {
    member.status().await.header.unwrap().revision
}

#[tokio::test]
async fn member_exits_when_its_directory_or_its_wal_is_deleted() {
    for deleted in ["", "member/wal", "member/snap"] {
        let mut member = single("").await;
        member.put("k", "v").await.unwrap();
        let path = member.data_dir().join(deleted);
        member.until("deleted", async || fs::remove_dir_all(&path).is_ok()).await;
        assert_eq!(member.ended().await, Some(1), "{deleted}");
        assert!(member.log().contains("deleted"), "{}", member.log());
    }
}

#[tokio::test]
async fn deleted_or_replaced_database_is_written_again() {
    let mut member = single_with(&["--snapshot-count=5"], "").await;
    let (db, other) = (member.data_dir().join("member/snap/db"), member.data_dir().join("other"));
    for round in 1..=2 {
        for _ in 0..20 {
            member.put("k", "v").await.unwrap();
        }
        member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
        if round == 1 {
            fs::remove_file(&db).unwrap();
        } else {
            fs::write(&other, "an operator's").unwrap();
            fs::rename(&other, &db).unwrap();
        }
        let is_rewritten = async || member.log().matches("wrote it again").count() == round;
        member.until("written again", is_rewritten).await;
        let written = member.put("k", "last").await.unwrap();
        member.restart("").await;
        assert_eq!(revision(&member).await, written);
    }
    assert_eq!(fs::read(db.with_extension("replaced")).unwrap(), b"an operator's");
}

#[tokio::test]
async fn deleted_old_wal_segment_is_made_unnecessary() {
    let mut member = single("").await;
    while names(&member, "wal", ".wal").len() < 3 {
        member.put_bytes("k", 1_400_000).await.unwrap();
    }
    fs::remove_file(&names(&member, "wal", ".wal")[1]).unwrap();
    let written = member.put("k", "v").await.unwrap();
    member.until("without a gap", async || names(&member, "wal", ".wal").len() == 1).await;
    member.restart("").await;
    assert_eq!(revision(&member).await, written);
}

#[tokio::test]
async fn database_that_is_deleted_just_before_a_stop_is_written_again() {
    let mut member = single_with(&["--snapshot-count=5"], "").await;
    let mut written = 0;
    for _ in 0..20 {
        written = member.put("k", "v").await.unwrap();
    }
    member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    fs::remove_file(member.data_dir().join("member/snap/db")).unwrap();
    member.stop().await;
    member.run("").await;
    assert_eq!(revision(&member).await, written);
}
