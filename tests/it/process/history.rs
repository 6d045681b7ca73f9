//! `rusd history` beside a member. `scripts/judge.sh history` does it with etcd, and with a bucket.

use super::auth::{QUICK, enable, log_in, with_token};
use super::command::rusd;
use super::daemon::{Member, recorder, single, single_with};
use bytes::Bytes;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use rusd::pb::etcdserverpb as rpc;
use rusd::storage::bbolt::{Db, Direction, Item};
use rustix::process::Signal;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// What a command prints, or its error.
fn history(from: &Path, words: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rusd"));
    let ended = command.arg("history").args(words.split(' ')).arg("--from").arg(from).output();
    let ended = ended.unwrap();
    String::from_utf8(if ended.status.success() { ended.stdout } else { ended.stderr }).unwrap()
}

async fn shows(recorder: &Member, text: &str) {
    recorder.until(text, async || history(&recorder.data_dir(), "show").contains(text)).await;
}

/// A member with three keys below `a/` at revision 4, one of them leased, and its recorder.
async fn recorded() -> (Member, Member) {
    let member = single("").await;
    member.put("a/z", "first").await.unwrap();
    let mut recorder = recorder(&member);
    recorder.start("");
    shows(&recorder, "revisions 2 to 2,").await;
    member.put("a/b", "second").await.unwrap();
    member.grant(7, 3600).await;
    let lock = rpc::PutRequest { key: "a/lock".into(), lease: 7, ..Default::default() };
    member.kv().put(lock).await.unwrap();
    (member, recorder)
}

async fn delete_all(member: &Member) {
    let all = rpc::DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: false };
    member.kv().delete_range(all).await.unwrap();
}

fn rows(file: &Bytes, bucket: &str) -> Vec<(Bytes, Bytes)> {
    let db = Db::open(file.clone()).unwrap();
    let rows = db.walk(&db.bucket(bucket.as_bytes()).unwrap().unwrap(), Direction::Forward);
    rows.map(|item| match item.unwrap() {
        Item::Row(key, value) => (key, value),
        Item::Bucket(..) => panic!("a bucket"),
    })
    .collect()
}

#[tokio::test]
async fn a_saved_moment_has_the_rows_that_the_member_had() {
    let (member, mut recorder) = recorded().await;
    recorder.kill();
    delete_all(&member).await;
    member.put("c", "third").await.unwrap();
    let then = super::snapshot::snapshot(&member).await;
    member.put("c", "later").await.unwrap();
    recorder.start("");
    shows(&recorder, "revisions 2 to 7,").await;
    let path = recorder.data_dir().with_extension("db");
    let save = |flags: &str, bump: &str| {
        let told = history(&recorder.data_dir(), &format!("save {} {flags}", path.display()));
        assert!(told.ends_with(&format!("--bump-revision {bump} --mark-compacted\n")), "{told}");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0);
        let mut file = Bytes::from(std::fs::read(&path).unwrap());
        let sum = file.split_off(file.len() - SHA256_OUTPUT_LEN);
        assert_eq!(digest(&SHA256, &file).as_ref(), sum);
        file
    };
    let all = rows(&then, "key");
    assert_eq!(rows(&save("--revision 6 --history", "1000000001"), "key"), all);
    assert_eq!(rows(&save("--revision 6", "1000000001"), "key"), all[6..]);
    let before = save("--before-delete a/b", "1000000003");
    assert_eq!(rows(&before, "key"), all[..3]);
    assert_eq!(rows(&before, "lease")[0].0, rows(&then, "lease")[0].0);
}

#[tokio::test]
async fn undo_creates_what_is_gone_and_touches_nothing_else() {
    let (member, recorder) = recorded().await;
    member.put("a/changed", "old").await.unwrap();
    delete_all(&member).await;
    member.put("a/changed", "new").await.unwrap();
    shows(&recorder, "to 7,").await;
    let command = format!("undo --endpoints 127.0.0.1:{} --revision 5", member.client_port);
    let undo = |flags: &str| history(&recorder.data_dir(), &format!("{command} {flags}"));
    assert!(undo("--prefix a/").starts_with("would create a/z\nwould create a/b\n"));
    assert_eq!(
        undo("--prefix a/ --yes"),
        "created a/z\ncreated a/b\nleft out a/lock, which had a lease\n\
         differs a/changed, which has another value now\n\
         2 created, 0 still there, 1 left out for a lease.\n\
         1 with another value NOT restored: --overwrite does it.\n"
    );
    assert!(undo("--prefix a/ a/lock --yes").starts_with("created a/lock\n"));
    shows(&recorder, "to 10,").await;
    let now = history(&recorder.data_dir(), "show --at latest");
    assert_eq!(now, "a/b second\na/changed new\na/lock \"\"\na/z first\n");
}

