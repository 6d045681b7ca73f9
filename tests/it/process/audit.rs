//! The audit log: its lines, its rotation, and outputs that block or fail.

use super::auth::{QUICK, enable, log_in, with_token};
use super::command::rusd;
use super::daemon::{Member, cluster, free_port, leader, members, single_with, start};
use super::stats::{http, watch_requests};
use rpc::request_op::Request as Op;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::v3electionpb::LeaderRequest;
use rusd::pb::v3lockpb::{LockRequest, UnlockRequest};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

const DROPPED: &str = "rusd_audit_lines_dropped_total";

struct AuditFile(TempDir);

impl AuditFile {
    fn new() -> AuditFile {
        AuditFile(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("audit.log")
    }

    fn flag(&self) -> String {
        format!("--audit-log={}", self.path().display())
    }

    async fn member(&self, flags: &[&str], failpoints: &str) -> Member {
        single_with(&[&[self.flag().as_str()], flags].concat(), failpoints).await
    }

    fn text(&self) -> String {
        std::fs::read_to_string(self.path()).unwrap()
    }

    fn denied_methods(&self) -> String {
        let lines = self.lines();
        let denied = lines.iter().filter(|line| line["result"] == "denied");
        Vec::from_iter(denied.filter_map(|line| line["method"].as_str())).join(" ")
    }

    /// The lines without their time and address, which must be there.
    fn lines(&self) -> Vec<Value> {
        let parse = |line: &str| {
            let mut line: serde_json::Map<_, _> = serde_json::from_str(line).unwrap();
            assert!(line.remove("time").unwrap().as_str().unwrap().ends_with('Z'));
            if line["method"] != "LeaseExpire" {
                assert!(
                    line.remove("address").unwrap().as_str().unwrap().starts_with("127.0.0.1:")
                );
            }
            Value::Object(line)
        };
        self.text().lines().map(parse).collect()
    }
}

fn put(key: &'static str) -> rpc::PutRequest {
    rpc::PutRequest { key: key.into(), value: "classified".into(), ..Default::default() }
}

fn delete(key: &'static str, range_end: &'static str) -> rpc::DeleteRangeRequest {
    rpc::DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: true }
}

/// Writes one line of about 100 KiB.
async fn write_long_line(member: &Member) {
    member.put_all((0..100).map(|n| (format!("{n:01000}"), vec![]))).await;
}

