//! Tables of command lines and what becomes of them, where possible against the real etcd.

use std::collections::BTreeSet;
use std::process::{Command as Process, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::flags::{BEYOND, FLAGS, Flag, Kind, help, markdown};
use super::parse::{ServerCommand, parse};
use super::settings::{AutoCompaction, ClusterState, MetricsDetail, TlsVersion, V2Deprecation};
use super::testing::{run, serve};
use super::values::Values;
use rusd_base::release::Release;
use rusd_obs::log::Level;

fn fails(command: ServerCommand) -> (String, i32) {
    match command {
        ServerCommand::Exit { stderr, code } => (stderr, code),
        other => panic!("{other:?}"),
    }
}

/// Code and the line that says why.
fn reason(stderr: &str, code: i32) -> (i32, String) {
    let json: Vec<Value> =
        stderr.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let why = json.iter().rev().find_map(|line| line["error"].as_str());
    let last = json.last().and_then(|line| line["msg"].as_str());
    let first = || stderr.lines().next().unwrap_or_default();
    (code, why.or(last).unwrap_or_else(first).to_string())
}

const ADVERTISE: &str =
    "--advertise-client-urls is required when --listen-client-urls is set explicitly";

/// Flag, a value that it does not take, reason.
const BAD_VALUES: &[(&str, &str, &str)] = &[
    (
        "--listen-client-urls",
        "ftp://a:1",
        "URL scheme must be http, https, unix, or unixs: ftp://a:1",
    ),
    (
        "--listen-client-urls",
        "http://localhost",
        "URL address does not have the form \"host:port\": http://localhost",
    ),
    ("--listen-peer-urls", "http://a:b", "parse \"http://a:b\": invalid port \":b\" after host"),
    ("--grpc-keepalive-timeout", "5x", "parse error"),
    ("--snapshot-count", "abc", "parse error"),
    ("--snapshot-count", "-1", "parse error"),
    ("--snapshot-count", "99999999999999999999", "value out of range"),
    (
        "--max-concurrent-streams",
        "99999999999",
        "strconv.ParseUint: parsing \"99999999999\": value out of range",
    ),
    ("--initial-cluster-state", "weird", "invalid value"),
    ("--v2-deprecation", "foo", "invalid value \"foo\""),
    ("--cors", "foo", "URL scheme must be http, https, unix, or unixs: foo"),
];

/// Words, exit code, reason.
const BAD: &[(&[&str], i32, &str)] = &[
    (&["--listen-client-urls", ""], 1, ADVERTISE),
    (&["--listen-client-urls", "http://localhost:3"], 1, ADVERTISE),
    (&["--listen-peer-urls", "http://foo:1"], 1, "expected IP in URL for binding (http://foo:1)"),
    (
        &["--advertise-client-urls", "http://:1"],
        1,
        "--advertise-client-urls \"http://:1\" must be \"host:port\" (unexpected empty host \
         (http://:1))",
    ),
    (&["--xyz"], 2, "flag provided but not defined: -xyz"),
    (&["---x"], 2, "bad flag syntax: ---x"),
    (&["--=x"], 2, "bad flag syntax: --=x"),
    (&["--name"], 2, "flag needs an argument: -name"),
    (&["foo"], 1, "'foo' is not a valid flag"),
    (&["--name", "x", "foo", "bar"], 1, "'foo' is not a valid flag"),
    (&["--pre-vote", "false"], 1, "'false' is not a valid flag"),
    (&["-name=x", "-force", "a"], 1, "'a' is not a valid flag"),
    (&["--pre-vote=maybe"], 2, "invalid boolean value \"maybe\" for -pre-vote: parse error"),
    (
        &["--election-timeout", "100"],
        1,
        "--election-timeout[100ms] should be at least as 5 times as --heartbeat-interval[100ms]",
    ),
    (
        &["--election-timeout", "60000"],
        1,
        "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
    ),
    (
        &[
            "--experimental-enable-distributed-tracing",
            "--experimental-distributed-tracing-sampling-rate=2000000",
        ],
        1,
        "distributed tracing configurition is not valid: (tracing sampling rate must be less than \
         1000000)",
    ),
    (&["--heartbeat-interval", "0"], 1, "--heartbeat-interval must be >0 (set to 0ms)"),
    (&["--log-level", "weird"], 2, "panic: unrecognized level: \"weird\""),
    (&["--logger=foo"], 1, "unknown logger option \"foo\""),
    (
        &["--enable-log-rotation"],
        1,
        "--log-outputs requires a single file path when --log-rotate-config-json is defined",
    ),
    (
        &["--log-outputs", "default,stderr"],
        1,
        "multi logoutput for \"default\" is not supported yet",
    ),
    (
        &["--discovery", "http://foo", "--initial-cluster", "a=b"],
        1,
        "multiple discovery or bootstrap flags are set. Choose one \
         of \"initial-cluster\", \"discovery\" or \"discovery-srv\"",
    ),
    (&["--auto-compaction-mode=foo"], 1, "unknown auto-compaction-mode \"foo\""),
    (
        &["--auto-compaction-retention=foo"],
        1,
        "error parsing CompactionRetention: time: invalid duration \"foo\"",
    ),
    (
        &["--experimental-compact-hash-check-time", "0s"],
        1,
        "--experimental-compact-hash-check-time must be >0 (set to 0s)",
    ),
    (
        &["--experimental-enable-lease-checkpoint-persist"],
        1,
        "setting experimental-enable-lease-checkpoint-persist requires \
         experimental-enable-lease-checkpoint",
    ),
    (
        &["--tls-min-version", "foo"],
        1,
        "unexpected TLS version \"foo\" (must be one of: TLS1.2, TLS1.3)",
    ),
    (
        &["--tls-min-version", "TLS1.3", "--tls-max-version", "TLS1.2"],
        1,
        "min version (TLS1.3) is greater than max version (TLS1.2)",
    ),
    (
        &["--cipher-suites", "X", "--tls-min-version", "TLS1.3"],
        1,
        "cipher suites cannot be configured when only TLS1.3 is enabled",
    ),
    (
        &["--listen-metrics-urls", "https://localhost:9"],
        1,
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
    ),
    (
        &["--enable-v2", "--v2-deprecation=write-only"],
        1,
        "--enable-v2 and --v2-deprecation=write-only are mutually exclusive",
    ),
    (
        &["--enable-v2", "--experimental-enable-v2v3=/v2"],
        1,
        "--enable-v2 with --experimental-enable-v2v3: this server does not keep keys of the v2 \
         API in the v3 store",
    ),
    (&["--config-file", "/nonexistent"], 1, "open /nonexistent: no such file or directory"),
    (
        &[
            "--listen-client-urls",
            "https://localhost:3",
            "--advertise-client-urls",
            "https://localhost:3",
        ],
        1,
        "TLS key/cert (--cert-file, --key-file) must be provided for client url \
         https://localhost:3 with HTTPS scheme",
    ),
];

/// Words, exit code and reason of all that is refused.
fn bad() -> impl Iterator<Item = (Vec<&'static str>, i32, String)> {
    let values = BAD_VALUES.iter().map(|(flag, value, why)| {
        let text = format!("invalid value {value:?} for flag {}: {why}", &flag[1..]);
        (vec![*flag, *value], 2, text)
    });
    values.chain(BAD.iter().map(|(words, code, why)| (words.to_vec(), *code, why.to_string())))
}

#[test]
fn cli_bad_input() {
    for (words, code, want) in bad() {
        let (stderr, got) = fails(run(&words, &[]));
        assert_eq!(reason(&stderr, got), (code, want), "{words:?}");
        let has_usage = stderr.contains("\nUsage:\n");
        assert_eq!(has_usage, code == 2 && !stderr.starts_with("panic"), "{words:?}");
        for line in stderr.lines().filter(|line| line.starts_with('{')) {
            let line: Value = serde_json::from_str(line).unwrap();
            assert!(line["level"].is_string() && line["caller"].is_string());
        }
    }
}

fn real_etcd() -> String {
    std::env::var("RUSD_ETCD_BIN").expect("RUSD_ETCD_BIN names etcd 3.5.17")
}

#[test]
#[ignore = "needs etcd: make test-ignored"]
fn cli_bad_input_like_the_real_etcd() {
    let (bin, dir) = (real_etcd(), tempfile::tempdir().unwrap());
    // etcd has the v2v3 emulation, which rusd rejects.
    let shared = bad().filter(|(words, ..)| !words.contains(&"--experimental-enable-v2v3=/v2"));
    for (words, code, want) in shared {
        let child = Process::new("timeout")
            .args(["5", &bin])
            .args(&words)
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&child.stderr);
        let got = reason(&stderr, child.status.code().unwrap_or(-1));
        assert_eq!(got, (code, want), "{words:?}");
        std::fs::remove_dir_all(dir.path().join("default.etcd")).ok();
    }
}

