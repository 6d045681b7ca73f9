//! Data directories that were copied, restored, rolled back or put together by hand.

use super::checkpoint::names;
use super::daemon::{Member, members, roles, single, single_with, start};
use rusd::pb::etcdserverpb as rpc;
use rusd::storage::bbolt::{Db, PAGE_BYTES};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

fn path(member: &Member, name: &str) -> PathBuf {
    member.data_dir().join("member").join(name)
}

/// A place beside the member's data directory.
fn aside(member: &Member, name: &str) -> PathBuf {
    member.data_dir().with_extension(name)
}

/// Copies a file or the contents of a directory, over whatever is there.
fn copy(flags: &str, from: &Path, to: &Path) {
    let copied = Command::new("cp").args([flags, "-T"]).arg(from).arg(to).status().unwrap();
    assert!(copied.success());
}

async fn put_many(member: &Member, count: usize) -> i64 {
    let mut revision = 0;
    for n in 0..count {
        revision = member.put(format!("key/{n}"), "v").await.unwrap();
    }
    revision
}

async fn revision(member: &Member) -> i64 {
    member.status().await.header.unwrap().revision
}

/// The exit code of `rusd check-data`.
fn check(member: &Member) -> Option<i32> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusd"));
    command.arg("check-data").arg(member.data_dir()).output().unwrap().status.code()
}

/// The checksum of every file below `dir`.
fn checksums(dir: &Path) -> BTreeMap<PathBuf, u32> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let of_entry = |path: PathBuf| match fs::read(&path) {
        Ok(bytes) => BTreeMap::from([(path, crc32c::crc32c(&bytes))]),
        Err(_) => checksums(&path),
    };
    entries.flat_map(of_entry).collect()
}

/// What a slow `cp` makes of a running member: the WAL segment is older than all other files.
/// Returns the copy, and the revision that its database has.
async fn copy_while_running(member: &mut Member, flags: &str) -> (PathBuf, i64) {
    let (segment, copied) = (names(member, "wal", ".wal").remove(0), aside(member, "copy"));
    copy("-a", &segment, &aside(member, "segment"));
    let revision = put_many(member, 20).await;
    member.stop().await;
    copy(flags, &member.data_dir(), &copied);
    let in_copy = copied.join(segment.strip_prefix(member.data_dir()).unwrap());
    copy(flags, &aside(member, "segment"), &in_copy);
    (copied, revision)
}

#[tokio::test]
async fn copy_of_a_running_member_starts_elsewhere_and_over_the_original() {
    for (flags, is_over_original) in [("-r", false), ("-a", false), ("-r", true), ("-a", true)] {
        let mut member = single("").await;
        let (copied, expected) = copy_while_running(&mut member, flags).await;
        if !is_over_original {
            member.wipe();
        }
        copy(flags, &copied, &member.data_dir());
        assert_eq!(check(&member), Some(1), "{flags} {is_over_original}");
        member.run("").await;
        member.logged("ignoring the WAL's sync note").await;
        // No write is skipped for an index that the database had reached.
        assert_eq!(member.put("new", "v").await.unwrap(), expected + 1);
        member.restart("").await;
        assert_eq!(revision(&member).await, expected + 1);
    }
}

#[tokio::test]
async fn checkpoints_wait_for_a_program_that_copies_the_database() {
    let member = single("").await;
    let reader = fs::File::open(path(&member, "snap/db")).unwrap();
    let metas = || {
        let mut pages = vec![0; 2 * PAGE_BYTES];
        std::os::unix::fs::FileExt::read_exact_at(&reader, &mut pages, 0).map(|()| pages).unwrap()
    };
    // One may be under way.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = metas();
    put_many(&member, 20).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(before == metas(), "the file has changed under its reader");
    drop(reader);
    let index = member.status().await.raft_applied_index;
    member.measures("rusd_checkpoint_index", &index.to_string()).await;
}

/// Opens the database file as `etcdutl defrag` does before it waits for the lock.
pub(super) fn waiting_tool(member: &Member) -> fs::File {
    fs::OpenOptions::new().read(true).write(true).open(path(member, "snap/db")).unwrap()
}

/// bbolt initializes an empty file, so that would be usable too.
pub(super) fn is_usable(file: &fs::File) -> bool {
    Db::open(file).is_ok() || file.metadata().unwrap().len() == 0
}

