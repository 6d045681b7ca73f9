//! Files as people save them, each with what etcd makes of it: testdata/config-files.txt, whose
//! second column is etcd's own word (`go run ./field/configs ../testdata/config-files.txt` in e2e).

use super::*;
use crate::settings::Config;
use rusd_base::govalue::duration_text;
use rusd_base::release::Release;
use serde_json::json;

fn config(bytes: &[u8]) -> Result<Config, ConfigError> {
    let mut notes = Vec::new();
    let values = values(bytes, "c.yaml", Release::default().minor(), &mut notes)?;
    Config::from_values(&values, &mut notes, &|| None)
}

fn refused(bytes: &[u8]) -> String {
    match config(bytes) {
        Err(ConfigError::Flags(why) | ConfigError::Plain(why)) => why,
        other => panic!("{:?}: {other:?}", String::from_utf8_lossy(bytes)),
    }
}

/// The settings that the table shows.
fn settings(config: &Config) -> String {
    let list = |words: &[String]| if words.is_empty() { json!(null) } else { json!(words) };
    let settings = json!([
        config.name,
        config.snapshot_count,
        config.heartbeat_interval_ms,
        config.quota_backend_bytes,
        config.initial_cluster_token,
        config.log.outputs,
        config.pre_vote,
        config.strict_reconfig_check,
        config.client_tls.auto_tls,
        config.peer_tls.auto_tls,
        config.client_tls.cert_file,
        list(&config.peer_tls.allowed_cn),
        config.max_snapshots,
        config.auth_token_ttl.as_secs(),
        list(&config.client_tls.cipher_suites),
        u64::try_from(config.grpc_keepalive_timeout.as_nanos()).unwrap(),
        config.socket_reuse_port,
    ]);
    settings.to_string()
}

/// Go's escapes, as far as the table has them.
fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes().iter().copied();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'\\' => match rest.next().unwrap() {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'x' => {
                    let digits = [rest.next().unwrap(), rest.next().unwrap()];
                    u8::from_str_radix(std::str::from_utf8(&digits).unwrap(), 16).unwrap()
                }
                other => other,
            },
            other => other,
        });
    }
    bytes
}

#[test]
fn files_are_read_as_etcd_reads_them() {
    let mut wrong = String::new();
    for line in include_str!("../../../../testdata/config-files.txt").lines() {
        let (text, want) = line.split_once('\t').unwrap();
        let got = match config(&unescape(text)) {
            Ok(config) => settings(&config),
            Err(ConfigError::Flags(why) | ConfigError::Plain(why)) => why.trim_end().to_owned(),
            Err(other) => format!("{other:?}"),
        };
        if got != want {
            wrong.push_str(&format!("{text}\n  etcd: {want}\n  rusd: {got}\n"));
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn a_file_without_any_setting_is_refused() {
    let why = refused(b"etcd:\n  name: x\nversion: '3'\n");
    assert_eq!(why, "c.yaml has no key that is a setting of the server, only: etcd, version");
    assert_eq!(config(b"{}").unwrap().name, "default");
    let mut notes = Vec::new();
    values(b"name: x\nnmae: y\n", "c.yaml", Release::default().minor(), &mut notes).unwrap();
    assert!(notes[0].line().contains("nmae"), "{}", notes[0].line());
}

#[test]
fn keys_of_the_proxy_take_any_word() {
    // etcd reads them a second time, as texts.
    assert_eq!(refused(b"proxy: on\n"), "unexpected error setting up proxyFlag: invalid value\n");
    assert_eq!(config(b"proxy: 'on'\n").unwrap().proxy, "on");
    let why = refused(b"proxy-dial-timeout: abc\n");
    assert!(why.ends_with("Go struct field configProxy.proxy-dial-timeout of type uint"), "{why}");
}

#[test]
fn keys_of_etcd_3_6() {
    let text =
        "watch-progress-notify-interval: 5000000000\nfeature-gates: InitialCorruptCheck=true\n";
    let config = config(text.as_bytes()).unwrap();
    let interval = config.experimental_watch_progress_notify_interval.as_nanos();
    assert_eq!(duration_text(i64::try_from(interval).unwrap()), "5s");
    assert!(config.experimental_initial_corrupt_check);
}

#[test]
fn input_on_which_the_parser_panics_is_refused() {
    assert!(refused(b"name: [!a!, b]\nx: {!, b}\n").contains("yaml: "));
}

#[test]
fn deep_and_repeated_nodes_have_a_bound() {
    assert!(refused("[".repeat(5000).as_bytes()).contains("exceeded max depth"));
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..10 {
        let alias = format!("*a{}", level - 1);
        text.push_str(&format!("a{level}: &a{level} [{}]\n", vec![alias; 9].join(", ")));
    }
    assert!(refused(text.as_bytes()).contains("excessive aliasing"));
}

/// In the words of etcd 3.6.17.
#[test]
fn a_meeting_place_is_read_since_3_6() {
    let read = |minor: &str, text: &str| {
        let release = Release::parse(minor).unwrap();
        let mut notes = Vec::new();
        let read = values(text.as_bytes(), "c.yaml", release.minor(), &mut notes)?;
        Config::from_values(&read, &mut notes, &|| None)
    };
    let text = "discovery-config:\n  token: t\n  client:\n    endpoints: [b:1]\n    \
                dial-timeout: 5\n    secure: {cert: c}\n    auth: {username: me}\n";
    let found = read("3.6", text).unwrap().discovery_config;
    assert_eq!((found.token.as_str(), found.endpoints), ("t", vec!["b:1".to_owned()]));
    assert_eq!((found.cert.as_str(), found.user.as_str()), ("c", "me"));
    assert_eq!(found.dial_timeout, std::time::Duration::from_nanos(5));
    assert!(read("3.5", text).is_err(), "it has no key that is a setting");
    for (text, what, field, kind) in [
        ("5", "number", "configYAML.Config.discovery-config", "v3discovery.DiscoveryConfig"),
        (
            "{client: 5}",
            "number",
            "DiscoveryConfig.Config.discovery-config.client",
            "clientv3.ConfigSpec",
        ),
        (
            "{client: {endpoints: a}}",
            "string",
            "ConfigSpec.Config.discovery-config.client.endpoints",
            "[]string",
        ),
        (
            "{client: {secure: {cert: 5}}}",
            "number",
            "SecureConfig.Config.discovery-config.client.secure.cert",
            "string",
        ),
    ] {
        let refused = read("3.6", &format!("discovery-config: {text}")).unwrap_err();
        let why = format!("cannot unmarshal {what} into Go struct field {field} of type {kind}");
        assert!(format!("{refused:?}").contains(&why), "{refused:?}");
    }
}

#[test]
fn memory_limit_is_a_number_or_a_size() {
    for text in ["memory-limit: 536870912", "memory-limit: 512Mi"] {
        assert_eq!(config(text.as_bytes()).unwrap().memory_limit, 512 << 20);
    }
    assert!(refused(b"memory-limit: much").contains("a size such as 512Mi"));
    assert!(refused(b"memory-limit: 100M").contains("at least 134217728"));
}
