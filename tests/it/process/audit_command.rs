//! `rusd audit`, on the logs of members and on damaged ones.

use super::command::{Finished, rusd};
use super::daemon::{members, start};
use flate2::write::GzEncoder;
use rusd::pb::etcdserverpb as rpc;
use serde_json::{Value, json};
use std::fs;
use std::io::Write as _;
use std::path::Path;

fn audit(path: &Path, flags: &str) -> Finished {
    rusd(["audit", path.to_str().unwrap()].into_iter().chain(flags.split_whitespace()), &[])
}

/// One field of each printed line. A possible match has a question mark.
fn column(path: &Path, flags: &str, field: &str) -> String {
    let output = audit(path, &format!("-w json {flags}"));
    let lines = output.expect(0, "").text.lines().filter(|line| line.starts_with('{'));
    let cells = lines.map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        let mark = if line["possible_match"] == true { "?" } else { "" };
        format!("{}{mark}", line[field].as_str().unwrap_or("-"))
    });
    Vec::from_iter(cells).join(" ")
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Default::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn put_line(minute: u32, user: &str) -> String {
    let (time, keys) =
        (format!("2026-01-01T10:{minute:02}:00Z"), [json!({"op": "put", "key": "k"})]);
    let line = json!({"time": time, "user": user, "method": "Put", "result": "ok", "keys": keys});
    format!("{line}\n")
}

#[tokio::test]
async fn audit_finds_deletions_by_range_and_by_lease_on_any_member() {
    let (dir, mut all) = (tempfile::tempdir().unwrap(), members(2, &["--max-txn-ops=2000"]));
    for member in &mut all {
        member.more("--audit-log", dir.path().join(&member.name).to_str().unwrap());
    }
    let all = start(all, "").await;
    let long = format!("/long/{}", "k".repeat(2000));
    for key in [&b"/a/1"[..], b"/a0", b"/a/\xff", long.as_bytes()] {
        all[0].put(key.to_vec(), "").await.unwrap();
    }
    for (key, end) in [("/a/", "/a0"), ("/a/1", ""), ("/b", "/a"), ("/l", "\0")] {
        let (key, range_end) = (key.into(), end.into());
        let request = rpc::DeleteRangeRequest { key, range_end, prev_kv: false };
        all[1].kv().delete_range(request).await.unwrap();
    }
    all[0].grant(1, 3).await;
    let puts = (0..1002).map(|number| {
        let key = format!("/e/{number:04}").into();
        let put = rpc::PutRequest { key, lease: 1, ..Default::default() };
        rpc::RequestOp { request: Some(rpc::request_op::Request::RequestPut(put)) }
    });
    all[0].kv().txn(rpc::TxnRequest { success: puts.collect(), ..<_>::default() }).await.unwrap();
    let methods = |flags: &str| column(dir.path(), flags, "method");
    all[0].until("expired", async || methods("--key /e/0007") == "Txn LeaseExpire").await;

    assert_eq!(methods("--key /a/1"), "Put DeleteRange DeleteRange");
    assert_eq!(methods("--key /a/1 --deletions"), "DeleteRange");
    assert_eq!(methods("--key /a0"), "Put");
    assert_eq!(methods("--key /a/\\xff"), "Put DeleteRange");
    assert_eq!(methods("--prefix /a/deeper/"), "DeleteRange");
    assert_eq!(methods("--key /e/1001"), "Txn LeaseExpire?");
    assert_eq!(methods(&format!("--key {long}")), "Put? DeleteRange LeaseExpire?");
    audit(dir.path(), "--key /a/1").expect(0, "delete /a/*, 2 deleted");
    audit(dir.path(), "--result denied").expect(0, "No line matches. Searched 2 files");
}

#[tokio::test]
async fn audit_marks_a_transaction_whose_comparison_failed() {
    let (log, mut all) = (tempfile::tempdir().unwrap(), members(1, &[]));
    all[0].more("--audit-log", log.path().join("audit.log").to_str().unwrap());
    let all = start(all, "").await;
    let put = rpc::PutRequest { key: "k".into(), ..Default::default() };
    let is_absent = rpc::Compare {
        key: "k".into(),
        target_union: Some(rpc::compare::TargetUnion::Version(0)),
        ..Default::default()
    };
    let success = vec![rpc::RequestOp { request: Some(rpc::request_op::Request::RequestPut(put)) }];
    let create = rpc::TxnRequest { compare: vec![is_absent], success, failure: Vec::new() };
    for succeeds in [true, false] {
        assert_eq!(all[0].kv().txn(create.clone()).await.unwrap().get_ref().succeeded, succeeds);
    }
    all[0].until("logged", async || column(log.path(), "--result ok", "method") == "Txn Txn").await;
    let text = audit(log.path(), "").text;
    assert_eq!([" ok ", " compare-failed "].map(|it| text.matches(it).count()), [1, 1], "{text}");
    assert_eq!(column(log.path(), "--result compare-failed", "method"), "Txn");
}

#[test]
fn audit_merges_rotated_files_and_reports_gaps() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
    let gap = "{\"time\":\"2026-01-01T10:20:00Z\",\"dropped\":7}\n";
    write("m1.log", format!("{}{gap}{}", put_line(10, "d"), put_line(30, "e")).as_bytes());
    write("m1.log.1.gz", &gzip(&put_line(1, "a")));
    write("m1-2026-01-01T10-04-00.000.log", put_line(3, "c").as_bytes());
    write("m1-2026-01-01T10-04-00.000.log.gz", &gzip(&put_line(3, "c")));
    write("m2.log", format!("[pod/etcd-2] {}", put_line(2, "b")).as_bytes());

    assert_eq!(column(&dir.path().join("m1.log"), "", "user"), "a c d - e");
    let users = |flags| column(dir.path(), flags, "user");
    assert_eq!(users(""), "a b c d - e");
    assert_eq!(users("--user b --user e"), "b - e");
    assert_eq!(users("--since 2026-01-01T10:02:00Z --until 2026-01-01T11:03:00+01:00"), "b c");
    assert_eq!(users("--since 2026-01-01T10:12:00Z --until 2026-01-01T10:13:00Z"), "-");
    audit(dir.path(), "--key other").expect(0, "m1.log since 2026-01-01T10:10:00");
}

#[test]
fn audit_reports_damaged_files_and_invalid_options() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    audit(&path, "").expect(1, "no such file");
    let with = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        audit(&path, "")
    };
    let line = put_line(1, "\x1b[2J");
    let torn = format!("{}{line}{}", &line[..30], &line[..30]);
    with(torn.as_bytes()).expect(0, "foreign lines: 2").expect(0, "\\x1b[2J");
    let compressed = gzip(&line);
    with(&compressed[..compressed.len() - 4]).expect(1, "put k");
    with(b"\x28\xb5\x2f\xfd").expect(1, "zstdcat");
    with(&vec![0xff; 3 << 20]).expect(1, "no file is an audit log");
    with(b"").expect(0, "no audit lines");
    audit("/dev/zero".as_ref(), "").expect(1, "not a file");
    audit(&path, "--since soon").expect(1, "is not a time");
    audit(&path, "--result bad").expect(1, "ok, denied");
    audit(&path, "--key=").expect(1, "--key is empty");
}
