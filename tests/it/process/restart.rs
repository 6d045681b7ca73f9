//! A restart keeps the engine, and reads the saved key index instead of every revision, however the
//! member stopped.

use super::daemon::{Member, members, single};
use rusd::pb::etcdserverpb as rpc;
use std::path::PathBuf;

/// Enough for the index to be saved.
const KEYS: i64 = 51_200;

fn index_files(member: &Member) -> Vec<PathBuf> {
    let files = std::fs::read_dir(member.data_dir().join("member/fjall")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    files.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("KEYS-")).collect()
}

async fn checkpointed(member: &Member) {
    let applied = member.status().await.raft_applied_index;
    member.measures("rusd_checkpoint_index", &applied.to_string()).await;
}

async fn count(member: &Member) -> i64 {
    let (key, range_end) = ("\0".into(), "\0".into());
    let request = rpc::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    member.kv().range(request).await.unwrap().into_inner().count
}

/// Deletes a key, and returns the revision.
async fn delete(member: &Member, key: &'static str) -> i64 {
    let request = rpc::DeleteRangeRequest { key: key.into(), ..Default::default() };
    member.kv().delete_range(request).await.unwrap().into_inner().header.unwrap().revision
}

/// Starts the member, and checks that it has `keys` and has used the saved index.
async fn starts_from_the_index(member: &mut Member, keys: i64) {
    // A start removes an index that it cannot go on from, or writes a new one in its place.
    let stamp = |path: &PathBuf| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    let files = index_files(member);
    let before: Vec<_> = files.iter().map(stamp).collect();
    member.run("").await;
    assert_eq!(count(member).await, keys);
    assert_eq!(files.iter().map(stamp).collect::<Vec<_>>(), before);
    assert_eq!(member.metric("rusd_start_used_saved_index").await.as_deref(), Some("1"));
}

#[tokio::test]
async fn restart_uses_the_saved_index_after_a_quiet_kill_a_stop_and_a_compaction() {
    let mut member = single("").await;
    for first in (0..KEYS).step_by(128) {
        member.put_all((first..first + 128).map(|key| (key.to_string(), Vec::new()))).await;
    }
    member.until("the index is saved", async || !index_files(&member).is_empty()).await;

    delete(&member, "1").await;
    checkpointed(&member).await;
    member.kill();
    starts_from_the_index(&mut member, KEYS - 1).await;

    delete(&member, "2").await;
    member.stop().await;
    starts_from_the_index(&mut member, KEYS - 2).await;

    // The compaction removes every trace of this key, which the first part of the index has.
    delete(&member, "3").await;
    let revision = member.put("4", "new").await.unwrap();
    member.compact(revision).await;
    checkpointed(&member).await;
    member.kill();
    starts_from_the_index(&mut member, KEYS - 3).await;
}

/// A rebuild takes eight times as many fsyncs as etcd's start.
#[tokio::test]
async fn restart_keeps_the_engine_of_a_small_store() {
    let mut member = single("").await;
    // A rebuild empties the directory.
    let witness = member.data_dir().join("member/fjall/witness");
    std::fs::write(&witness, "").unwrap();
    for (keys, is_killed) in [(1, true), (2, false), (3, true)] {
        member.put_all([(keys.to_string(), Vec::new())].into_iter()).await;
        checkpointed(&member).await;
        if is_killed {
            member.kill();
        } else {
            member.stop().await;
        }
        member.run("").await;
        assert_eq!(count(&member).await, keys);
        assert!(witness.exists(), "start {keys} rebuilt the engine");
    }
}

#[tokio::test]
async fn restart_serves_after_a_first_start_that_could_only_create_the_wal() {
    let mut member = members(1, &[]).remove(0);
    member.start("wal-write=return(EIO)");
    member.ended().await;
    member.run("").await;
    member.put("k", "v").await.unwrap();
}
