//! A `Config` out of checked values.

use super::checks::{
    audit_config, auto_compaction, check_bind, check_experimental, check_hosts, check_memory,
    check_timing, check_tracing, clamp, log_config, tls_versions,
};
use super::{
    ClusterState, Config, ConfigError, DefaultHost, DiscoveryConfig, MetricsDetail, TlsConfig,
    TlsVersion, V2Deprecation, parse_cluster,
};
use crate::flags;
use crate::gates;
use crate::values::Values;
use rusd_base::release::Release;
use rusd_base::url::{self, Url};
use rusd_obs::log::{LogConfig, Note};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Shortest read and write timeout of peer connections.
const PEER_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A zero that stands for a default.
fn or_default(value: Duration, default: Duration) -> Duration {
    if value.is_zero() { default } else { value }
}

fn narrow<T: TryFrom<u64>>(value: u64, most: T) -> T {
    T::try_from(value).unwrap_or(most)
}

/// Where a member that listens on 0.0.0.0 and advertises nothing tells others its default address
/// instead of `localhost` (etcd v3.5.17 `embed/config.go` UpdateDefaultClusterFromName).
fn detect_host(
    sides: [(&str, &mut Vec<Url>, Vec<Url>); 2],
    default_host: DefaultHost<'_>,
) -> Option<IpAddr> {
    let mut detected = None;
    for (flag, advertised, listening) in sides {
        let is_default = flags::find(flag).is_some_and(|f| url::join(advertised) == f.default);
        let Some(first) = listening.first().filter(|url| url.hostname() == "0.0.0.0") else {
            continue;
        };
        if !is_default {
            continue;
        }
        detected = detected.or_else(default_host);
        let host = detected?;
        advertised[0].host = match host {
            IpAddr::V4(host) => format!("{host}:{}", first.port()),
            IpAddr::V6(host) => format!("[{host}]:{}", first.port()),
        };
    }
    detected
}

/// What the checks leave: settings that are not simply what a flag says.
struct Checked<'a> {
    from_file: bool,
    log: LogConfig,
    /// `--initial-cluster`, unless the members are found in another way.
    cluster: &'a str,
    cluster_state: ClusterState,
    compaction_mode: &'a str,
    tls_versions: (TlsVersion, TlsVersion),
}

/// Checks settings and groups of them, with etcd's rules in etcd's order.
fn check<'a>(v: &'a Values, notes: &mut Vec<Note>) -> Result<Checked<'a>, ConfigError> {
    let from_file = v.is_set("config-file");
    if v.minor().has_gates && v.text("discovery-fallback") == "proxy" {
        let text = "v2 proxy is deprecated, and --discovery-fallback can't be configured as \
                    \"proxy\"";
        return Err(text.to_owned().into());
    }
    let log = log_config(v)?;
    check_bind(&v.urls("listen-peer-urls"))?;
    check_bind(&v.urls("listen-client-urls"))?;
    check_bind(&v.urls("listen-client-http-urls"))?;
    if v.text("listen-client-http-urls").is_empty() {
        notes.push(Note::warn(
            "Running http and grpc server on single port. This is not recommended for production.",
        ));
    }
    check_bind(&v.urls("listen-metrics-urls"))?;
    check_hosts("initial-advertise-peer-urls", v)?;
    let advertise_unset = !from_file
        && v.is_set("listen-client-urls")
        && !v.is_set("advertise-client-urls")
        && v.text("proxy") == "off"
        && (v.text("discovery").is_empty() || v.text("discovery-fallback") != "proxy");
    if !advertise_unset {
        check_hosts("advertise-client-urls", v)?;
    }
    let (cluster, cluster_state) = check_bootstrap(v, from_file)?;
    check_timing(v)?;
    check_memory(v)?;
    if advertise_unset {
        return Err(ConfigError::AdvertiseUnset);
    }
    let compaction_mode = match (from_file, v.is_set("auto-compaction-mode")) {
        (true, false) if !v.minor().has_default_compaction_mode => "",
        _ => v.text("auto-compaction-mode"),
    };
    if !["", "periodic", "revision"].contains(&compaction_mode) {
        return Err(format!("unknown auto-compaction-mode {compaction_mode:?}").into());
    }
    let retention = v.text("auto-compaction-retention");
    if compaction_mode.is_empty() && retention.parse::<u64>().is_ok_and(|number| number > 0) {
        notes.push(Note::warn(
            "auto-compaction-retention has no effect without auto-compaction-mode, so compaction \
             is off: set auto-compaction-mode to periodic or revision",
        ));
    }
    check_experimental(v, notes)?;
    let tls_versions = tls_versions(v, from_file)?;
    check_tracing(v)?;
    Ok(Checked { from_file, log, cluster, cluster_state, compaction_mode, tls_versions })
}

