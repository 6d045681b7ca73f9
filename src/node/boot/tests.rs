//! Tests of starts.

use super::*;
use bytes::Bytes;
use prost::Message as _;
use rusd_base::url::Url;
use rusd_bbolt::testing::{consistent_index, file};
use rusd_cluster::identity;
use rusd_cluster::members::add_change;
use rusd_cluster::state::Cluster;
use rusd_config::testing::serve as config_of;
use rusd_mvcc::backend::{Backend as _, Batch, Bucket, RowReader as _};
use rusd_pb::mvccpb::KeyValue;
use rusd_pb::raftpb::{Entry, HardState};
use rusd_raft::bootstrap::bootstrap;
use rusd_storage::markers::{JoiningMarker, WaitingMarker};
use rusd_storage::snap::{self, Snap};
use rusd_storage::wal::Metadata;
use std::path::Path;
use std::time::Duration;

/// With the error as the operator reads it.
fn boot(config: &Config, ask: &dyn Ask) -> Result<Booted, String> {
    let text = |error: StartError| rusd_base::pinned_path::resolve(&error.to_string()).into_owned();
    super::boot(config, ask).map_err(text)
}

/// No member is there.
struct Nobody;

impl Ask for Nobody {
    fn members(&self, _: &[Url], _: Duration) -> Result<(ClusterId, Vec<Member>), String> {
        Err("nobody is there".to_owned())
    }

    fn version(&self, _: &[Url], _: Duration) -> Result<(String, String), String> {
        Err("nobody is there".to_owned())
    }

    fn downgrade_enabled(&self, _: &[Url], _: Duration) -> Result<bool, String> {
        Err("nobody is there".to_owned())
    }
}

fn config(dir: &Path, words: &[&str]) -> Config {
    let data = format!("--data-dir={}", dir.display());
    config_of(&[&[&data[..]], words].concat())
}

/// A log that commits `committed` of three members' bootstrap entries and an entry behind.
fn write_cluster(config: &Config, committed: u64) -> MemberId {
    let members = [1, 2, 3].map(|n| {
        let peer_urls = vec![format!("http://m{n}:1")];
        let id = identity::member_id(&peer_urls, "").0;
        Member { id, peer_urls, ..Member::default() }
    });
    let (state, mut entries) = bootstrap(&members);
    entries.push(Entry { term: 1, index: 4, ..Entry::default() });
    let metadata = Metadata { node_id: members[1].id, cluster_id: 9 };
    let mut wal = Wal::create(&config.data_dir.join("member/wal"), metadata).unwrap();
    let state = HardState { commit: committed, ..state };
    wal.save(Some(&state), &entries, true).unwrap();
    MemberId(metadata.node_id)
}

#[test]
fn boot_forced_rejects_a_member_that_was_still_joining() {
    let dir = tempfile::tempdir().unwrap();
    let forced = config(dir.path(), &["--force-new-cluster"]);
    let (member, wal) = (dir.path().join("member"), dir.path().join("member/wal"));
    let rejects = |why: &str| assert!(boot(&forced, &Nobody).err().unwrap().contains(why));
    std::fs::create_dir(&member).unwrap();
    WaitingMarker::of(&member).write().unwrap();
    rejects("has no data");
    Wal::create(&wal, Metadata { node_id: 1, cluster_id: 9 }).unwrap();
    rejects("has no data");
    JoiningMarker::of(&member).write().unwrap();
    std::fs::remove_dir_all(&wal).unwrap();
    write_cluster(&forced, 0);
    rejects("may lack any part");
    std::fs::remove_dir_all(&wal).unwrap();
    write_cluster(&forced, 3);
    boot(&forced, &Nobody).unwrap().engine.close().unwrap();
    assert!(!WaitingMarker::of(&member).exists());
}

#[test]
fn boot_forced_leaves_the_member_alone() {
    // All of the members are committed, and the entry behind stays; or not even this one.
    for (committed, commit) in [(3, 6), (0, 1)] {
        let dir = tempfile::tempdir().unwrap();
        let (plain, forced) =
            (config(dir.path(), &[]), config(dir.path(), &["--force-new-cluster"]));
        let own = write_cluster(&plain, committed);
        // Again and again, as a start script may.
        for config in [&forced, &plain, &forced] {
            let booted = boot(config, &Nobody).unwrap();
            let log = booted.recovery.finish(&booted.state, 0);
            assert_eq!((log.hard_state.commit, log.last_index), (commit, commit));
            assert!(log.tail.is_empty());
            assert_eq!(log.conf_state.voters, [own.0]);
            let ids = booted.state.cluster.members().iter().map(|member| member.id);
            assert_eq!(ids.collect::<Vec<_>>(), [own.0]);
            booted.engine.close().unwrap();
        }
    }
}

#[test]
fn boot_forced_without_data_means_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let booted = boot(&config(dir.path(), &["--force-new-cluster"]), &Nobody).unwrap();
    assert_eq!((booted.recovery.hard_state().commit, booted.recovery.log().last_index), (1, 1));
    booted.engine.close().unwrap();
}