#[test]
fn cli_flag_names_are_etcds() {
    let lists = [
        ("3.5", include_str!("../../../testdata/etcd-flags.txt")),
        ("3.6", include_str!("../../../testdata/etcd-flags-3.6.txt")),
        ("3.7", include_str!("../../../testdata/etcd-flags-3.7.txt")),
    ];
    for (version, list) in lists {
        let minor = Release::parse(version).unwrap().minor();
        let takes = |name: &&str| super::flags::find_in(minor, name).is_some();
        let unknown: Vec<&str> = list.lines().filter(|name| !takes(name)).collect();
        assert!(unknown.is_empty(), "{version} lacks {unknown:?}");
        let committed: BTreeSet<&str> = list.lines().collect();
        let of_etcd = FLAGS.iter().filter(|flag| flag.section != BEYOND);
        let beyond: Vec<&str> = of_etcd
            .flat_map(|flag| flag.names(minor).filter(|name| Some(*name) != flag.newer()))
            .filter(|name| !committed.contains(name))
            .collect();
        assert!(beyond.is_empty(), "{version} has {beyond:?}");
    }
}

#[test]
#[ignore = "needs etcd: make test-ignored"]
fn cli_help_has_the_flags_of_the_real_etcd() {
    let minor = Release::default().minor();
    let output = Process::new(real_etcd()).arg("--help").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let names = |text: &str| -> BTreeSet<String> {
        text.lines()
            .filter_map(|line| line.strip_prefix("  --")?.split(' ').next().map(String::from))
            .collect()
    };
    assert_eq!(
        names(&text),
        names(help(minor).split_once("Member:").unwrap().1.split(BEYOND).next().unwrap())
    );
}

