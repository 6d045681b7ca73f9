//! What a member says of its settings when it starts.

use super::daemon::{Member, single_with};
use serde_json::{Value, json};

/// The lines with which its lives began, without what every line has.
fn lines(member: &Member) -> Vec<Value> {
    let log = member.log();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut lines: Vec<Value> =
        lines.filter(|line| line["msg"] == "starting an etcd server").collect();
    for line in &mut lines {
        let fields = line.as_object_mut().unwrap();
        // Who wrote it, and where it runs.
        for name in ["level", "ts", "caller", "msg", "git-sha", "go-version"] {
            assert!(fields.shift_remove(name).is_some(), "{name}");
        }
    }
    lines
}

#[tokio::test]
async fn the_log_begins_with_all_settings() {
    let flags = [
        "--experimental-snapshot-catchup-entries=1000",
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=2000",
        "--heartbeat-interval=50",
        "--election-timeout=1500",
        "--cors=http://b:1,http://a:1",
        "--initial-cluster-token=t",
    ];
    let mut member = single_with(&flags, "").await;
    member.logged("starting an etcd server").await;
    member.restart("").await;
    member.until("two starts in the log", async || lines(&member).len() >= 2).await;
    let dir = member.data_dir().display().to_string();
    let client = format!("http://127.0.0.1:{}", member.client_port);
    let cpus = std::thread::available_parallelism().unwrap().get();
    let arch = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let want = |existed: bool| {
        let fields = [
            ("etcd-version", json!("3.5.17")),
            ("go-os", json!("linux")),
            ("go-arch", json!(arch)),
            ("max-cpu-set", json!(cpus)),
            ("max-cpu-available", json!(cpus)),
            ("member-initialized", json!(existed)),
            ("name", json!("m0")),
            ("data-dir", json!(dir)),
            ("wal-dir", json!("")),
            ("wal-dir-dedicated", json!("")),
            ("member-dir", json!(format!("{dir}/member"))),
            ("force-new-cluster", json!(false)),
            ("heartbeat-interval", json!("50ms")),
            ("election-timeout", json!("1.5s")),
            ("initial-election-tick-advance", json!(true)),
            ("snapshot-count", json!(100_000)),
            ("max-wals", json!(5)),
            ("max-snapshots", json!(5)),
            ("snapshot-catchup-entries", json!(1000)),
            ("initial-advertise-peer-urls", json!([member.peer_url])),
            ("listen-peer-urls", json!([member.peer_url])),
            ("advertise-client-urls", json!([client])),
            ("listen-client-urls", json!([client])),
            ("listen-metrics-urls", json!([])),
            ("cors", json!(["http://a:1", "http://b:1"])),
            ("host-whitelist", json!(["*"])),
            (
                "initial-cluster",
                json!(if existed { "".into() } else { format!("m0={}", member.peer_url) }),
            ),
            ("initial-cluster-state", json!("new")),
            ("initial-cluster-token", json!(if existed { "" } else { "t" })),
            ("quota-backend-bytes", json!(2_147_483_648u64)),
            ("max-request-bytes", json!(1_572_864)),
            ("max-concurrent-streams", json!(u32::MAX)),
            ("pre-vote", json!(true)),
            ("initial-corrupt-check", json!(false)),
            ("corrupt-check-time-interval", json!("0s")),
            ("compact-check-time-enabled", json!(false)),
            ("compact-check-time-interval", json!("1m0s")),
            ("auto-compaction-mode", json!("revision")),
            ("auto-compaction-retention", json!("2µs")),
            ("auto-compaction-interval", json!("2µs")),
            ("discovery-url", json!("")),
            ("discovery-proxy", json!("")),
            ("downgrade-check-interval", json!("5s")),
        ];
        let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value));
        Value::Object(fields.collect())
    };
    // As texts, since the order counts, too.
    let [first, second] = [false, true].map(|existed| want(existed).to_string());
    let found: Vec<String> = lines(&member).iter().map(ToString::to_string).collect();
    assert_eq!(found, [first, second]);
}

#[tokio::test]
async fn retention_in_a_file_without_a_mode_follows_the_etcd_version() {
    for (version, retention, logged) in [
        ("3.6", "1", r#""auto-compaction-mode":"periodic""#),
        ("3.7", "5m", r#""auto-compaction-mode":"periodic""#),
        ("3.5", "1", "compaction is off"),
        ("3.5", "5m", "unsupported compaction mode"),
    ] {
        let mut member = super::daemon::members(1, &[]).remove(0);
        let (file, peer) = (member.data_dir().with_extension("yaml"), &member.peer_url);
        let (dir, client) = (member.data_dir(), format!("http://127.0.0.1:{}", member.client_port));
        let settings = format!(
            "data-dir: {dir:?}\nlisten-peer-urls: {peer}\nlisten-client-urls: {client}\n\
             advertise-client-urls: {client}\nauto-compaction-retention: '{retention}'\n"
        );
        std::fs::write(&file, settings).unwrap();
        member.more("--config-file", &file.to_string_lossy());
        member.set("RUSD_ETCD_VERSION", version);
        member.start("");
        member.logged(logged).await;
    }
}