#[tokio::test]
async fn audit_log_has_each_write_with_its_keys_and_revision() {
    let file = AuditFile::new();
    let mut member = file.member(&["--enable-v2"], "").await;
    member.kv().put(put("a/1")).await.unwrap();
    member.put(&b"\xff\x1b[2J\n\"\xc2\x9b"[..], "classified").await.unwrap();
    let ops = |op| vec![rpc::RequestOp { request: Some(op) }];
    let nested = rpc::TxnRequest {
        success: ops(Op::RequestDeleteRange(delete("a/", "a0"))),
        failure: ops(Op::RequestPut(put("skipped"))),
        compare: Vec::new(),
    };
    let txn = rpc::TxnRequest { success: ops(Op::RequestTxn(nested)), ..Default::default() };
    member.kv().txn(txn).await.unwrap();
    member.kv().put(rpc::PutRequest { lease: 7, ..put("b") }).await.unwrap_err();
    // The key is "json".
    http(member.client_port, "POST /v3/kv/put", r#"{"key":"anNvbg=="}"#).await;
    http(member.client_port, "PUT /v2/keys/old?value=classified", "").await;
    member.compact(2).await;
    member.grant(16, 600).await;
    let lock = member.lock().lock(LockRequest { name: "l".into(), lease: 16 }).await.unwrap();
    member.lock().unlock(UnlockRequest { key: lock.into_inner().key }).await.unwrap();
    member.stop().await;

    let key = |op, key| json!([{"op": op, "key": key}]);
    let odd = json!([{"op": "put", "key": "\u{fffd}\x1b[2J\n\"\u{9b}",
        "key_hex": "ff1b5b324a0a22c29b"}]);
    let lease = "0000000000000010";
    let want = [
        json!({"method": "Put", "result": "ok", "revision": 2, "keys": key("put", "a/1")}),
        json!({"method": "Put", "result": "ok", "revision": 3, "keys": odd}),
        json!({"method": "Txn", "result": "ok", "revision": 4, "succeeded": true, "deleted": 1,
            "keys": [{"op": "delete", "key": "a/", "range_end": "a0"}]}),
        json!({"method": "Put", "result": "failed", "lease": "0000000000000007",
            "error": "etcdserver: requested lease not found", "keys": key("put", "b")}),
        json!({"method": "Put", "result": "ok", "revision": 5, "keys": key("put", "json")}),
        json!({"method": "v2 PUT", "result": "ok", "target": "/v2/keys/old"}),
        json!({"method": "Compact", "result": "ok", "target": "revision 2"}),
        json!({"method": "LeaseGrant", "result": "ok", "revision": 5, "lease": lease}),
        json!({"method": "Lock", "result": "ok", "revision": 6, "succeeded": true, "lease": lease,
            "keys": [{"op": "put", "key": "l/10"},
                {"op": "range", "key": "l/", "range_end": "l0"}]}),
        json!({"method": "Unlock", "result": "ok", "revision": 7, "deleted": 1,
            "keys": key("delete", "l/10")}),
    ];
    assert_eq!(file.lines(), want);
    assert!(!file.text().contains(|c: char| c.is_control() && c != '\n'));
    assert_eq!(std::fs::metadata(file.path()).unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn audit_log_has_denied_and_administrative_calls_without_secrets() {
    let file = AuditFile::new();
    let mut member = file.member(&[QUICK, &["--audit-log-exclude-prefixes=z"]].concat(), "").await;
    enable(&member).await;
    let token = log_in(&member, "u").await.unwrap();
    let guess = rpc::AuthenticateRequest { name: "root".into(), password: "a guess".into() };
    member.auth().authenticate(guess).await.unwrap_err();
    member.kv().put(with_token(&token, put("a"))).await.unwrap();
    member.kv().put(with_token(&token, put("z"))).await.unwrap_err();
    let range = rpc::RangeRequest { key: "z".into(), ..Default::default() };
    member.kv().range(with_token(&token, range)).await.unwrap_err();
    let watch = member.watch().watch(with_token(&token, watch_requests("z", ""))).await;
    assert!(watch.unwrap().into_inner().message().await.unwrap().unwrap().canceled);
    let defragment = with_token(&token, rpc::DefragmentRequest {});
    member.maintenance().defragment(defragment).await.unwrap_err();
    member.kv().delete_range(with_token("forged.1", delete("a", ""))).await.unwrap_err();
    member.stop().await;

    let summary = |line: &Value| {
        let fields = ["/user", "/method", "/target", "/keys/0/key", "/result"];
        let fields = fields.iter().filter_map(|field| line.pointer(field)?.as_str());
        fields.collect::<Vec<_>>().join(" ")
    };
    let want = [
        "UserAdd user root ok",
        "UserAdd user u ok",
        "RoleAdd role root ok",
        "RoleAdd role r ok",
        r#"RoleGrantPermission role r READWRITE key "a" range_end "a\x7f" ok"#,
        "UserGrantRole user root role root ok",
        "UserGrantRole user u role r ok",
        "AuthEnable ok",
        "Authenticate user u ok",
        "Authenticate user root denied",
        "u Put a ok",
        "u Put z denied",
        "u Range z denied",
        "u Watch z denied",
        "u Defragment denied",
        "DeleteRange a denied",
    ];
    assert_eq!(file.lines().iter().map(summary).collect::<Vec<_>>(), want);
    for secret in ["'s password", "$2", "a guess", "classified", "forged", &token] {
        assert!(!file.text().contains(secret), "{secret}");
    }
}

#[tokio::test]
async fn audit_log_has_denied_streams_and_logins_without_a_password() {
    let file = AuditFile::new();
    let mut member = file.member(QUICK, "").await;
    let options = Some(rusd::pb::authpb::UserAddOptions { no_password: true });
    let add = rpc::AuthUserAddRequest { name: "cert".into(), options, ..Default::default() };
    member.auth().user_add(add).await.unwrap();
    enable(&member).await;
    log_in(&member, "cert").await.unwrap_err();
    let (root, user) =
        (log_in(&member, "root").await.unwrap(), log_in(&member, "u").await.unwrap());

    // As in etcd, this stream ends without an error.
    let observe = with_token(&user, LeaderRequest { name: "z".into() });
    let mut leaders = member.election().observe(observe).await.unwrap().into_inner();
    assert_eq!(leaders.message().await.unwrap(), None);
    let watch = member.watch().watch(with_token(&user, watch_requests("a", ""))).await;
    let mut watch = watch.unwrap().into_inner();
    assert!(!watch.message().await.unwrap().unwrap().canceled);
    let delete = rpc::AuthRoleDeleteRequest { role: "r".into() };
    member.auth().role_delete(with_token(&root, delete)).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().canceled);
    for path in ["kv/range", "lease/keepalive", "maintenance/snapshot", "election/observe"] {
        http(member.client_port, &format!("POST /v3/{path}"), r#"{"key":"eg=="}"#).await;
    }
    member.stop().await;
    assert_eq!(
        file.denied_methods(),
        "Authenticate Observe Watch Range LeaseKeepAlive Snapshot Observe"
    );
}

#[tokio::test]
async fn audit_log_has_calls_denied_for_their_certificate() {
    let (file, port) = (AuditFile::new(), free_port());
    let path = |name: &str| file.0.path().join(name).display().to_string();
    let (cert, key, url) = (path("crt"), path("key"), format!("https://127.0.0.1:{port}"));
    // Its common name is no user's.
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&cert, pair.cert.pem()).unwrap();
    std::fs::write(&key, pair.signing_key.serialize_pem()).unwrap();
    let tls = ["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &cert];
    let flags = [&file.flag(), "--client-cert-auth"];
    let mut member = members(1, &[QUICK, &tls, &flags].concat()).remove(0);
    member.more("--listen-client-urls", &format!("{url},http://127.0.0.1:{}", member.client_port));
    member.more("--advertise-client-urls", &url);
    member.run("").await;
    enable(&member).await;

    let tls = ["--cacert", &cert, "--cert", &cert, "--key", &key];
    let put = ["--noproxy", "*", "-d", "{}", &format!("{url}/v3/kv/put")];
    let response = std::process::Command::new("curl").args(tls).args(put).output().unwrap();
    assert!(response.stdout.starts_with(b"CommonName"), "{response:?}");
    rusd([&["du", "--endpoints", &url][..], &tls].concat(), &[]).expect(1, "not found");
    member.stop().await;
    assert_eq!(file.denied_methods(), "Put Snapshot");
}

#[tokio::test]
async fn audit_log_includes_reads_and_excludes_prefixes() {
    let file = AuditFile::new();
    let flags = ["--audit-log-reads", "--audit-log-exclude-prefixes=ready, events/"];
    let mut member = file.member(&flags, "").await;
    member.kv().put(put("events/1")).await.unwrap();
    member.kv().delete_range(delete("events/", "events0")).await.unwrap();
    member.kv().delete_range(delete("events/", "z")).await.unwrap();
    member.kv().range(rpc::RangeRequest { key: "a".into(), ..Default::default() }).await.unwrap();
    member.stop().await;
    let keys: Vec<Value> = file.lines().iter().map(|line| line["keys"][0].clone()).collect();
    let wide = json!({"op": "delete", "key": "events/", "range_end": "z"});
    assert_eq!(keys, [wide, json!({"op": "range", "key": "a"})]);
}

#[tokio::test]
async fn audit_lines_come_from_the_called_member_and_expiries_from_the_leader() {
    let (files, mut members) = ([(); 3].map(|()| AuditFile::new()), members(3, &[]));
    for (member, file) in members.iter_mut().zip(&files) {
        member.more("--audit-log", file.path().to_str().unwrap());
    }
    let members = start(members, "").await;
    let leader = leader(&members, &[0, 1, 2]).await;
    let (called, other) = ((leader + 1) % 3, (leader + 2) % 3);
    members[called].grant(1, 3).await;
    members[called].kv().put(rpc::PutRequest { lease: 1, ..put("brief") }).await.unwrap();
    members[leader].until("expired", async || files[leader].text().ends_with('\n')).await;
    let expiry = json!({"method": "LeaseExpire", "result": "ok", "revision": 3, "deleted": 1,
        "lease": "0000000000000001", "keys": [{"op": "delete", "key": "brief"}]});
    assert_eq!(files[leader].lines(), [expiry]);
    assert_eq!((files[called].lines().len(), files[other].lines().len()), (2, 0));
}

#[tokio::test]
async fn audit_log_has_the_real_result_of_a_write_whose_client_left() {
    let file = AuditFile::new();
    let member = file.member(&[], "wal-sync=sleep(700)").await;
    let (mut kv, patience) = (member.kv(), Duration::from_millis(300));
    assert!(tokio::time::timeout(patience, kv.put(put("late"))).await.is_err());
    member.until("audited", async || file.text().ends_with('\n')).await;
    let keys = json!([{"op": "put", "key": "late"}]);
    assert_eq!(
        file.lines(),
        [json!({"method": "Put", "result": "ok", "revision": 2, "keys": keys})]
    );
}

#[tokio::test]
async fn audit_result_is_unknown_when_a_proposal_times_out() {
    let (file, mut members) = (AuditFile::new(), cluster(2, "").await);
    members[0].more("--audit-log", file.path().to_str().unwrap());
    members[0].restart("").await;
    members[1].kill();
    members[0].kv().put(put("lost")).await.unwrap_err();
    members[0].until("audited", async || file.text().ends_with('\n')).await;
    let [line] = &file.lines()[..] else { panic!("{}", file.text()) };
    assert_eq!((&line["result"], &line["keys"][0]["key"]), (&json!("unknown"), &json!("lost")));
}

#[tokio::test]
async fn audit_log_rotates_between_lines() {
    let file = AuditFile::new();
    let mut member = file.member(&[r#"--audit-log-rotation-config-json={"maxsize":1}"#], "").await;
    for _ in 0..25 {
        write_long_line(&member).await;
    }
    member.stop().await;
    let mut lines = 0;
    for entry in std::fs::read_dir(file.0.path()).unwrap().map(Result::unwrap) {
        let found = entry.metadata().unwrap();
        assert!(found.len() <= 1 << 20 && found.permissions().mode() & 0o777 == 0o600);
        let text = std::fs::read_to_string(entry.path()).unwrap();
        lines += text.lines().filter(|line| serde_json::from_str::<Value>(line).is_ok()).count();
    }
    assert_eq!(lines, 25);
}

#[tokio::test]
async fn logs_follow_their_paths_when_the_files_are_moved_or_removed() {
    for rotates in [false, true] {
        let file = AuditFile::new();
        let server_log = file.0.path().join("server.log");
        let output = format!("--log-outputs={}", server_log.display());
        let rotation = format!("--enable-log-rotation={rotates}");
        let mut member = file.member(&[&output, &rotation], "").await;
        std::fs::rename(file.path(), file.0.path().join("audit.log.1")).unwrap();
        std::fs::write(file.path(), "").unwrap();
        std::fs::remove_file(&server_log).unwrap();
        member.kv().put(put("after")).await.unwrap();
        member.stop().await;
        assert!(file.text().contains(r#""key":"after""#));
        assert!(std::fs::read_to_string(server_log).unwrap().contains("received signal"));
    }
}

#[tokio::test]
async fn audit_log_goes_to_a_standard_stream_by_its_usual_names() {
    for name in ["stdout", "-", "stderr", "/dev/stdout"] {
        let mut member = single_with(&[&format!("--audit-log={name}")], "").await;
        member.kv().put(put("audited")).await.unwrap();
        member.stop().await;
        assert!(member.log().contains(r#""key":"audited""#), "{name}");
    }
}

#[tokio::test]
async fn audit_log_in_an_unread_fifo_blocks_nothing_and_marks_its_gap() {
    let file = AuditFile::new();
    nix::unistd::mkfifo(&file.path(), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let mut member = file.member(&[], "").await;
    for _ in 0..60 {
        write_long_line(&member).await;
    }
    let dropped: usize = member.metric(DROPPED).await.unwrap().parse().unwrap();
    assert!(dropped > 0);

    let mut lines = BufReader::new(std::fs::File::open(file.path()).unwrap()).lines();
    let gap: Value = serde_json::from_str(&lines.nth(60 - dropped).unwrap().unwrap()).unwrap();
    assert_eq!(gap["dropped"], dropped);
    member.kv().put(put("after")).await.unwrap();
    assert!(lines.next().unwrap().unwrap().contains(r#""key":"after""#));
    // More than the FIFO holds.
    write_long_line(&member).await;
    member.stop().await;
}

#[tokio::test]
async fn audit_log_on_a_full_device_counts_its_lines_as_dropped() {
    let mut member = single_with(&["--audit-log=/dev/full"], "").await;
    for key in ["a", "b", "c"] {
        member.kv().put(put(key)).await.unwrap();
    }
    member.measures(DROPPED, "3").await;
    member.stop().await;
    assert_eq!(member.log().matches("failed to write the audit log").count(), 1);
}

#[tokio::test]
async fn audit_flags_are_checked_at_startup() {
    let file = AuditFile::new();
    let directory = format!("--audit-log={}", file.0.path().display());
    for (flags, why) in [
        (&[directory.as_str()][..], "failed to open the audit log"),
        (&["--audit-log-reads"], "need --audit-log"),
        (&[&file.flag(), "--audit-log-rotation-config-json=1"], "invalid --audit-log-rotation"),
    ] {
        members(1, flags).remove(0).fails(why).await;
    }
}