#[test]
fn boot_mends_rows_of_an_older_engine() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), &[]);
    let first = boot(&config, &Nobody).unwrap();
    let rows = [
        (Bucket::Members, Bytes::from(first.member.to_string())),
        (Bucket::Meta, Bytes::from_static(b"confState")),
        (Bucket::Auth, Bytes::from_static(b"authRevision")),
    ];
    let read = |booted: &Booted| rows.clone().map(|(b, key)| booted.engine.get(b, &key).unwrap());
    let before = read(&first);
    assert!(before.iter().all(Option::is_some), "{before:?}");
    let (consistent_index, term) = first.engine.position();
    assert_eq!((consistent_index, term), (1, 1));
    let ops = rows.clone().map(|(bucket, key)| (bucket, key, None)).to_vec();
    first.engine.submit(Batch { ops, consistent_index, term, ..Batch::default() });
    assert_eq!(read(&first), [None, None, None]);
    first.engine.close().unwrap();
    drop(first);
    let again = boot(&config, &Nobody).unwrap();
    assert_eq!(read(&again), before);
    again.engine.close().unwrap();
}

/// Makes etcd's database of a directory: at index 1 and with a row for each revision.
fn write_database(dir: &Path, revisions: std::ops::Range<u64>, txid: u64) {
    let keys = revisions.map(|main| {
        let key = [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
        let row = KeyValue {
            key: format!("k{main}").into(),
            mod_revision: main as i64,
            create_revision: main as i64,
            version: 1,
            ..KeyValue::default()
        };
        (key, row.encode_to_vec())
    });
    let meta = vec![consistent_index(1), (b"term".to_vec(), 1u64.to_be_bytes().to_vec())];
    let file = file(txid, &[("key", keys.collect()), ("meta", meta)]);
    std::fs::write(dir.join("member/snap/db"), file).unwrap();
}

fn boot_revision(config: &Config) -> i64 {
    let booted = boot(config, &Nobody).unwrap();
    booted.engine.close().unwrap();
    assert_eq!(booted.state.cluster.members().iter().count(), 1);
    booted.state.machine.revision()
}

/// Returns the whole error.
fn assert_refused(config: &Config, reason: &str) -> String {
    let error = boot(config, &Nobody).err().unwrap();
    assert!(error.contains(reason), "{error}");
    error
}

#[test]
fn boot_tells_a_damaged_database_from_a_changed_one() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), &[]);
    assert_eq!(boot_revision(&config), 1);
    write_database(dir.path(), 2..200, 4);
    assert_eq!(boot_revision(&config), 199);
    let db = dir.path().join("member/snap/db");
    let (bytes, engine) = (std::fs::read(&db).unwrap(), dir.path().join("member/fjall"));
    let at = bytes.windows(4).position(|key| key == b"k150").unwrap();
    let changed = |range: std::ops::Range<usize>| {
        let mut bytes = bytes.clone();
        bytes[range].iter_mut().for_each(|byte| *byte ^= 1);
        std::fs::write(&db, bytes).unwrap();
    };
    // Written again as it was, as by a copy: no transaction, no other row.
    std::fs::write(&db, &bytes).unwrap();
    assert_eq!(boot_revision(&config), 199);
    // A row that is another, by no transaction. The member starts without a store, to repair it.
    changed(at..at + 1);
    let booted = boot(&config, &Nobody).unwrap();
    let error = booted.state.machine.damage().unwrap().to_string();
    booted.engine.close().unwrap();
    drop(booted);
    assert!(error.contains("snap/db: bbolt: page"), "{error}");
    assert!(error.contains("its checksum differs"), "{error}");
    // A page that is none: nothing else has these rows, with the engine or without.
    changed(at / 4096 * 4096..at / 4096 * 4096 + 16);
    assert_refused(&config, "snap/db: bbolt: page");
    std::fs::remove_dir_all(&engine).unwrap();
    assert_refused(&config, "snap/db: bbolt: page");
    // It is as it was once the page is.
    std::fs::write(&db, &bytes).unwrap();
    assert_eq!(boot_revision(&config), 199);
}

#[test]
fn boot_imports_the_database_and_each_change_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), &[]);
    assert_eq!(boot_revision(&config), 1);
    // An etcd ran on the directory meanwhile.
    write_database(dir.path(), 2..6, 4);
    assert_eq!(boot_revision(&config), 5);
    assert_eq!(boot_revision(&config), 5);
    // With the engine lost it is made again from the file.
    std::fs::remove_dir_all(dir.path().join("member/fjall")).unwrap();
    assert_eq!(boot_revision(&config), 5);
    write_database(dir.path(), 2..9, 6);
    assert_eq!(boot_revision(&config), 8);
    // Revisions 9 to 11 are missing: no state of an etcd.
    let db = dir.path().join("member/snap/db");
    write_database(dir.path(), 12..14, 8);
    assert_refused(&config, "hole: revision 12");
    std::fs::write(&db, [7; 20_000]).unwrap();
    assert_refused(&config, "snap/db: bbolt: no valid meta page");
    write_database(dir.path(), 2..6, 10);
    assert_eq!(boot_revision(&config), 5);
    std::fs::remove_dir_all(dir.path().join("member/wal")).unwrap();
    assert_refused(&config, "has no log beside it");
}