#[test]
fn cli_every_default_is_readable() {
    for flag in FLAGS {
        let skip = flag.default.is_empty() || flag.kind == Kind::Ignored;
        if !skip {
            Values::of(Release::default().minor()).set(flag, flag.default).unwrap();
        }
    }
}

#[test]
fn cli_docs_match_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/flags.md");
    if std::env::var_os("RUSD_WRITE_DOCS").is_some() {
        std::fs::write(path, markdown()).unwrap();
    }
    let docs = std::fs::read_to_string(path).unwrap();
    assert_eq!(docs, markdown(), "run the test with RUSD_WRITE_DOCS=1");
}

#[test]
fn cli_defaults() {
    let config = serve(&[]);
    assert_eq!(config.name, "default");
    assert_eq!(config.data_dir.to_str(), Some("default.etcd"));
    assert_eq!(config.listen_peer_urls[0].to_string(), "http://localhost:2380");
    assert_eq!(config.initial_cluster_text, "default=http://localhost:2380");
    assert_eq!((config.election_ticks(), config.snapshot_count), (10, 100_000));
    assert_eq!(config.max_concurrent_streams, u32::MAX);
    assert_eq!(config.auto_compaction, AutoCompaction::Off);
    assert_eq!(config.experimental_compaction_batch_limit, 1000);
    assert_eq!(config.experimental_watch_progress_notify_interval, Duration::from_secs(600));
    assert_eq!(config.client_tls.tls_min_version, TlsVersion::V12);
    assert!(config.pre_vote && config.strict_reconfig_check && config.cors.contains("*"));
    assert_eq!(config.check_bootstrap(|_, _| Err("they differ".into())), Ok(()));
}