/// The members that are named, if no other way to find them is, and whether their cluster is new.
fn check_bootstrap(v: &Values, from_file: bool) -> Result<(&str, ClusterState), ConfigError> {
    let discovery_given = ["discovery", "discovery-srv", "discovery-endpoints"]
        .iter()
        .any(|name| !v.text(name).is_empty())
        || (!from_file && !v.text("discovery-srv-name").is_empty());
    let cluster = match v.text("initial-cluster") {
        _ if discovery_given && !v.is_set("initial-cluster") => "",
        text => text,
    };
    let state = match v.text("initial-cluster-state") {
        "new" | "" => ClusterState::New,
        "existing" => ClusterState::Existing,
        other => return Err(format!("unexpected clusterState {other:?}").into()),
    };
    let ways =
        [v.text("discovery"), cluster, v.text("discovery-srv"), v.text("discovery-endpoints")];
    if ways.iter().filter(|way| !way.is_empty()).count() > 1 {
        let known = ["initial-cluster", "discovery", "discovery-endpoints"];
        let known = known.iter().filter(|name| flags::find_in(v.minor(), name).is_some());
        let known: Vec<String> = known.map(|name| format!("{name:?}")).collect();
        return Err(ConfigError::Flags(format!(
            "multiple discovery or bootstrap flags are set. Choose one of {} or \"discovery-srv\"",
            known.join(", ")
        )));
    }
    check_discovery(v)?;
    Ok((cluster, state))
}

/// Settings of one way to meet do not go with those of the other (etcd v3.6.17 `embed/config.go`
/// Validate).
fn check_discovery(v: &Values) -> Result<(), String> {
    let endpoints = v.list("discovery-endpoints");
    let is_given = |name: &&str| !v.text(&format!("discovery-{name}")).is_empty();
    let others = ["token", "cert", "key", "cacert", "user", "password"];
    if is_given(&"proxy") && (!endpoints.is_empty() || others.iter().any(is_given)) {
        return Err("both v2 discovery settings (discovery, discovery-proxy) and v3 discovery \
                    settings (discovery-token, discovery-endpoints, discovery-cert, \
                    discovery-key, discovery-cacert, discovery-user, discovery-password) are set"
            .to_owned());
    }
    if is_given(&"token") == endpoints.is_empty() {
        return Err("both --discovery-token and --discovery-endpoints must be set".to_owned());
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return Err("--discovery-endpoints must not contain empty endpoints".to_owned());
    }
    Ok(())
}

/// Where others are told to find this member: its peer URLs, and those for clients.
fn advertised(
    v: &Values,
    notes: &mut Vec<Note>,
    default_host: DefaultHost<'_>,
) -> (Vec<Url>, Vec<Url>) {
    let mut peer = v.urls("initial-advertise-peer-urls");
    let mut client = v.urls("advertise-client-urls");
    let sides = [
        ("initial-advertise-peer-urls", &mut peer, v.urls("listen-peer-urls")),
        ("advertise-client-urls", &mut client, v.urls("listen-client-urls")),
    ];
    if let Some(host) = detect_host(sides, default_host) {
        let note = Note::info("detected default host for advertise");
        notes.push(note.text("host", &host.to_string()));
    }
    (peer, client)
}

/// `--initial-cluster`, whose default names the member and what it advertises.
fn initial_cluster(cluster: &str, name: &str, advertised: &[Url]) -> String {
    let default = flags::find("initial-cluster").map_or("", |flag| flag.default);
    if name == "default" || cluster != default {
        return cluster.to_owned();
    }
    let own = if name.is_empty() { "default" } else { name };
    let pairs: Vec<String> = advertised.iter().map(|url| format!("{own}={url}")).collect();
    pairs.join(",")
}

