//! etcd's database file, snapshot files and the log's released segments: at every instant what an
//! etcd would need is there, and so is what this member needs when its store is gone.

use super::daemon::{Member, members, single_with, start};
use super::load::{Load, assert_all_there, read};
use rusd::pb::etcdserverpb as rpc;
use rusd::storage::bbolt::Db;
use rusd::storage::wal::{Replay, Wal, WalError};
use rusd::storage::{import, snap};
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);

pub(super) fn names(member: &Member, dir: &str, suffix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(member.data_dir().join("member").join(dir)).unwrap();
    let mut names: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    names.retain(|path| path.to_str().unwrap().ends_with(suffix));
    names.sort();
    names
}

/// What the log of a member that is down holds. Another test may be starting a program at this
/// moment: until its exec, the child holds every lock of this process.
pub(super) fn replay(member: &Member) -> Replay {
    let (dir, begun) = (member.data_dir().join("member/wal"), Instant::now());
    loop {
        match Wal::open(&dir) {
            Err(WalError::Locked(_)) if begun.elapsed() < PATIENCE => {
                std::thread::sleep(Duration::from_millis(10));
            }
            opened => return opened.unwrap().1,
        }
    }
}

/// The index of the newest committed snapshot in a running member's WAL. It reads a copy, since
/// the member holds the lock, and returns 0 if that copy is torn.
fn recorded_snapshot(member: &Member) -> u64 {
    let copy = tempfile::tempdir().unwrap();
    for segment in names(member, "wal", ".wal") {
        fs::copy(&segment, copy.path().join(segment.file_name().unwrap())).unwrap();
    }
    let Ok(log) = rusd_storage::wal::read(copy.path(), &mut |_, _| {}) else { return 0 };
    let indexes = log.snapshots.iter().map(|(index, _)| *index);
    indexes.filter(|index| *index <= log.hard_state.commit).max().unwrap_or(0)
}

/// Waits until a member under load has applied this many more entries.
async fn advances(member: &Member, entries: u64) {
    let goal = member.status().await.raft_applied_index + entries;
    member.until("advanced", async || member.status().await.raft_applied_index >= goal).await;
}

/// What etcd's own check at its start asks of a directory whose member is down: the file is whole,
/// not ahead of the log's commit index and not behind its newest snapshot (etcd v3.5.17
/// `server/verify/verify.go`). The file's index and that of the snapshot.
pub(super) fn verify(member: &Member) -> (u64, u64) {
    let dir = member.data_dir().join("member");
    let file = File::open(dir.join("snap/db")).unwrap();
    let db = Db::open(&file).unwrap();
    db.check().unwrap();
    let index = import::consistent_index(&file).unwrap();
    let replay = replay(member);
    let commit = replay.log.hard_state.commit;
    assert!(index <= commit, "the file is at {index}, the log commits {commit}");
    let recorded: Vec<(u64, u64)> =
        replay.log.snapshots.into_iter().filter(|(at, _)| *at <= commit).collect();
    let newest = recorded.iter().map(|(at, _)| *at).max().unwrap_or(0);
    assert!(index >= newest, "the file is at {index}, a snapshot at {newest}");
    let found = snap::newest(&dir.join("snap"), &recorded).unwrap();
    assert_eq!(found.map_or(0, |snap| snap.index), newest);
    (index, newest)
}

#[tokio::test]
async fn kills_leave_a_directory_that_an_etcd_would_take() {
    let mut member = members(1, &["--snapshot-count", "70", "--max-snapshots", "2"]).remove(0);
    let mut snapped = 0;
    for round in 0..6 {
        member.run("").await;
        assert!(member.data_dir().join("member/snap/db").exists());
        let load = Load::start(&member);
        member.until("a new snapshot", async || recorded_snapshot(&member) > snapped).await;
        advances(&member, 1 + 17 * round).await;
        member.kill();
        let acknowledged = load.finish().await;
        let (index, newest) = verify(&member);
        assert!(newest > snapped && index > newest - 1, "{newest} after {snapped}");
        snapped = newest;
        if round % 2 == 1 {
            fs::remove_dir_all(member.data_dir().join("member/fjall")).unwrap();
        }
        let imports = member.log().matches("imported etcd's database").count() as u64;
        assert_eq!(imports, round / 2, "only where the store was gone: {}", member.log());
        member.run("").await;
        assert_all_there(&member, &acknowledged).await;
        member.kill();
    }
}

