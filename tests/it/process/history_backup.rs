//! `rusd history` as a backup: encryption, `verify`, metrics, and the founding of a new cluster.

use super::command::{Finished, rusd};
use super::daemon::{Member, members, recorder, single};
use rusd::pb::etcdserverpb as rpc;
use std::path::Path;

/// The key of `testdata/history-2`, and its public key.
const IDENTITY: &str =
    concat!("--identity=", env!("CARGO_MANIFEST_DIR"), "/testdata/history-2.key");
const RECIPIENT: &str = "age12fdq4l6u7a2xg2arlg85xqmvldn4qlz8leqc0wvekfgqrsfecexsjs6y6r";

fn history(from: &Path, words: &str) -> Finished {
    let from = format!("--from={}", from.display());
    rusd(["history"].into_iter().chain(words.split(' ')).chain([&*from]), &[])
}

/// A member with the key `secret/name` at revision 3, and its recorder, which encrypts and serves
/// metrics on its own client port.
async fn recorded() -> (Member, Member) {
    let member = single("").await;
    member.put("secret/name", "first password").await.unwrap();
    let mut recorder = recorder(&member);
    recorder.more("--recipient", RECIPIENT);
    recorder.more("--listen-metrics-urls", &format!("http://127.0.0.1:{}", recorder.client_port));
    recorder.start("");
    recorder.logged("the history has a snapshot").await;
    member.put("secret/name", "second password").await.unwrap();
    recorder.measures("rusd_history_revision ", "3").await;
    (member, recorder)
}

fn has_text(path: &Path, text: &str) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_text(&entry.path(), text)),
        Err(_) => std::fs::read(path).unwrap().windows(text.len()).any(|it| it == text.as_bytes()),
    }
}

/// It was recorded from etcd 3.5.17, and must never be replaced.
#[test]
fn second_format_is_read() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/history-2");
    history(&sample, "show --verify").expect(0, "revisions 2 to 4,");
    history(&sample, "show --at latest").expect(1, "is encrypted");
    let long = "x".repeat(200);
    history(&sample, &format!("show --before-delete a {IDENTITY}"))
        .expect(0, &format!("a 1\nb {long}\n"));
}

#[tokio::test]
async fn encrypted_history_resumes_without_an_identity_and_stays_encrypted() {
    let (member, mut recorder) = recorded().await;
    recorder.kill();
    member.put("secret/name", "third password").await.unwrap();
    recorder.start("");
    recorder
        .until("two snapshots", async || recorder.log().matches("took a snapshot").count() == 2)
        .await;
    recorder.kill();
    let from = recorder.data_dir();
    assert!(!has_text(&from, "secret/") && !has_text(&from, "password"));
    history(&from, &format!("show --revision 3 {IDENTITY}")).expect(0, "second password");
    history(&from, &format!("show --at latest {IDENTITY}")).expect(0, "third password");

    // Whichever file of the newer snapshot is lost, the older one stands in.
    let snapshots = std::fs::read_dir(from.join("stretches/000001/bases")).unwrap();
    let newer = snapshots.flatten().map(|entry| entry.path()).max().unwrap();
    let (aside, saved) = (from.with_extension("aside"), from.with_extension("db"));
    for file in Vec::from_iter(std::fs::read_dir(newer).unwrap().flatten().map(|it| it.path())) {
        std::fs::rename(&file, &aside).unwrap();
        history(&from, &format!("save --at latest {} {IDENTITY}", saved.display()))
            .expect(0, "revision 4 of");
        assert!(has_text(&saved, "third password"));
        std::fs::rename(&aside, &file).unwrap();
    }
    recorder.less("--recipient");
    recorder.fails("is encrypted, so its recorder needs --recipient").await;
}