/// The address that peers are dialled from: the first advertised to them that is one of a network
/// (etcd v3.6.17 `embed/config.go` InferLocalAddr).
fn local_address(v: &Values, advertised: &[Url]) -> Option<IpAddr> {
    let is_on = v.gate(gates::LOCAL_ADDRESS);
    let mut addresses = advertised.iter().filter_map(|url| url.hostname().parse::<IpAddr>().ok());
    addresses.find(|address| is_on && !address.is_loopback() && !address.is_unspecified())
}

fn data_dir(v: &Values, notes: &mut Vec<Note>) -> PathBuf {
    let given = v.text("data-dir");
    if !given.is_empty() {
        return given.into();
    }
    let dir = format!("{}.etcd", v.text("name"));
    notes.push(Note::warn("'data-dir' was empty; using default").text("data-dir", &dir));
    dir.into()
}

/// Where the members of a new cluster meet. The name of the user may have the password behind it,
/// as etcd's help says of the flag.
fn discovery_config(v: &Values) -> DiscoveryConfig {
    let text = |name: &str| v.text(&format!("discovery-{name}")).to_owned();
    let time = |name: &str| clamp(v.nanos(&format!("discovery-{name}")));
    let (mut user, mut password) = (text("user"), text("password"));
    if password.is_empty()
        && let Some((name, behind)) = user.split_once(':')
    {
        (user, password) = (name.to_owned(), behind.to_owned());
    }
    DiscoveryConfig {
        token: text("token"),
        endpoints: v.list("discovery-endpoints"),
        dial_timeout: time("dial-timeout"),
        request_timeout: time("request-timeout"),
        keepalive_time: time("keepalive-time"),
        keepalive_timeout: time("keepalive-timeout"),
        insecure_transport: v.bool("discovery-insecure-transport"),
        insecure_skip_tls_verify: v.bool("discovery-insecure-skip-tls-verify"),
        cert: text("cert"),
        key: text("key"),
        cacert: text("cacert"),
        user,
        password,
    }
}

/// TLS of one side, `client` or `peer`; `prefix` is that of most of its flags.
fn tls(v: &Values, side: &str, prefix: &str, versions: (TlsVersion, TlsVersion)) -> TlsConfig {
    let text = |name: &str| v.text(&format!("{prefix}{name}")).to_owned();
    TlsConfig {
        cert_file: text("cert-file"),
        key_file: text("key-file"),
        client_cert_file: text("client-cert-file"),
        client_key_file: text("client-key-file"),
        trusted_ca_file: text("trusted-ca-file"),
        client_cert_auth: v.bool(&format!("{prefix}client-cert-auth")),
        auto_tls: v.bool(&format!("{prefix}auto-tls")),
        crl_file: v.text(&format!("{side}-crl-file")).to_owned(),
        allowed_cn: v.list(&format!("{side}-cert-allowed-cn")),
        allowed_hostname: v.list(&format!("{side}-cert-allowed-hostname")),
        skip_client_san_verification: side == "peer"
            && v.bool("experimental-peer-skip-client-san-verification"),
        cipher_suites: v.list("cipher-suites"),
        tls_min_version: versions.0,
        tls_max_version: versions.1,
    }
}

impl Config {
    /// Makes the configuration out of checked values. Notes go to `notes`, also those that precede
    /// a refusal.
    pub fn from_values(
        v: &Values,
        notes: &mut Vec<Note>,
        default_host: DefaultHost<'_>,
    ) -> Result<Config, ConfigError> {
        let mut gated = v.clone();
        gated.follow_gates()?;
        let checked = check(&gated, notes)?;
        let advertised = advertised(&gated, notes, default_host);
        let data_dir = data_dir(&gated, notes);
        let config = Config::assemble(&gated, checked, advertised, data_dir)?;
        config.check_start()?;
        Ok(config)
    }

