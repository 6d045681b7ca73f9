//! A damaged database file on a member that no peer helps: its own repair, and `rusd salvage`.

use super::daemon::{Member, members, single_with, start};
use rusd::pb::etcdserverpb as rpc;
use rusd::storage::bbolt::{Db, Direction, Item};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use tonic::{Code, Status};

const MARK: &[u8] = b"MARKED";

fn database(member: &Member) -> PathBuf {
    member.data_dir().join("member/snap/db")
}

fn value(key: &str) -> Vec<u8> {
    [if key == "b" { MARK } else { b"intact" }, &[b'0'; 3_000]].concat()
}

/// Writes keys `a` to `f` under `watched/`, of which `b` is marked and shares its page with `a`.
/// The log is not needed for them afterwards.
async fn fill(member: &Member) {
    for key in ["a", "b", "c", "d", "e", "f"] {
        member.put(format!("watched/{key}"), value(key)).await.unwrap();
    }
    member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
}

/// Changes the file's bytes from the start of the page with the marked value on.
fn damage(member: &Member, edit: impl FnOnce(&mut [u8], usize)) {
    let mut bytes = std::fs::read(database(member)).unwrap();
    let at = bytes.windows(MARK.len()).position(|window| window == MARK).unwrap();
    let page = at / 4096 * 4096;
    edit(&mut bytes[page..], at - page + 100);
    let file = std::fs::OpenOptions::new().write(true).open(database(member)).unwrap();
    file.write_all_at(&bytes[page..page + 4096], page as u64).unwrap();
}

async fn get(member: &Member, key: &str) -> Result<Vec<u8>, Status> {
    let range = rpc::RangeRequest { key: format!("watched/{key}").into(), ..Default::default() };
    let row = member.kv().range(range).await?.into_inner().kvs.remove(0);
    Ok(rusd::mvcc::Row::parse(&row).unwrap().value.to_vec())
}

async fn takes_backup(member: &Member) {
    let mut chunks = member.maintenance().snapshot(rpc::SnapshotRequest {}).await.unwrap();
    while chunks.get_mut().message().await.unwrap().is_some() {}
}

/// Exit code, output, and the keys in the snapshot.
fn salvage(source: &Path) -> (Option<i32>, String, Vec<String>) {
    let snapshot = tempfile::tempdir().unwrap();
    let snapshot = snapshot.path().join("salvaged.db");
    let run =
        |args: &[&Path]| Command::new(env!("CARGO_BIN_EXE_rusd")).args(args).output().unwrap();
    let output = run(&["salvage".as_ref(), source, &snapshot]);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let Ok(file) = std::fs::File::open(&snapshot) else {
        return (output.status.code(), text, Vec::new());
    };
    assert_eq!(run(&["check".as_ref(), &snapshot]).status.code(), Some(0));
    let db = Db::open(file).unwrap();
    let keys = db.walk(&db.bucket(b"key").unwrap().unwrap(), Direction::Forward).map(|item| {
        let Item::Row(_, row) = item.unwrap() else { panic!("a bucket") };
        String::from_utf8_lossy(rusd::mvcc::Row::parse(&row).unwrap().key).replace("watched/", "")
    });
    (output.status.code(), text, keys.collect())
}

#[tokio::test]
async fn lone_member_corrects_a_flipped_bit_at_a_start_and_while_it_runs() {
    let mut member = single_with(&["--snapshot-count=2"], "").await;
    fill(&member).await;
    member.stop().await;
    damage(&member, |page, at| page[at] ^= 1);
    member.run("").await;
    assert_eq!(get(&member, "b").await.unwrap(), value("b"));

    let revision = member.put("watched/after", "v").await.unwrap();
    damage(&member, |page, at| page[at] ^= 0x40);
    member.measures("rusd_store_exchanges_total", "2").await;
    member.compact(revision).await;
    takes_backup(&member).await;
    member.restart("").await;
    assert_eq!(get(&member, "b").await.unwrap(), value("b"));
    assert_eq!(get(&member, "after").await.unwrap(), b"v");
}

#[tokio::test]
async fn calls_wait_for_the_repair_of_a_lone_member() {
    let mut member = single_with(&["--snapshot-count=2"], "").await;
    fill(&member).await;
    member.stop().await;
    damage(&member, |page, at| page[at] ^= 1);
    member.start("");
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while let Err(status) = get(&member, "b").await {
        // Only the port may be closed still.
        assert!(!status.metadata().contains_key("rusd-member-state"), "{status}");
        assert!(std::time::Instant::now() < deadline, "{status}");
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn lone_member_serves_all_but_the_values_of_a_page_with_wider_damage() {
    let mut member = single_with(&["--snapshot-count=2"], "").await;
    fill(&member).await;
    member.stop().await;
    damage(&member, |page, at| page[at..at + 7].copy_from_slice(b"garbage"));
    member.run("").await;
    member.restart("").await;
    assert_eq!(get(&member, "c").await.unwrap(), value("c"));
    assert_eq!(get(&member, "b").await.unwrap_err().code(), Code::DataLoss);
    let mut from_start = super::watch::watch(&member, 1).await;
    let cancelled = from_start.message().await.unwrap().unwrap();
    assert!(cancelled.canceled && cancelled.events.is_empty() && cancelled.compact_revision == 4);

    let put = rpc::PutRequest { key: "watched/a".into(), prev_kv: true, ..Default::default() };
    assert_eq!(member.kv().put(put).await.unwrap_err().code(), Code::DataLoss);
    let revision = member.put("watched/a", "new").await.unwrap();
    member.compact(revision).await;
    assert_eq!(get(&member, "a").await.unwrap(), b"new");
    takes_backup(&member).await;
    let (code, text, _) = salvage(&member.data_dir());
    assert!(code == Some(2) && text.contains("Stop the member first"), "{text}");

    member.stop().await;
    let mut check = Command::new(env!("CARGO_BIN_EXE_rusd"));
    let report = check.arg("check-data").arg(member.data_dir()).output().unwrap().stdout;
    assert!(String::from_utf8_lossy(&report).contains("revisions were lost: see rusd salvage"));
    let (code, text, keys) = salvage(&member.data_dir());
    assert!(code == Some(1) && text.contains("lost       key watched/b (revision 3)"), "{text}");
    assert_eq!(keys, ["c", "d", "e", "f", "a"]);
}

#[tokio::test]
async fn lone_member_with_an_unreadable_page_names_the_way_out() {
    let mut member = single_with(&["--snapshot-count=2"], "").await;
    fill(&member).await;
    member.stop().await;
    assert_eq!(salvage(&database(&member)).0, Some(0));
    damage(&member, |page, _| page[..4096].fill(0));
    member.fails("rusd salvage").await;
    let (code, text, keys) = salvage(&member.data_dir());
    assert!(code == Some(1) && text.contains("revisions between 2 and 4"), "{text}");
    assert_eq!(keys, ["c", "d", "e", "f"]);
}

#[tokio::test]
async fn members_that_all_have_a_flipped_bit_correct_their_own() {
    let mut all = start(members(2, &[]), "").await;
    fill(&all[0]).await;
    all[1].ready().await;
    all[1].maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    for member in &mut all {
        member.kill();
        damage(member, |page, at| page[at] ^= 2);
    }
    let all = start(all, "").await;
    for member in &all {
        assert_eq!(get(member, "b").await.unwrap(), value("b"));
    }
}