#[tokio::test]
async fn defragmentation_leaves_the_old_file_to_backups_but_not_to_a_waiting_tool() {
    let mut member = single("").await;
    let expected = put_many(&member, 3).await;
    let defragment = async |member: &Member| {
        member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    };
    let backup = fs::File::open(path(&member, "snap/db")).unwrap();
    defragment(&member).await;
    assert!(is_usable(&backup));
    fs::hard_link(path(&member, "snap/db"), aside(&member, "link")).unwrap();
    defragment(&member).await;
    assert!(is_usable(&fs::File::open(aside(&member, "link")).unwrap()));
    let tool = waiting_tool(&member);
    defragment(&member).await;
    assert!(!is_usable(&tool));
    member.restart("").await;
    assert_eq!(revision(&member).await, expected);
}

#[tokio::test]
async fn cold_backup_of_an_etcd_starts_over_newer_files_and_markers() {
    let mut member = single("").await;
    let expected = put_many(&member, 3).await;
    member.stop().await;
    let backup = aside(&member, "backup");
    copy("-a", &member.data_dir(), &backup);
    fs::remove_dir_all(backup.join("member/fjall")).unwrap();
    fs::remove_file(backup.join("member/wal/rusd-synced.tmp")).unwrap();
    for flags in ["-r", "-a"] {
        member.run("").await;
        put_many(&member, 20).await;
        member.stop().await;
        fs::write(path(&member, "rusd.outvoted"), "for a test").unwrap();
        member.fails("the store is wrong: for a test").await;
        copy(flags, &backup, &member.data_dir());
        member.run("").await;
        assert_eq!(revision(&member).await, expected);
        member.stop().await;
    }
}

#[tokio::test]
async fn cold_backup_without_tmp_files_starts_over_newer_files() {
    for (flags, is_killed) in [("-a", false), ("-r", false), ("-a", true), ("-r", true)] {
        let mut member = single("").await;
        let expected = put_many(&member, 3).await;
        match is_killed {
            true => member.kill(),
            false => member.stop().await,
        }
        let backup = aside(&member, "backup");
        copy("-a", &member.data_dir(), &backup);
        fs::remove_file(backup.join("member/wal/rusd-synced.tmp")).unwrap();
        member.run("").await;
        put_many(&member, 20).await;
        member.stop().await;
        copy(flags, &backup, &member.data_dir());
        assert_eq!(check(&member), Some(1), "{flags} {is_killed}");
        member.run("").await;
        assert_eq!(member.put("new", "v").await.unwrap(), expected + 1);
        member.restart("").await;
        assert_eq!(revision(&member).await, expected + 1);
    }
}

#[tokio::test]
async fn older_database_starts_once_the_snap_files_are_deleted_and_check_agrees() {
    let mut member = single_with(&["--snapshot-count=10"], "").await;
    member.stop().await;
    copy("-r", &path(&member, "snap/db"), &aside(&member, "older"));
    member.run("").await;
    let expected = put_many(&member, 40).await;
    member.logged("compacted Raft logs").await;
    member.stop().await;
    copy("-r", &aside(&member, "older"), &path(&member, "snap/db"));
    let before = checksums(&member.data_dir());
    member.fails("the database is an older one").await;
    assert_eq!(checksums(&member.data_dir()), before);
    assert_eq!(check(&member), Some(2));
    names(&member, "snap", ".snap").iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_eq!(check(&member), Some(1));
    member.run("").await;
    assert_eq!(revision(&member).await, expected);
}

#[tokio::test]
async fn blank_database_without_a_wal_does_not_block_a_start() {
    let mut member = members(1, &[]).remove(0);
    fs::create_dir_all(path(&member, "snap")).unwrap();
    fs::write(path(&member, "snap/db"), "").unwrap();
    member.run("").await;
    assert_eq!(put_many(&member, 1).await, 2);
}