#[test]
fn cli_grammar() {
    let config = serve(&["-name", "a", "--name=b", "-client-cert-auth", "--client-cert-auth"]);
    assert_eq!((config.name.as_str(), config.client_tls.client_cert_auth), ("b", true));
    assert_eq!(config.initial_cluster_text, "b=http://localhost:2380");
    let config = serve(&["--initial-cluster-token", "", "--strict-reconfig-check=false"]);
    assert_eq!(config.initial_cluster_token, "");
    assert!(!config.strict_reconfig_check);
    let config = serve(&["--name", "-x", "-test.coverprofile=y", "--snapshot-count", "0x10"]);
    assert_eq!((config.name.as_str(), config.snapshot_count), ("-x", 16));
    let config = serve(&["--"]);
    assert_eq!(config.name, "default");
    let config = serve(&[
        "--listen-client-urls",
        "https://localhost:2,http://localhost:2",
        "--advertise-client-urls",
        "http://localhost:2,https://localhost:2",
        "--auto-tls",
        "--auto-compaction-retention=2",
        "--metrics=extensive",
        "--experimental-corrupt-check-time",
        "1s",
        "--v2-deprecation",
        "not-yet",
        "--enable-v2",
        "--initial-cluster-state",
        "existing",
        "--cipher-suites",
        "A,B",
        "--log-outputs=stdout,stderr,stdout",
        "--log-level",
        "DEBUG",
    ]);
    assert_eq!(config.listen_client_urls[0].to_string(), "http://localhost:2");
    assert_eq!(config.auto_compaction, AutoCompaction::Periodic(Duration::from_secs(7200)));
    assert_eq!(config.metrics, MetricsDetail::Extensive);
    assert_eq!(config.experimental_corrupt_check_time, Duration::from_secs(1));
    assert_eq!(config.v2_deprecation, V2Deprecation::NotYet);
    assert_eq!(config.initial_cluster_state, ClusterState::Existing);
    assert_eq!(config.peer_tls.cipher_suites, ["A", "B"]);
    assert_eq!(config.log.outputs, ["stderr", "stdout"]);
    assert_eq!(config.log.level, Level::Debug);
    let config = serve(&["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"]);
    assert_eq!(config.auto_compaction, AutoCompaction::Revision(1000));
    let config = serve(&["--listen-client-urls=", "--advertise-client-urls=http://a:1"]);
    assert_eq!(config.listen_client_urls[0].to_string(), "http://localhost:2379");
}

#[test]
fn cli_prints_version_and_help() {
    let ServerCommand::Print(text) = run(&["--version"], &[]) else { panic!() };
    assert!(text.starts_with("etcd Version: 3.5.17\nGit SHA: "));
    assert_eq!(text.lines().count(), 5);
    for words in [&["-h"][..], &["--name", "x", "--help", "--xyz"]] {
        assert!(
            matches!(run(words, &[]), ServerCommand::Print(text) if text.contains("\nMember:\n"))
        );
    }
}