#[tokio::test]
async fn a_clean_stop_leaves_nothing_to_be_fed() {
    let mut member = single_with(&[], "").await;
    for i in 0..20 {
        member.put_bytes(format!("key/{i}"), 100).await.unwrap();
    }
    member.stop().await;
    let (index, _) = verify(&member);
    let replay = replay(&member);
    assert_eq!((index, index), (replay.log.last_index, replay.log.hard_state.commit));
}

#[tokio::test]
async fn a_full_disk_costs_the_checkpoint_and_not_the_member() {
    let failing = "checkpoint-write=4*off->2*return(ENOSPC)->off;snap-write=1*return(ENOSPC)->off";
    let mut member = single_with(&["--snapshot-count", "20"], failing).await;
    for i in 0..60 {
        member.put_bytes(format!("key/{i}"), 100).await.unwrap();
        // Spreads the puts over several checkpoints.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    member.logged("failed to write a checkpoint").await;
    member.until("snapped", async || !names(&member, "snap", ".snap").is_empty()).await;
    // The file may change while it is read: then it is read again.
    let file = || File::open(member.data_dir().join("member/snap/db")).unwrap();
    let written = async || import::consistent_index(&file()).is_ok_and(|at| at >= 60);
    member.until("a checkpoint", written).await;
    member.until("a recorded snapshot", async || recorded_snapshot(&member) >= 20).await;
    member.kill();
    let (index, newest) = verify(&member);
    assert!(index >= 60 && newest >= 20, "{index}, {newest}");
    assert!(member.log().contains("No space left on device"));
}

#[tokio::test]
async fn a_flood_is_slowed_while_the_file_is_far_behind() {
    let member = single_with(&[], "checkpoint-write=1*off->return").await;
    let (mut kv, value) = (member.kv(), bytes::Bytes::from(vec![7; 1 << 20]));
    let mut flood = async |mebibytes| {
        let begun = Instant::now();
        for _ in 0..mebibytes {
            let put =
                rpc::PutRequest { key: "k".into(), value: value.clone(), ..Default::default() };
            kv.put(put).await.unwrap();
        }
        begun.elapsed()
    };
    flood(460).await;
    let took = flood(20).await;
    assert!(took > Duration::from_secs(2), "more than 8 MiB a second: {took:?}");
}

#[tokio::test]
async fn released_segments_are_not_missed_when_the_store_is_gone() {
    const VALUE_BYTES: usize = 512 * 1024;
    let few = ["--experimental-snapshot-catchup-entries", "10", "--max-wals", "1"];
    let mut member = single_with(&[&["--snapshot-count", "50"], &few[..]].concat(), "").await;
    member.put_bytes("first", 10).await.unwrap();
    let first = names(&member, "wal", ".wal").remove(0);
    for i in 0..400 {
        let revision = member.put_bytes(format!("big/{}", i % 8), VALUE_BYTES).await.unwrap();
        if i % 20 == 19 {
            // So that the store, and with it the checkpoint, stays small.
            member.compact(revision).await;
        }
    }
    member.until("rid of the first segment", async || !first.exists()).await;
    let hash = member.hash_kv(0).await;
    member.kill();
    verify(&member);
    fs::remove_dir_all(member.data_dir().join("member/fjall")).unwrap();
    member.run("").await;
    // Not by the revision: once its compaction is over, etcd answers with the hash that this left,
    // which counts from the compaction before.
    let again = member.hash_kv(0).await;
    let seen = |hash: &rpc::HashKvResponse| {
        (hash.header.as_ref().unwrap().revision, hash.compact_revision, hash.hash)
    };
    assert_eq!(seen(&again), seen(&hash));
    let list = member.member_list().await;
    member.kill();
    // Without a `.snap` file the members are those of the checkpoint, for who has no v2 store.
    let snaps = names(&member, "snap", ".snap");
    snaps.iter().for_each(|snap| fs::remove_file(snap).unwrap());
    member.fails("the newest readable snapshot is at 0").await;
    member.set("RUSD_ETCD_VERSION", "3.6");
    member.run("").await;
    assert_eq!((seen(&member.hash_kv(0).await), member.member_list().await), (seen(&hash), list));
    member.until("a snapshot", async || !names(&member, "snap", ".snap").is_empty()).await;
    member.stop().await;
    // Without the checkpoint the log is not enough: said, not served.
    fs::remove_dir_all(member.data_dir().join("member/fjall")).unwrap();
    fs::remove_file(member.data_dir().join("member/snap/db")).unwrap();
    let why = "failed to find database snapshot file (snap: snapshot file doesn't exist): ";
    member.fails(why).await;
}

/// The file grows by new rows. A row of it whose deletion came and was compacted away between two
/// growths must not stay as if nothing had happened.
#[tokio::test]
async fn a_deletion_that_is_compacted_at_once_stays_one() {
    let mut member = single_with(&[], "").await;
    for i in 0..40 {
        member.put_bytes(format!("load/{i:02}"), 300).await.unwrap();
    }
    for round in 0..6u64 {
        // The pauses vary where the deletion and the kill fall between two checkpoints.
        tokio::time::sleep(Duration::from_millis(70 * round)).await;
        let key = format!("load/{round:02}");
        let delete = rpc::DeleteRangeRequest { key: key.into(), ..Default::default() };
        let deleted = member.kv().delete_range(delete).await.unwrap().into_inner();
        let revision = deleted.header.unwrap().revision;
        member.compact(revision).await;
        if round % 3 == 1 {
            member.put_bytes("load/99", 10).await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(150)).await;
        let hash = member.hash_kv(0).await;
        member.kill();
        verify(&member);
        fs::remove_dir_all(member.data_dir().join("member/fjall")).unwrap();
        member.run("").await;
        let keys = read(&member, "load/").await.len() as u64;
        assert_eq!(keys, 40 - (round + 1) + u64::from(round > 0));
        // Of the newest revision: that of one which was compacted is told as it was before.
        let now = member.hash_kv(0).await;
        let revision = |hash: &rpc::HashKvResponse| hash.header.unwrap().revision;
        assert_eq!((revision(&now), now.hash), (revision(&hash), hash.hash));
    }
}

#[tokio::test]
async fn a_cluster_goes_on_through_snapshots_and_kills() {
    let mut members = start(members(3, &["--snapshot-count", "100"]), "").await;
    for round in 0..3 {
        let load = Load::start(&members[(round + 1) % 3]);
        advances(&members[round], 150).await;
        members[round].kill();
        // The load may end with its leader, so these puts carry the others past a snapshot.
        let survivor = &members[(round + 1) % 3];
        for _ in 0..110 {
            survivor.until("written", async || survivor.put("filler", "").await.is_ok()).await;
        }
        let acknowledged = load.finish().await;
        verify(&members[round]);
        members[round].run("").await;
        for member in &members {
            assert_all_there(member, &acknowledged).await;
        }
    }
}

/// Also when they come faster than the database file is written, and at a stop. etcd 3.5.17 passes
/// this, too.
#[tokio::test]
async fn snapshots_are_of_the_entries_at_which_etcd_takes_them() {
    let flags = ["--snapshot-count=10", "--max-snapshots=0"];
    let mut member = start(members(1, &flags), "").await.remove(0);
    for i in 0..60 {
        member.put_bytes(i.to_string(), 1).await.unwrap();
    }
    member.stop().await;
    let index = |path: &PathBuf| {
        let name = path.file_stem().unwrap().to_str().unwrap();
        u64::from_str_radix(name.rsplit('-').next().unwrap(), 16).unwrap()
    };
    let taken: Vec<u64> = names(&member, "snap", ".snap").iter().map(index).collect();
    // Entries that were committed together are applied before it is looked, in etcd too.
    let is_next = |pair: &[u64]| (11..=13).contains(&(pair[1] - pair[0]));
    assert!(taken.len() >= 4 && taken[0] <= 13 && taken.windows(2).all(is_next), "{taken:?}");
    verify(&member);
}

#[tokio::test]
async fn checkpoint_at_a_stop_has_its_snapshots_recorded() {
    let mut member = single_with(&["--snapshot-count", "10"], "").await;
    // Checkpoints, and so snapshots, wait for a program that has the file open.
    let _copy = File::open(member.data_dir().join("member/snap/db")).unwrap();
    for key in 0..25 {
        member.put(key.to_string(), "v").await.unwrap();
    }
    member.stop().await;
    let recorded = replay(&member).log.snapshots;
    let files = names(&member, "snap", ".snap");
    assert_eq!(files.len(), 2, "{files:?}");
    for file in files {
        let snap = snap::parse(fs::read(&file).unwrap().into()).unwrap();
        assert!(recorded.contains(&(snap.index, snap.term)), "{file:?} is not in {recorded:?}");
    }
}