#[tokio::test]
async fn undo_overwrites_on_request_and_fails_if_nothing_matches() {
    let (member, recorder) = recorded().await;
    member.put("a/b", "bad").await.unwrap();
    shows(&recorder, "to 5,").await;
    let (from, port) = (recorder.data_dir(), member.client_port);
    let start = format!("history undo --from {} --endpoints 127.0.0.1:{port}", from.display());
    let undo = |flags: &str| rusd(format!("{start} --revision 4 {flags}").split(' '), &[]);
    undo("a/b --yes").expect(0, "differs a/b");
    undo("a/b --overwrite").expect(0, "would overwrite a/b");
    undo("a/ --yes").expect(1, "with --prefix before each, 3 would match");
    undo("--prefix b/ --yes").expect(1, "none of these keys existed");
    assert_eq!(member.status().await.header.unwrap().revision, 5);
    undo("a/b a/typo --overwrite --yes").expect(0, "overwrote a/b").expect(0, "a/typo did not");
    undo("--prefix a/ --overwrite --yes").expect(0, "0 overwritten, 3 still there");
    shows(&recorder, "to 6,").await;
    assert_eq!(history(&from, "show --at latest a/b"), "a/b second\n");
}

#[test]
fn history_reports_how_it_reads_a_time_and_rejects_ambiguous_ones() {
    let from = concat!("--from=", env!("CARGO_MANIFEST_DIR"), "/testdata/history-1");
    let show =
        |words: &[&str], zone| rusd([&["history", "show", from], words].concat(), &[("TZ", zone)]);
    show(&["--since", "1798271051"], "UTC").expect(1, "write @1798271051 for the time");
    show(&["--at", "1798271051250"], "UTC").expect(1, "write @1798271051.250 for the time");
    show(&["--since", "rev:1798271051"], "UTC").expect(0, "--since is revision 1798271051");
    show(&["--since", "@1798271051"], "JST-9")
        .expect(0, "--since is 2026-12-26T16:44:11.000+09:00");
    show(&["--since", "16:58", "UTC"], "JST-9").expect(1, "needs quotes");
    show(&["--since", "16:58"], "Asia/Nowhere").expect(1, "the zone in TZ is unknown");
    show(&["--at", "latest"], "Asia/Nowhere").expect(0, "revision 4");
}

#[tokio::test]
async fn the_recorder_goes_on_behind_a_compaction_and_a_restore() {
    let (mut member, mut recorder) = recorded().await;
    shows(&recorder, "to 4,").await;
    recorder.kill();
    delete_all(&member).await;
    member.compact(member.put("c", "v").await.unwrap()).await;
    recorder.start("");
    shows(&recorder, "gap: the cluster was compacted at 6").await;
    shows(&recorder, "revisions 6 to 6,").await;
    member.kill();
    member.wipe();
    member.run("").await;
    shows(&recorder, "the cluster was restored: revision 1 follows 6\n  revisions 1 to 1,").await;
}