#[test]
fn cli_environment() {
    let env = [("ETCD_NAME", "e"), ("ETCD_FOO", "1"), ("ETCD_WAL_DIR", ""), ("PATH", "/")];
    let ServerCommand::Serve(config) = run(&["--pre-vote=0"], &env) else { panic!() };
    assert_eq!((config.name.as_str(), config.pre_vote, config.wal_dir), ("e", false, None));
    let notes: Vec<&str> = config.startup_notes.iter().map(|note| note.msg.as_str()).collect();
    let count = |msg| notes.iter().filter(|note| **note == msg).count();
    assert_eq!(count("recognized and used environment variable"), 1);
    assert_eq!(count("unrecognized environment variable"), 2);
    let (stderr, code) = fails(run(&[], &[("ETCD_SNAPSHOT_COUNT", "abc")]));
    let want = "invalid value \"abc\" for ETCD_SNAPSHOT_COUNT: parse error";
    assert_eq!(reason(&stderr, code), (1, want.into()));
    let (stderr, code) = fails(run(&["--name", "x"], &[("ETCD_NAME", "y")]));
    assert!(
        code == 1 && stderr.contains("\"level\":\"fatal\"") && stderr.contains("is shadowed by")
    );
}

#[test]
fn excluded_prefixes_are_a_list_or_one_string_with_any_spaces() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for prefixes in ["[/a/, /b c/]", "/a/,/b c/", "'/a/ , /b c/, '"] {
        let text = format!("audit-log: x\naudit-log-exclude-prefixes: {prefixes}");
        std::fs::write(&file, text).unwrap();
        let config = serve(&["--config-file", file.path().to_str().unwrap()]);
        assert_eq!(config.audit_log.unwrap().excluded_prefixes, ["/a/", "/b c/"], "{prefixes}");
    }
}

#[test]
fn cli_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c.yml");
    let path = path.to_str().unwrap();
    let with = |text: &str| {
        std::fs::write(path, text).unwrap();
        run(&["--name", "ignored", "--config-file", path], &[("ETCD_NAME", "y")])
    };
    let text = [
        "name: 'f'",
        "data-dir:",
        "wal-dir:",
        "snapshot-count: 10000",
        "listen-client-urls: http://localhost:1",
        "advertise-client-urls: http://localhost:1",
        "initial-cluster:",
        "cors:",
        "enable-v2: true",
        "proxy: 'off'",
        "discovery-fallback: 'proxy'",
        "log-outputs: [stderr]",
        "log-level: debug",
        "auto-compaction-mode: periodic",
        "auto-compaction-retention: '1'",
        "strict-reconfig-check: false",
        "unknown: 1",
        "grpc-keepalive-timeout: 5000000000",
        "client-transport-security:",
        "  cert-file: c",
        "  key-file: k",
        "  client-cert-auth: true",
        "  auto-tls: true",
        "peer-transport-security:",
        "  cert-file:",
        "  allowed-cn: [a, b]",
    ];
    let ServerCommand::Serve(config) = with(&text.join("\n")) else { panic!() };
    assert_eq!((config.name.as_str(), config.snapshot_count), ("f", 10_000));
    assert_eq!(config.initial_cluster_text, "f=http://localhost:2380");
    assert!(config.enable_v2 && !config.strict_reconfig_check);
    assert_eq!(config.auto_compaction, AutoCompaction::Periodic(Duration::from_secs(3600)));
    assert_eq!(config.grpc_keepalive_timeout, Duration::from_secs(5));
    assert_eq!(config.client_tls.cert_file, "c");
    assert!(config.client_tls.client_cert_auth && config.client_tls.auto_tls);
    assert_eq!(config.peer_tls.allowed_cn, ["a", "b"]);
    assert_eq!(config.client_tls.tls_min_version, TlsVersion::Unset);
    for (text, why) in [
        (
            "election-timeout: 100\n",
            "--election-timeout[100ms] should be at least as 5 times as \
             --heartbeat-interval[100ms]",
        ),
        (
            "election-timeout: abc\n",
            "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal string into Go \
             struct field configYAML.Config.election-timeout of type uint",
        ),
        (
            "experimental-corrupt-check-time: 1s\n",
            "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal string into Go \
             struct field configYAML.Config.experimental-corrupt-check-time of type time.Duration",
        ),
        (
            "max-concurrent-streams: -1\n",
            "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal number -1 into \
             Go struct field configYAML.Config.max-concurrent-streams of type uint32",
        ),
        ("initial-cluster-state: foo\n", "unexpected clusterState \"foo\""),
        (
            "listen-client-urls: ftp://a:1\n",
            "unexpected error setting up listen-client-urls: URL scheme must be http, https, \
             unix, or unixs: ftp://a:1",
        ),
    ] {
        let (stderr, code) = fails(with(text));
        assert_eq!(reason(&stderr, code), (1, why.into()), "{text}");
    }
}

