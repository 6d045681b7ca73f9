//! The line with which etcd begins its log: everything that the member was told, by etcd's names.
//! What reads an etcd's settings out of its log finds them here, too.

use rusd_base::govalue::duration_text;
use rusd_base::release;
use rusd_base::url::Url;
use rusd_config::settings::{AutoCompaction, ClusterState, Config};
use rusd_obs::log::{Note, known};
use rusd_state::apply::QUOTA_BYTES_DEFAULT;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

fn duration(duration: Duration) -> Value {
    duration_text(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)).into()
}

fn urls(urls: &[Url]) -> Value {
    urls.iter().map(ToString::to_string).collect()
}

fn names(names: &BTreeSet<String>) -> Value {
    names.iter().cloned().collect()
}

/// The line of a start; `existed`: the directory has a member's log.
pub fn line(config: &Config, existed: bool) -> Note {
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let data_dir = config.data_dir.display().to_string();
    let member_dir = config.data_dir.join("member").display().to_string();
    let wal_dir = config.wal_dir.as_ref().map(|dir| dir.display().to_string()).unwrap_or_default();
    let (mode, retention) = match config.auto_compaction {
        AutoCompaction::Off => ("periodic", Duration::ZERO),
        AutoCompaction::Periodic(period) => ("periodic", period),
        // etcd writes the number as if it were nanoseconds.
        AutoCompaction::Revision(kept) => {
            ("revision", Duration::from_nanos(u64::try_from(kept).unwrap_or(0)))
        }
    };
    let state = match config.initial_cluster_state {
        ClusterState::New => "new",
        ClusterState::Existing => "existing",
    };
    let cluster = config.initial_cluster.iter();
    let mut cluster: Vec<String> = cluster
        .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")))
        .collect();
    cluster.sort();
    // Nobody looks at these two once there is a log.
    let bootstrap = |text: String| if existed { String::new() } else { text };
    let quota = match config.quota_backend_bytes {
        0 => QUOTA_BYTES_DEFAULT.into(),
        bytes => Value::from(bytes),
    };
    let fields: [(&str, Value); 45] = [
        ("etcd-version", release::name().into()),
        ("git-sha", release::GIT_SHA.into()),
        ("go-version", release::GO_VERSION.into()),
        ("go-os", std::env::consts::OS.into()),
        ("go-arch", release::go_arch().into()),
        ("max-cpu-set", cpus.into()),
        ("max-cpu-available", cpus.into()),
        ("member-initialized", existed.into()),
        ("name", config.name.clone().into()),
        ("data-dir", data_dir.into()),
        ("wal-dir", wal_dir.clone().into()),
        ("wal-dir-dedicated", wal_dir.into()),
        ("member-dir", member_dir.into()),
        ("force-new-cluster", config.force_new_cluster.into()),
        ("heartbeat-interval", duration(Duration::from_millis(config.heartbeat_interval_ms))),
        ("election-timeout", duration(Duration::from_millis(config.election_timeout_ms))),
        ("initial-election-tick-advance", config.initial_election_tick_advance.into()),
        ("snapshot-count", config.snapshot_count.into()),
        ("max-wals", config.max_wals.into()),
        ("max-snapshots", config.max_snapshots.into()),
        ("snapshot-catchup-entries", config.snapshot_catchup_entries.into()),
        ("initial-advertise-peer-urls", urls(&config.initial_advertise_peer_urls)),
        ("listen-peer-urls", urls(&config.listen_peer_urls)),
        ("advertise-client-urls", urls(&config.advertise_client_urls)),
        ("listen-client-urls", urls(&config.listen_client_urls)),
        ("listen-metrics-urls", urls(&config.listen_metrics_urls)),
        ("cors", names(&config.cors)),
        ("host-whitelist", names(&config.host_whitelist)),
        ("initial-cluster", bootstrap(cluster.join(",")).into()),
        ("initial-cluster-state", state.into()),
        ("initial-cluster-token", bootstrap(config.initial_cluster_token.clone()).into()),
        ("quota-backend-bytes", quota),
        ("max-request-bytes", config.max_request_bytes.into()),
        ("max-concurrent-streams", config.max_concurrent_streams.into()),
        ("pre-vote", config.pre_vote.into()),
        ("initial-corrupt-check", config.experimental_initial_corrupt_check.into()),
        ("corrupt-check-time-interval", duration(config.experimental_corrupt_check_time)),
        ("compact-check-time-enabled", config.experimental_compact_hash_check_enabled.into()),
        ("compact-check-time-interval", duration(config.experimental_compact_hash_check_time)),
        ("auto-compaction-mode", mode.into()),
        ("auto-compaction-retention", duration(retention)),
        ("auto-compaction-interval", duration(retention)),
        ("discovery-url", config.discovery.clone().into()),
        ("discovery-proxy", config.discovery_proxy.clone().into()),
        ("downgrade-check-interval", duration(config.experimental_downgrade_check_time)),
    ];
    let minor = release::minor();
    let since_3_6 = if minor.has_gates { since_3_6(config) } else { Vec::new() };
    let note = Note::info(known::STARTS);
    fields.into_iter().chain(since_3_6).fold(note, |note, (name, value)| note.field(name, value))
}

fn since_3_6(config: &Config) -> Vec<(&'static str, Value)> {
    let discovery = &config.discovery_config;
    vec![
        ("discovery-token", discovery.token.clone().into()),
        ("discovery-endpoints", discovery.endpoints.join(",").into()),
        ("discovery-dial-timeout", duration(discovery.dial_timeout)),
        ("discovery-request-timeout", duration(discovery.request_timeout)),
        ("discovery-keepalive-time", duration(discovery.keepalive_time)),
        ("discovery-keepalive-timeout", duration(discovery.keepalive_timeout)),
        ("discovery-insecure-transport", discovery.insecure_transport.into()),
        ("discovery-insecure-skip-tls-verify", discovery.insecure_skip_tls_verify.into()),
        ("discovery-cert", discovery.cert.clone().into()),
        ("discovery-key", discovery.key.clone().into()),
        ("discovery-cacert", discovery.cacert.clone().into()),
        ("discovery-user", discovery.user.clone().into()),
        ("max-learners", config.max_learners.into()),
        ("v2-deprecation", config.v2_deprecation.as_str().into()),
    ]
}