#[tokio::test]
async fn a_snapshot_that_was_owed_before_a_restore_is_not_taken_for_ever() {
    let mut member = single("snap-save=return").await;
    for _ in 0..9 {
        member.put("k", "old").await.unwrap();
    }
    let (mut owing, mut other) = (recorder(&member), recorder(&member));
    owing.start("");
    owing.logged("failed to take a snapshot").await;
    owing.signal(Signal::STOP);
    member.kill();
    member.wipe();
    member.run("").await;
    other.more("--to", owing.data_dir().to_str().unwrap());
    other.start("");
    shows(&owing, "revisions 1 to 1,").await;
    member.put("k", "new").await.unwrap();
    shows(&owing, "revisions 1 to 2,").await;
    owing.signal(Signal::CONT);
    owing.logged(r#""branch":2"#).await;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    assert!(owing.log().matches("took a snapshot").count() <= 1, "{}", owing.log());
}

/// It was recorded from etcd 3.5.17, and is never to be made anew.
#[test]
fn the_first_format_is_read() {
    let first = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/history-1");
    assert!(history(&first, "show --verify").contains("revisions 2 to 4,"));
    let long = "x".repeat(200);
    assert_eq!(history(&first, "show --before-delete a"), format!("a 1\nb {long}\n"));
    assert_eq!(history(&first, "show --at latest --keys-only"), "b\n");
}

#[tokio::test]
async fn latest_is_of_the_cluster_that_was_recorded_last() {
    let (mut member, recorder) = recorded().await;
    shows(&recorder, "to 4,").await;
    let (own, latest) = (member.data_dir(), "show --at latest a/z");
    member.kill();
    member.more("--data-dir", &own.with_extension("other").to_string_lossy());
    member.more("--initial-cluster-token", "other");
    member.run("").await;
    member.put("a/z", "other").await.unwrap();
    let from = recorder.data_dir();
    recorder.until("the other", async || history(&from, latest) == "a/z other\n").await;
    let command = format!("history {latest} --from {}", from.display());
    rusd(command.split(' '), &[]).expect(0, "add --branch 1");

    member.kill();
    member.more("--data-dir", &own.to_string_lossy());
    member.run("").await;
    recorder.until("the first", async || history(&from, latest) == "a/z first\n").await;
    // A new stretch takes no number that is in use.
    member.kill();
    member.wipe();
    member.run("").await;
    shows(&recorder, "branch 3 of cluster").await;
}

/// Whether authentication is on in the file that `save` writes, and its number of users.
fn saved_auth(recorder: &Member, point: &str) -> Option<(bool, usize)> {
    let path = recorder.data_dir().with_extension("db");
    let printed = history(&recorder.data_dir(), &format!("save {} {point}", path.display()));
    let file = Bytes::from(std::fs::read(&path).ok().filter(|_| printed.contains("Saved"))?);
    let is_on = |(key, value): &(Bytes, Bytes)| key == "authEnabled" && value[..] == [1];
    Some((rows(&file, "auth").iter().any(is_on), rows(&file, "authUsers").len()))
}

#[tokio::test]
async fn saved_files_follow_changes_of_authentication() {
    let member = single_with(QUICK, "").await;
    let mut recorder = recorder(&member);
    recorder.more("--user", "root:root's password");
    recorder.start("");
    recorder.logged("took a snapshot").await;
    let open = member.put("open", "v").await.unwrap();
    // The recorder confirms the users after that put, and then leaves an idle cluster alone.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let index = member.status().await.raft_index;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(member.status().await.raft_index, index);

    enable(&member).await;
    let root = log_in(&member, "root").await.unwrap();
    let put = rpc::PutRequest { key: "secret".into(), ..Default::default() };
    let secret = member.kv().put(with_token(&root, put.clone())).await.unwrap().into_inner();
    member.kv().put(with_token(&root, put)).await.unwrap();
    let becomes = async |point: &str, expected| {
        recorder.until(point, async || saved_auth(&recorder, point) == Some(expected)).await;
    };
    becomes("--at latest", (true, 2)).await;
    becomes(&format!("--revision {}", secret.header.unwrap().revision), (true, 2)).await;
    becomes(&format!("--revision {open}"), (false, 0)).await;

    let delete = rpc::AuthUserDeleteRequest { name: "u".into() };
    member.auth().user_delete(with_token(&root, delete)).await.unwrap();
    becomes("--at latest", (true, 1)).await;
    member.auth().auth_disable(with_token(&root, rpc::AuthDisableRequest {})).await.unwrap();
    becomes("--at latest", (false, 1)).await;
}

#[tokio::test]
async fn authentication_is_saved_although_no_snapshot_has_it() {
    let mut member = single_with(QUICK, "").await;
    enable(&member).await;
    let root = log_in(&member, "root").await.unwrap();
    member.auth().auth_disable(with_token(&root, rpc::AuthDisableRequest {})).await.unwrap();
    let mut recorder = recorder(&member);
    recorder.more("--user", "root:root's password");
    recorder.start("");
    recorder.logged("took a snapshot").await;
    member.restart("snap-save=return").await;
    member.auth().auth_enable(rpc::AuthEnableRequest {}).await.unwrap();
    recorder.until("on", async || saved_auth(&recorder, "--at latest") == Some((true, 2))).await;
    assert_eq!(recorder.log().matches("took a snapshot").count(), 1);
}