#[test]
fn cli_bootstrap_rules() {
    let check = |words: &[&str]| serve(words).check_bootstrap(|_, _| Err("they differ".into()));
    for (words, want) in [
        (
            &["--name", "y", "--initial-cluster", "x=http://localhost:2380"][..],
            "couldn't find local name \"y\" in the initial cluster configuration",
        ),
        (
            &["--initial-cluster", "default=http://localhost:1"],
            "--initial-cluster has default=http://localhost:1 but missing from \
             --initial-advertise-peer-urls=http://localhost:2380 (they differ)",
        ),
        (
            &["--initial-cluster", "x=foo"],
            "error setting up initial cluster: URL scheme must be http, https, unix, or unixs: foo",
        ),
        (
            &["--initial-cluster", "default=http://localhost:2380,b=http://localhost:2380"],
            "initial cluster default=http://localhost:2380,b=http://localhost:2380 has duplicate \
             url",
        ),
    ] {
        assert_eq!(check(words), Err(want.to_string()));
    }
    let config =
        serve(&["--initial-cluster", "b=http://b:1,default=http://localhost:2380,b=http://a:1"]);
    let names: Vec<&str> = config.initial_cluster.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["b", "default"]);
    assert_eq!(config.initial_cluster[0].1[0].to_string(), "http://a:1");
}

#[test]
fn cli_keys_and_variables() {
    let find = |name: &str| -> &'static Flag { super::flags::find(name).unwrap() };
    assert_eq!(find("listen-client-urls").env(), "ETCD_LISTEN_CLIENT_URLS");
    let key = find("peer-client-cert-auth").yaml();
    assert_eq!(key.as_deref(), Some("peer-transport-security.client-cert-auth"));
    assert_eq!(find("config-file").yaml(), None);
}

#[test]
fn cli_names_of_etcd_3_6() {
    let words = ["--watch-progress-notify-interval=5s", "--feature-gates=InitialCorruptCheck=true"];
    let config = serve(&words);
    assert_eq!(config.experimental_watch_progress_notify_interval, Duration::from_secs(5));
    assert!(config.experimental_initial_corrupt_check);
    let env = [("ETCD_COMPACTION_BATCH_LIMIT", "7"), ("ETCD_FEATURE_GATES", "AllAlpha=true")];
    let ServerCommand::Serve(config) = run(&[], &env) else { panic!() };
    assert_eq!(config.experimental_compaction_batch_limit, 7);
    assert!(config.experimental_enable_lease_checkpoint_persist);
    let both =
        ["--feature-gates=CompactHashCheck=true", "--experimental-compact-hash-check-enabled"];
    let (stderr, code) = fails(run(&both, &[]));
    assert!(code == 1 && stderr.contains("cannot specify both flags"), "{stderr}");
    for (gates, why) in [
        ("Odd=true", "unrecognized feature gate: Odd"),
        ("CompactHashCheck", "missing bool value for CompactHashCheck"),
    ] {
        let (stderr, code) = fails(run(&["--feature-gates", gates], &[]));
        let want = format!("invalid value {gates:?} for flag -feature-gates: {why}");
        assert_eq!(reason(&stderr, code), (2, want));
    }
}

