//! What a member keeps when the same keys are written all day and compacted: the directory, its
//! files and what is told of its size.

use super::daemon::{Member, single};
use rusd::pb::etcdserverpb as rpc;
use std::fs;
use std::path::Path;
use std::time::Duration;

const KEYS: usize = 2_000;
const VALUE_BYTES: usize = 500;
/// Puts of one transaction.
const OPS: usize = 100;
/// How often each key is written between two compactions.
const WRITES: usize = 5;
const ROUNDS: usize = 10;
/// What the rows between two compactions take in etcd's file.
const ROUND_BYTES: u64 = (KEYS * WRITES * (VALUE_BYTES + 100)) as u64;

/// Bytes of the files below, without those of the log, and how many there are.
fn taken(dir: &Path) -> (u64, usize) {
    let (mut bytes, mut files) = (0, 0);
    // What is removed meanwhile does not count.
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() && !path.ends_with("wal") {
            let (more, below) = taken(&path);
            (bytes, files) = (bytes + more, files + below);
        } else if let Ok(found) = fs::metadata(&path)
            && found.is_file()
        {
            // fjall's journal has room that is never written.
            let empty = path.extension().is_some_and(|ext| ext == "jnl");
            (bytes, files) = (bytes + if empty { 0 } else { found.len() }, files + 1);
        }
    }
    (bytes, files)
}

async fn overwrite(member: &Member, round: usize) -> i64 {
    let mut revision = 0;
    for write in 0..WRITES {
        for first in (0..KEYS).step_by(OPS) {
            let row = |key: usize| {
                let seed = (round * WRITES + write) * KEYS + key;
                let value = (0..VALUE_BYTES).map(|i| (seed * 31 + i * i * seed) as u8).collect();
                (format!("growth/{key:05}"), value)
            };
            revision = member.put_all((first..first + OPS).map(row)).await;
        }
    }
    revision
}

#[tokio::test]
async fn what_is_compacted_gives_its_room_to_what_comes() {
    let mut member = single("").await;
    let dir = member.data_dir().join("member");
    let mut file_bytes = 0;
    for round in 0..ROUNDS {
        let revision = overwrite(&member, round).await;
        member.compact(revision).await;
        file_bytes = file_bytes.max(fs::metadata(dir.join("snap/db")).unwrap().len());
    }
    assert!(file_bytes < 4 * ROUND_BYTES, "the file grew to {file_bytes} bytes");
    // The file, whose pages are free, and hardly anything beside it. The store gives back by itself
    // what a compaction took out, while it has nothing else to do.
    let is_small = async || taken(&dir).0 <= file_bytes + ROUND_BYTES / 2;
    member.until("small", is_small).await;
    assert!(taken(&dir).1 < 40, "{} files", taken(&dir).1);
    let told = member.status().await.db_size as u64;
    let file = fs::metadata(dir.join("snap/db")).unwrap().len();
    assert!(told.abs_diff(file) <= file / 20, "{told} bytes are told of {file}");
    // Whoever comes back to it finds all of it.
    let hash = member.hash_kv(0).await.hash;
    member.restart("").await;
    assert_eq!(member.hash_kv(0).await.hash, hash);
}

#[tokio::test]
async fn what_a_start_compacts_does_not_go_to_the_file_first() {
    let mut member = single("").await;
    let dir = member.data_dir().join("member");
    member.restart("checkpoint-write=return").await;
    let mut revision = 0;
    for round in 0..WRITES {
        revision = overwrite(&member, round).await;
    }
    member.kill();
    // The compaction is in the log, and has taken nothing out.
    member.run("checkpoint-write=return;compact-step=1*off->sleep(60000)").await;
    let compaction = rpc::CompactionRequest { revision, physical: false };
    let _ = tokio::time::timeout(Duration::from_secs(2), member.kv().compact(compaction)).await;
    member.restart("").await;
    let file = || fs::metadata(dir.join("snap/db")).map_or(0, |found| found.len());
    let is_small = async || file() > 0 && taken(&dir).0 <= file() + ROUND_BYTES / 2;
    member.until("small", is_small).await;
    assert!(file() < ROUND_BYTES, "the file has {} bytes", file());
}