    /// The table of what each flag sets.
    fn assemble(
        v: &Values,
        checked: Checked<'_>,
        (advertise_peer, advertise_client): (Vec<Url>, Vec<Url>),
        data_dir: PathBuf,
    ) -> Result<Config, ConfigError> {
        let Checked { from_file, log, cluster, cluster_state, compaction_mode, tls_versions } =
            checked;
        let text = |name: &str| v.text(name).to_owned();
        let words = |name: &str| v.text(name).split(',').map(String::from).collect();
        let count = |name: &str| narrow(v.u64(name), usize::MAX);
        let time = |name: &str| clamp(v.nanos(name));
        let initial_cluster_text = initial_cluster(cluster, v.text("name"), &advertise_peer);
        Ok(Config {
            release: Release::default(),
            max_learners: narrow(u64::try_from(v.i64("max-learners")).unwrap_or(0), usize::MAX),
            name: text("name"),
            data_dir,
            wal_dir: Some(v.text("wal-dir")).filter(|dir| !dir.is_empty()).map(PathBuf::from),
            listen_peer_urls: v.urls("listen-peer-urls"),
            listen_client_urls: v.urls("listen-client-urls"),
            listen_client_http_urls: v.urls("listen-client-http-urls"),
            listen_metrics_urls: v.urls("listen-metrics-urls"),
            initial_advertise_peer_urls: advertise_peer.clone(),
            advertise_client_urls: advertise_client,
            initial_cluster: parse_cluster(&initial_cluster_text).unwrap_or_default(),
            initial_cluster_text,
            initial_cluster_state: cluster_state,
            initial_cluster_token: text("initial-cluster-token"),
            discovery: text("discovery"),
            discovery_proxy: text("discovery-proxy"),
            discovery_config: discovery_config(v),
            discovery_srv: text("discovery-srv"),
            discovery_srv_name: text("discovery-srv-name"),
            heartbeat_interval_ms: v.u64("heartbeat-interval"),
            election_timeout_ms: v.u64("election-timeout"),
            initial_election_tick_advance: v.bool("initial-election-tick-advance"),
            pre_vote: v.bool("pre-vote"),
            snapshot_count: v.u64("snapshot-count"),
            snapshot_catchup_entries: v.u64("experimental-snapshot-catchup-entries"),
            quota_backend_bytes: v.i64("quota-backend-bytes"),
            memory_limit: v.u64("memory-limit"),
            auto_defrag: v.bool("auto-defrag"),
            call_statistics: v.bool("call-statistics"),
            audit_log: audit_config(v)?,
            max_txn_ops: count("max-txn-ops"),
            max_request_bytes: count("max-request-bytes"),
            max_concurrent_streams: match narrow(v.u64("max-concurrent-streams"), u32::MAX) {
                // As Go's gRPC has it.
                0 => u32::MAX,
                streams => streams,
            },
            max_snapshots: count("max-snapshots"),
            max_wals: count("max-wals"),
            enable_grpc_gateway: v.bool("enable-grpc-gateway"),
            enable_pprof: v.bool("enable-pprof"),
            grpc_keepalive_interval: time("grpc-keepalive-interval"),
            grpc_keepalive_timeout: time("grpc-keepalive-timeout"),
            socket_reuse_port: v.bool("socket-reuse-port"),
            raft_read_timeout: time("raft-read-timeout").max(PEER_TIMEOUT_MIN),
            raft_write_timeout: time("raft-write-timeout").max(PEER_TIMEOUT_MIN),
            client_tls: tls(v, "client", "", tls_versions),
            peer_tls: tls(v, "peer", "peer-", tls_versions),
            self_signed_cert_validity: match narrow(v.u64("self-signed-cert-validity"), u32::MAX) {
                0 if from_file => 1,
                years => years,
            },
            cors: words("cors"),
            host_whitelist: words("host-whitelist"),
            auth_token: text("auth-token"),
            bcrypt_cost: narrow(v.u64("bcrypt-cost"), u32::MAX),
            auth_token_ttl: Duration::from_secs(v.u64("auth-token-ttl")),
            auto_compaction: auto_compaction(compaction_mode, v, from_file)?,
            strict_reconfig_check: v.bool("strict-reconfig-check"),
            proxy: text("proxy"),
            peer_local_address: local_address(v, &advertise_peer),
            force_new_cluster: v.bool("force-new-cluster"),
            unsafe_no_fsync: v.bool("unsafe-no-fsync"),
            enable_v2: v.bool("enable-v2"),
            v2_over_v3: !v.text("experimental-enable-v2v3").is_empty(),
            v2_deprecation: match v.text("v2-deprecation") {
                // The default is enforced (etcd v3.6.17 `etcdmain/config.go`).
                "write-only-skip-check" => V2Deprecation::WriteOnlySkipCheck,
                _ if !v.minor().has_v2 => V2Deprecation::WriteOnly,
                "write-only" => V2Deprecation::WriteOnly,
                "write-only-drop-data" => V2Deprecation::WriteOnlyDropData,
                "gone" => V2Deprecation::Gone,
                _ => V2Deprecation::NotYet,
            },
            metrics: match v.text("metrics") {
                "extensive" => MetricsDetail::Extensive,
                _ => MetricsDetail::Basic,
            },
            log,
            experimental_initial_corrupt_check: v.bool("experimental-initial-corrupt-check"),
            experimental_corrupt_check_time: time("experimental-corrupt-check-time"),
            experimental_compact_hash_check_enabled: v
                .bool("experimental-compact-hash-check-enabled"),
            experimental_compact_hash_check_time: time("experimental-compact-hash-check-time"),
            experimental_enable_lease_checkpoint: v.bool("experimental-enable-lease-checkpoint"),
            experimental_enable_lease_checkpoint_persist: v
                .bool("experimental-enable-lease-checkpoint-persist"),
            experimental_compaction_batch_limit: match usize::try_from(
                v.i64("experimental-compaction-batch-limit"),
            ) {
                Ok(0) | Err(_) => 1000,
                Ok(limit) => limit,
            },
            experimental_compaction_sleep_interval: or_default(
                time("experimental-compaction-sleep-interval"),
                Duration::from_millis(10),
            ),
            experimental_watch_progress_notify_interval: or_default(
                time("experimental-watch-progress-notify-interval"),
                Duration::from_secs(600),
            ),
            experimental_downgrade_check_time: time("experimental-downgrade-check-time"),
            experimental_warning_apply_duration: time("experimental-warning-apply-duration"),
            experimental_warning_unary_request_duration: time(
                "experimental-warning-unary-request-duration",
            ),
            experimental_bootstrap_defrag_threshold_megabytes: v
                .u64("experimental-bootstrap-defrag-threshold-megabytes"),
            experimental_stop_grpc_service_on_defrag: v
                .bool("experimental-stop-grpc-service-on-defrag"),
            experimental_enable_distributed_tracing: v
                .bool("experimental-enable-distributed-tracing"),
            experimental_distributed_tracing_address: text(
                "experimental-distributed-tracing-address",
            ),
            experimental_distributed_tracing_service_name: text(
                "experimental-distributed-tracing-service-name",
            ),
            experimental_distributed_tracing_instance_id: text(
                "experimental-distributed-tracing-instance-id",
            ),
            // Checked before, if it counts.
            experimental_distributed_tracing_sampling_rate: u32::try_from(
                v.i64("experimental-distributed-tracing-sampling-rate"),
            )
            .unwrap_or(0),
            features: features(v)?,
            startup_notes: Vec::new(),
        })
    }

    pub fn election_ticks(&self) -> usize {
        let ticks = self.election_timeout_ms / self.heartbeat_interval_ms.max(1);
        narrow(ticks, usize::MAX)
    }
}

/// Every feature of a version with gates: its name, its stage, and whether it is on.
fn features(v: &Values) -> Result<Vec<(&'static str, &'static str, bool)>, String> {
    let gates = gates::parse(v.text("feature-gates"), v.minor())?;
    let of_kind = [gates::Stage::Alpha, gates::Stage::Beta].map(|stage| {
        (stage.all(), stage.name(), gates.get(stage.all()).copied().unwrap_or_default())
    });
    let known = gates::GATES.iter().filter(|gate| v.minor().has_gates && gate.is_in(v.minor()));
    let own = known.map(|gate| {
        let is_on = match gate.flag {
            Some(flag) => v.bool(flag),
            None => gate.is_on(&gates),
        };
        (gate.name, gate.stage.name(), is_on)
    });
    Ok(if v.minor().has_gates { of_kind.into_iter().chain(own).collect() } else { Vec::new() })
}