#[test]
fn cli_release() {
    let env = [("RUSD_ETCD_VERSION", "3.5")];
    let release = |words: &[&str], env: &[(&str, &str)]| match run(words, env) {
        ServerCommand::Serve(config) => config.release.name().to_owned(),
        other => panic!("{other:?}"),
    };
    assert_eq!(release(&[], &[]), "3.5.17");
    assert_eq!(release(&[], &env), "3.5.37");
    assert_eq!(release(&["--etcd-version=3.5.24"], &env), "3.5.24");
    let ServerCommand::Print(text) = run(&["--version"], &env) else { panic!() };
    assert!(text.starts_with("etcd Version: 3.5.37\n"), "{text}");
    let (stderr, code) = fails(run(&["--etcd-version=3.8.1"], &[]));
    assert!(code == 1 && stderr.contains("no release of etcd"), "{stderr}");
}

#[test]
fn etcd_variable_selects_the_release_unless_overridden() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let with_file = format!("--config-file={}", file.path().display());
    let (etcd, rusd) = (("ETCD_ETCD_VERSION", "3.6.1"), ("RUSD_ETCD_VERSION", "3.7.1"));
    for (words, env, release) in [
        (&[][..], &[etcd][..], "3.6.1"),
        (&[with_file.as_str()], &[etcd], "3.6.1"),
        (&[], &[etcd, ("RUSD_ETCD_VERSION", "")], "3.6.1"),
        (&[], &[etcd, rusd], "3.7.1"),
        (&["--etcd-version=3.5.24"], &[etcd, rusd], "3.5.24"),
    ] {
        let ServerCommand::Serve(config) = run(words, env) else { panic!("{words:?} {env:?}") };
        assert_eq!(config.release.name(), release);
        assert!(!config.startup_notes.iter().any(|note| note.line().contains("ETCD_ETCD")));
    }
    let (stderr, code) = fails(run(&[], &[("ETCD_ETCD_VERSION", "4")]));
    assert!(code == 1 && stderr.contains("invalid value for ETCD_ETCD_VERSION"), "{stderr}");
}