#[tokio::test]
async fn refused_directory_is_left_untouched() {
    let mut member = single_with(&["--etcd-version=3.6"], "").await;
    put_many(&member, 3).await;
    member.kill();
    member.more("--etcd-version", "3.5");
    for is_etcds in [false, true] {
        if is_etcds {
            fs::remove_dir_all(path(&member, "fjall")).unwrap();
            fs::remove_file(path(&member, "rusd.lock")).unwrap();
            fs::remove_file(path(&member, "wal/rusd-synced.tmp")).unwrap();
        }
        let before = checksums(&member.data_dir());
        member.fails("server version is lower than determined cluster version").await;
        assert_eq!(checksums(&member.data_dir()), before);
    }
}

#[tokio::test]
async fn database_of_a_healthy_member_replaces_a_lost_one() {
    let mut all = start(members(3, &[]), "").await;
    let [at, donor, mended] = roles(&all).await;
    all[mended].stop().await;
    put_many(&all[at], 20).await;
    all[donor].ready().await;
    all[donor].stop().await;
    copy("-r", &path(&all[donor], "snap/db"), &path(&all[mended], "snap/db"));
    all[mended].run("").await;
    let revision = put_many(&all[mended], 1).await;
    assert_eq!(all[mended].hash_kv(revision).await.hash, all[at].hash_kv(revision).await.hash);
    assert_eq!(all[mended].metric("rusd_store_exchanges_total").await.unwrap(), "0");
}

#[tokio::test]
async fn database_of_another_history_is_exchanged_and_never_served() {
    let mut all = start(members(3, &[]), "").await;
    for member in &mut all {
        member.stop().await;
        copy("-a", &member.data_dir(), &aside(member, "backup"));
    }
    let mut all = start(all, "").await;
    put_many(&all[0], 50).await;
    for member in &mut all {
        member.stop().await;
        copy("-r", &path(member, "snap/db"), &aside(member, "future"));
        member.wipe();
        copy("-a", &aside(member, "backup"), &member.data_dir());
    }
    let rest = start(all.split_off(1), "").await;
    copy("-r", &aside(&all[0], "future"), &path(&all[0], "snap/db"));
    all[0].run("").await;
    assert_eq!(revision(&all[0]).await, revision(&rest[0]).await);
    all[0].measures("rusd_store_exchanges_total", "1").await;
}

#[tokio::test]
async fn rolled_back_member_exits_with_what_to_do() {
    let mut all = start(members(3, &[]), "").await;
    let [at, rolled_back, _] = roles(&all).await;
    let id = all[rolled_back].id().await;
    let member = &mut all[rolled_back];
    member.stop().await;
    copy("-a", &member.data_dir(), &aside(member, "image"));
    member.run("").await;
    put_many(member, 20).await;
    member.kill();
    member.wipe();
    fs::rename(aside(member, "image"), member.data_dir()).unwrap();
    member.fails(&format!("etcdctl member remove {id:x}")).await;
    all[at].put("k", "v").await.unwrap();
}

#[tokio::test]
async fn member_stays_in_its_directory_when_a_backup_takes_the_path() {
    let mut member = single_with(&["--snapshot-count=5"], "").await;
    member.stop().await;
    let (backup, moved) = (aside(&member, "backup"), aside(&member, "moved"));
    copy("-a", &member.data_dir(), &backup);
    member.run("").await;
    fs::rename(member.data_dir(), &moved).unwrap();
    fs::rename(&backup, member.data_dir()).unwrap();
    let restored = checksums(&member.data_dir());
    let expected = put_many(&member, 20).await;
    member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    member.stop().await;
    assert_eq!(checksums(&member.data_dir()), restored);
    assert!(!member.log().contains("/proc/self"), "{}", member.log());
    member.more("--data-dir", &moved.to_string_lossy());
    member.run("").await;
    assert_eq!(revision(&member).await, expected);
}

#[tokio::test]
#[ignore = "needs root: make test-ignored"]
async fn service_user_starts_after_root_has_run_the_member() {
    const SERVICE_USER: u32 = 4711;
    assert!(rustix::process::geteuid().is_root(), "needs root");
    let mut member = members(1, &["--snapshot-count=10"]).remove(0);
    let mut expected = 1;
    for user in [Some(SERVICE_USER), None, Some(SERVICE_USER), Some(SERVICE_USER)] {
        member.run_as(user);
        member.run("").await;
        assert_eq!(revision(&member).await, expected);
        expected = put_many(&member, 15).await;
        member.maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
        member.stop().await;
    }
}
