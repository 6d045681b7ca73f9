//! `rusd check-data` on the directory of a member: in use, sound after a kill, to be repaired,
//! repaired by a start, damaged.

use super::checkpoint::names;
use super::command::rusd;
use super::daemon::{Member, single, single_with};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

/// The exit code, and what it printed.
fn check(dir: &Path) -> (Option<i32>, String) {
    let rusd = Command::new(env!("CARGO_BIN_EXE_rusd")).arg("check-data").arg(dir).output();
    let rusd = rusd.unwrap();
    // Progress is for terminals.
    assert_eq!(String::from_utf8(rusd.stderr).unwrap(), "");
    (rusd.status.code(), String::from_utf8(rusd.stdout).unwrap())
}

fn assert_check(dir: &Path, code: i32, last: &str, line: &str) {
    let (found, text) = check(dir);
    let lines: Vec<&str> = text.lines().collect();
    let fits = found == Some(code) && lines.last().is_some_and(|found| found.starts_with(last));
    assert!(fits && lines.iter().any(|found| found.starts_with(line)), "{found:?}:\n{text}");
}

async fn put(member: &Member, count: usize) {
    for n in 0..count {
        member.put(format!("check/{n:04}"), vec![b'v'; 300]).await.unwrap();
    }
}

#[tokio::test]
async fn a_directory_is_checked_while_nobody_uses_it() {
    let mut member = single("").await;
    let dir = member.data_dir();
    put(&member, 200).await;
    assert_check(&dir, 3, "verdict: unknown: ", "verdict");
    member.kill();
    assert_check(&dir, 0, "verdict: sound", "ok       member/wal: 1 segments, entries 1 to 2");

    // What a write left that nobody waited for.
    let path = names(&member, "wal", ".wal").remove(0);
    let end = fs::read(&path).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64;
    let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
    file.write_all_at(b"left", end + 2_000).unwrap();
    assert_check(&dir, 1, "verdict: to be repaired by the next start", "repair   member/wal/");
    fs::write(dir.join("member/fjall/DAMAGED"), "for a test").unwrap();
    assert_check(&dir, 1, "verdict: to be repaired", "repair   member/fjall: it was given up");
    member.run("").await;
    put(&member, 1).await;
    member.kill();
    assert_check(&dir, 0, "verdict: sound", "ok       member/fjall: every row reads");

    let mut bytes = fs::read(&path).unwrap();
    let half = (end as usize / 2..).find(|at| bytes[*at] != 0).unwrap();
    bytes[half] ^= 0x41;
    fs::write(&path, bytes).unwrap();
    assert_check(&dir, 2, "verdict: damaged", "damaged  member/wal/");
}

#[tokio::test]
async fn check_does_not_call_a_wrong_path_damaged() {
    let mut member = single("").await;
    member.kill();
    let (dir, empty) = (member.data_dir(), tempfile::tempdir().unwrap());
    let suggestion = format!("did you mean {}?", dir.canonicalize().unwrap().display());
    let wrong_wal = format!("--wal-dir={}", empty.path().display());
    for (path, flag, text) in [
        (dir.join("typo"), "--", "No such file"),
        (dir.join("member"), "--", &suggestion),
        (dir.join("member/wal"), "--to=3.6", &suggestion),
        (dir.parent().unwrap().to_owned(), "--", &suggestion),
        (empty.path().to_owned(), "--", "not a data directory"),
        (dir.clone(), &wrong_wal, "not a WAL directory"),
        ("127.0.0.1:2379".into(), "--", "--endpoints"),
    ] {
        rusd(["check", flag, path.to_str().unwrap()], &[]).expect(3, text);
    }
    fs::remove_dir_all(dir.join("member/wal")).unwrap();
    assert_check(&dir, 2, "verdict: damaged", "damaged  member/wal: wal: no log in ");
    let usage = Command::new(env!("CARGO_BIN_EXE_rusd")).arg("check-data").output().unwrap();
    assert_eq!(usage.status.code(), Some(3));
}

fn check_to(to: &str, member: &Member) -> (Option<i32>, String) {
    let rusd = Command::new(env!("CARGO_BIN_EXE_rusd"))
        .args(["check", "--to", to])
        .arg(member.data_dir())
        .output()
        .unwrap();
    (rusd.status.code(), String::from_utf8(rusd.stdout).unwrap())
}

/// The log does not say yet that the newest entry is committed. The next start does.
#[tokio::test]
async fn the_last_write_before_a_kill_is_looked_at_too() {
    let mut member = single_with(&["--enable-v2"], "").await;
    member.page("PUT /v2/keys/a?value=x").await.unwrap();
    member.kill();
    let (code, text) = check_to("3.6", &member);
    assert!(code == Some(1) && text.contains("over which etcd 3.6 ends"), "{text}");
}

/// What a member of 3.5 has written at its start is in the way of the first releases of 3.7 alone.
#[tokio::test]
async fn a_newer_version_is_asked_for_before_it_is_tried() {
    let mut member = single("").await;
    put(&member, 5).await;
    member.stop().await;
    let (code, text) = check_to("3.6", &member);
    assert!(code == Some(0) && text.ends_with("verdict: nothing is in the way\n"), "{text}");
    let (code, text) = check_to("3.7", &member);
    assert!(code == Some(1) && text.contains("over which etcd 3.7.0 to 3.7.3 end"), "{text}");
    assert!(text.starts_with("ok       all members go from 3.5 to 3.6 to 3.7"), "{text}");
}

#[tokio::test]
async fn check_finds_nothing_wrong_after_checkpoints_and_an_orderly_stop() {
    let mut member = single_with(&["--snapshot-count", "50"], "").await;
    for _ in 0..3 {
        let index = member.status().await.raft_index;
        put(&member, 80).await;
        let has_checkpoint = async || {
            let reached = member.metric("rusd_checkpoint_index").await.unwrap();
            reached.parse::<u64>().unwrap() > index
        };
        member.until("checkpointed", has_checkpoint).await;
        put(&member, 10).await;
        member.stop().await;
        rusd(["check", member.data_dir().to_str().unwrap()], &[]).expect(0, "verdict: sound");
        member.run("").await;
    }
}