/// As in etcd 3.6.17 and 3.7.4.
#[test]
fn cli_flags_follow_the_version() {
    let config = serve(&["--etcd-version=3.6", "--max-learners=2", "--enable-pprof"]);
    assert_eq!((config.snapshot_count, config.max_learners), (10_000, 2));
    assert_eq!(config.v2_deprecation, V2Deprecation::WriteOnly);
    let interval = "--watch-progress-notify-interval=5s";
    serve(&["--etcd-version=3.7", "--warning-unary-request-duration=1s"]);
    let config = serve(&["--etcd-version=3.7", interval, "--feature-gates=PriorityRequest=true"]);
    assert_eq!(config.experimental_watch_progress_notify_interval, Duration::from_secs(5));
    let unknown = |flag: &str| format!("flag provided but not defined: -{flag}");
    let conflict = "multiple discovery or bootstrap flags are set. Choose one of \
                    \"initial-cluster\", \"discovery\", \"discovery-endpoints\" or \
                    \"discovery-srv\"";
    for (version, words, code, why) in [
        ("3.5", vec!["--max-learners=2"], 2, unknown("max-learners")),
        ("3.6", vec!["--enable-v2"], 2, unknown("enable-v2")),
        (
            "3.6",
            vec!["--v2-deprecation=not-yet"],
            2,
            "invalid value \"not-yet\" for flag \
         -v2-deprecation: invalid value \"not-yet\""
                .to_owned(),
        ),
        (
            "3.6",
            vec!["--discovery-fallback=proxy"],
            1,
            "v2 proxy is deprecated, and \
         --discovery-fallback can't be configured as \"proxy\""
                .to_owned(),
        ),
        ("3.6", vec!["--discovery=http://a", "--initial-cluster=a=b"], 1, conflict.to_owned()),
        (
            "3.7",
            vec!["--discovery-endpoints=a:1", "--initial-cluster=a=b"],
            1,
            conflict.replace("\"discovery\", ", ""),
        ),
        (
            "3.7",
            vec!["--discovery-token=a"],
            1,
            "both --discovery-token and --discovery-endpoints must be set".to_owned(),
        ),
        (
            "3.6",
            vec!["--discovery-token=a", "--discovery-endpoints=,b:1"],
            1,
            "--discovery-endpoints must not contain empty endpoints".to_owned(),
        ),
        (
            "3.6",
            vec!["--feature-gates=PriorityRequest=true"],
            2,
            "invalid value \
         \"PriorityRequest=true\" for flag -feature-gates: unrecognized feature gate: \
         PriorityRequest"
                .to_owned(),
        ),
        (
            "3.6",
            vec![
                "--warning-unary-request-duration=1s",
                "--experimental-warning-unary-request-duration=1s",
            ],
            1,
            "both --experimental-warning-unary-request-duration and \
             --warning-unary-request-duration flags are set. Use only \
             --warning-unary-request-duration"
                .to_owned(),
        ),
        ("3.7", vec!["--discovery=http://a"], 2, unknown("discovery")),
        (
            "3.7",
            vec!["--experimental-corrupt-check-time=1s"],
            2,
            unknown("experimental-corrupt-check-time"),
        ),
        (
            "3.7",
            vec!["--compact-hash-check-time=0s"],
            1,
            "--compact-hash-check-time must be >0 (set to 0s)".to_owned(),
        ),
    ] {
        let release = format!("--etcd-version={version}");
        let words: Vec<&str> = words.into_iter().chain([&release[..]]).collect();
        let (stderr, got) = fails(run(&words, &[]));
        assert_eq!(reason(&stderr, got), (code, why), "{words:?}");
    }
}

#[test]
fn cli_default_host() {
    let host = || Some([10, 0, 0, 5].into());
    let parsed = |words: &[&str]| {
        let args: Vec<String> = ["rusd"].iter().chain(words).map(|w| w.to_string()).collect();
        match parse(&args, &[], &host) {
            ServerCommand::Serve(config) => {
                let peer = config.initial_advertise_peer_urls[0].to_string();
                (peer, config.advertise_client_urls[0].to_string(), config.initial_cluster_text)
            }
            other => panic!("{other:?}"),
        }
    };
    let text = str::to_owned;
    let local = (text("http://localhost:2380"), text("http://localhost:2379"));
    let (peer, client, cluster) = parsed(&["--name=a", "--listen-peer-urls=http://0.0.0.0:1"]);
    assert_eq!((peer.as_str(), client), ("http://10.0.0.5:1", local.1.clone()));
    assert_eq!(cluster, "a=http://10.0.0.5:1");
    // As in etcd, the default cluster keeps its text, and the member does not find itself.
    let (_, _, cluster) = parsed(&["--listen-peer-urls=http://0.0.0.0:2380"]);
    assert_eq!(cluster, "default=http://localhost:2380");
    let (peer, client, _) = parsed(&["--listen-peer-urls=http://[::]:2380"]);
    assert_eq!((peer, client), local);
}

#[test]
fn cli_discovery_at_an_etcd() {
    let config = serve(&[
        "--etcd-version=3.6",
        "--discovery-token=t",
        "--discovery-endpoints=b:1,a:1,b:1",
        "--discovery-user=me:secret",
        "--discovery-request-timeout=7s",
    ]);
    let found = &config.discovery_config;
    assert_eq!((found.token.as_str(), found.endpoints.join(" ")), ("t", "a:1 b:1".to_owned()));
    assert_eq!((found.user.as_str(), found.password.as_str()), ("me", "secret"));
    assert_eq!(found.request_timeout, Duration::from_secs(7));
    assert!(found.insecure_transport && config.initial_cluster_text.is_empty());
}