/// What `etcdutl snapshot restore` leaves for a member alone: a log of its own, a snapshot that it
/// records, and a database with 49 revisions.
fn restore(config: &Config) {
    let wal = config.data_dir.join("member/wal");
    std::fs::remove_dir_all(&config.data_dir).unwrap();
    std::fs::create_dir_all(config.data_dir.join("member/snap")).unwrap();
    let member = Member { id: 7, peer_urls: vec!["http://m:1".to_owned()], ..Member::default() };
    let (state, entries) = bootstrap(std::slice::from_ref(&member));
    let mut wal = Wal::create(&wal, Metadata { node_id: 7, cluster_id: 9 }).unwrap();
    wal.save(Some(&HardState { commit: 1, ..state }), &entries, true).unwrap();
    let mut cluster = Cluster::default();
    cluster.change(&add_change(&member)).unwrap();
    let conf_state = rusd_pb::raftpb::ConfState { voters: vec![7], ..Default::default() };
    let tree = cluster.tree().image().json().into();
    let snap = Snap { index: 1, term: 1, conf_state: conf_state.clone(), tree };
    snap::save(&config.data_dir.join("member/snap"), &snap).unwrap();
    wal.save_snapshot(1, 1, &conf_state).unwrap();
    write_database(&config.data_dir, 2..50, 4);
}

#[test]
fn boot_refuses_the_log_of_before_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let (data, log) = (dir.path().join("data"), dir.path().join("log"));
    let without = config(&data, &[]);
    let apart = config(&data, &[&format!("--wal-dir={}", log.display())]);
    assert_eq!(boot_revision(&apart), 1);
    restore(&without);
    let refused = || assert_refused(&apart, "does not belong to");
    assert!(refused().contains("put the files of"));
    std::fs::rename(data.join("member/wal"), dir.path().join("aside")).unwrap();
    assert!(refused().contains("restore again with --wal-dir"));
    std::fs::rename(dir.path().join("aside"), data.join("member/wal")).unwrap();
    // It is what it was, and stays refused once it has gone on with its own log.
    assert_eq!(boot_revision(&without), 49);
    refused();
    // What the error says helps. A copy that is left behind is none of another history.
    std::fs::remove_dir_all(&log).unwrap();
    assert_refused(&apart, "move that there, or leave out --wal-dir");
    std::fs::create_dir(&log).unwrap();
    for file in std::fs::read_dir(data.join("member/wal")).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), log.join(file.file_name())).unwrap();
    }
    assert_eq!(boot_revision(&apart), 49);
}

#[test]
fn boot_keeps_its_log_in_the_data_directory_itself_if_told_to() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("notes"), "mine").unwrap();
    let config = config(dir.path(), &[&format!("--wal-dir={}", dir.path().display())]);
    for _ in 0..2 {
        assert_eq!(boot_revision(&config), 1);
    }
    assert_eq!(std::fs::read(dir.path().join("notes")).unwrap(), b"mine");
}

#[test]
fn boot_sees_a_marker_that_is_written_while_it_waits_for_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), &[]);
    let running = boot(&config, &Nobody).unwrap();
    let next = std::thread::spawn(move || boot(&config, &Nobody).err());
    std::thread::sleep(Duration::from_millis(300));
    rusd_storage::markers::Outvoted::of(running.dir.member()).write("outvoted").unwrap();
    running.engine.close().unwrap();
    drop(running);
    let error = next.join().unwrap().expect("it started with the wrong store");
    assert!(error.ends_with("says that the store is wrong: outvoted"), "{error}");
}

#[test]
fn boot_renames_damaged_snapshots_unless_it_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), &[]);
    restore(&config);
    let snaps = dir.path().join("member/snap");
    let torn = snaps.join("0000000000000002-0000000000000005.snap");
    std::fs::write(&torn, [0; 4096]).unwrap();
    let without_tree = Snap { index: 6, term: 2, conf_state: Default::default(), tree: "{".into() };
    snap::save(&snaps, &without_tree).unwrap();
    let count = |extension: &str| {
        let paths = std::fs::read_dir(&snaps).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|it| it == extension)).count()
    };
    std::fs::write(snaps.join("db"), [7; 20_000]).unwrap();
    assert_refused(&config, "no valid meta page");
    assert_eq!((count("snap"), count("broken")), (3, 0));
    write_database(dir.path(), 2..50, 4);
    assert_eq!(boot_revision(&config), 49);
    assert_eq!((count("snap"), count("broken")), (1, 2));
    assert!(torn.with_extension("snap.broken").exists());
}