#[tokio::test]
async fn verify_succeeds_only_if_every_key_equals_the_clusters() {
    let (mut member, mut recorder) = recorded().await;
    let last = member.put_all((0..120).map(|key| (format!("k{key}"), vec![1; 10]))).await;
    recorder.measures("rusd_history_revision ", &last.to_string()).await;
    recorder.kill();
    let (from, endpoint) = (recorder.data_dir(), format!("127.0.0.1:{}", member.client_port));
    let verify =
        |flags: &str| history(&from, &format!("verify --endpoints {endpoint} {IDENTITY}{flags}"));
    let newer = member.put("later", "v").await.unwrap();
    verify("").expect(0, "keys: 121").expect(0, "newer revisions in the cluster: 1");
    verify(" -w json").expect(0, r#"{"equal":true"#).expect(0, "rebuild_seconds");
    member.compact(newer).await;
    verify(" --revision 3").expect(1, "has compacted revision 3");

    // The same cluster ID and revisions, with other contents.
    member.kill();
    member.wipe();
    member.run("").await;
    verify("").expect(1, "it was restored");
    member.put("stranger", "v").await.unwrap();
    member.put("secret/name", "second password").await.unwrap();
    verify(" --revision 3").expect(1, "differs: secret/name\nonly in the cluster: stranger\n");
    verify(" --revision 2").expect(1, "only in the history: secret/name");
}

#[tokio::test]
async fn metrics_show_lag_errors_and_gaps() {
    let (mut member, mut recorder) = recorded().await;
    let value = async |recorder: &Member, name: &str| -> f64 {
        recorder
            .metric(&format!("rusd_history_{name} "))
            .await
            .map_or(-1.0, |it| it.parse().unwrap())
    };
    assert!(value(&recorder, "last_snapshot_timestamp_seconds").await > 1e9);
    assert_eq!(value(&recorder, "gaps").await, 0.0);
    member.kill();
    recorder.until("lag", async || value(&recorder, "lag_seconds").await > 2.5).await;
    assert!(value(&recorder, r#"errors_total{operation="watch"}"#).await > 0.0);
    recorder.kill();
    member.run("").await;
    member.put("missed", "v").await.unwrap();
    member.compact(member.put("k", "v").await.unwrap()).await;
    recorder.start("");
    recorder.measures("rusd_history_gaps ", "1").await;
    assert!(value(&recorder, "last_gap_timestamp_seconds").await > 1e9);
    recorder.until("no lag", async || value(&recorder, "lag_seconds").await < 1.5).await;
}

#[tokio::test]
async fn bootstrap_saves_a_bumped_file_only_for_an_empty_founder() {
    let (lost, recorder) = recorded().await;
    let (mut founder, file) = (members(1, &[]).remove(0), recorder.data_dir().with_extension("db"));
    let bootstrap = |from: &Path, founder: &str, data_dir: &Path| {
        let (data_dir, file) = (data_dir.display(), file.display());
        let flags = format!("--founder={founder} --name a --data-dir {data_dir} {IDENTITY}");
        history(from, &format!("bootstrap --at latest {flags} {file}"))
    };
    let (nowhere, empty) = (Path::new("no/such"), founder.data_dir());
    bootstrap(nowhere, "", &empty).expect(0, "no cluster is being founded");
    bootstrap(nowhere, "b", &empty).expect(0, "b founds the cluster");
    bootstrap(nowhere, "a", &lost.data_dir()).expect(0, "has a member's data");
    bootstrap(nowhere, "a", &empty).expect(1, "does not exist");
    assert!(!file.exists());
    bootstrap(&recorder.data_dir(), "a", &empty).expect(0, "raised to 1000000003");

    founder.more("--self-join", "create");
    founder.more("--self-join-snapshot", file.to_str().unwrap());
    founder.run("").await;
    let read = |revision| rpc::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        ..Default::default()
    };
    let all = founder.kv().range(read(0)).await.unwrap().into_inner();
    assert_eq!((all.count, all.header.unwrap().revision), (1, 1_000_000_003));
    assert!(founder.kv().range(read(3)).await.unwrap_err().message().contains("compacted"));
}
