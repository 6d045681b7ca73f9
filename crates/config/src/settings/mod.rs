//! The server's configuration, typed, and etcd's rules about which settings go together.

mod build;
mod checks;
mod enums;
mod start;

pub use enums::{
    AutoCompaction, ClusterState, DiscoveryConfig, MetricsDetail, TlsConfig, TlsVersion,
    V2Deprecation,
};
pub use start::parse_cluster;

use rusd_base::release::Release;
use rusd_base::url::Url;
use rusd_obs::audit::AuditConfig;
use rusd_obs::log::{LogConfig, Note};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Everything the server is told at its start. A field is the flag of its name, whose help is in
/// `flags.rs`; a comment says what that does not.
#[derive(Clone, Debug)]
pub struct Config {
    /// The release of etcd that the member says it is.
    pub release: Release,
    pub name: String,
    pub data_dir: PathBuf,
    /// Separate directory for the log, if given.
    pub wal_dir: Option<PathBuf>,
    pub listen_peer_urls: Vec<Url>,
    pub listen_client_urls: Vec<Url>,
    /// HTTP-only client listeners; not empty: the client listeners serve gRPC only.
    pub listen_client_http_urls: Vec<Url>,
    /// Listeners for metrics and health only.
    pub listen_metrics_urls: Vec<Url>,
    /// Peer addresses of this member, sorted.
    pub initial_advertise_peer_urls: Vec<Url>,
    /// Client addresses of this member, sorted.
    pub advertise_client_urls: Vec<Url>,
    pub initial_cluster_text: String,
    /// Members in the order they were given, each with sorted URLs; empty if the text is bad,
    /// which `check_bootstrap` reports when it matters.
    pub initial_cluster: Vec<(String, Vec<Url>)>,
    pub initial_cluster_state: ClusterState,
    pub initial_cluster_token: String,
    /// Discovery URL; empty: none.
    pub discovery: String,
    pub discovery_proxy: String,
    pub discovery_config: DiscoveryConfig,
    /// Domain whose SRV records name the members; empty: none.
    pub discovery_srv: String,
    pub discovery_srv_name: String,
    pub heartbeat_interval_ms: u64,
    pub election_timeout_ms: u64,
    pub initial_election_tick_advance: bool,
    pub pre_vote: bool,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    /// Quota as given: 0 means the default, negative means none.
    pub quota_backend_bytes: i64,
    /// Bytes of memory besides the keys; 0: the usual part of what there is.
    pub memory_limit: u64,
    /// Whether the member defragments by itself.
    pub auto_defrag: bool,
    /// Whether calls are counted for the statistics service.
    pub call_statistics: bool,
    /// `None` without `--audit-log`.
    pub audit_log: Option<AuditConfig>,
    pub max_txn_ops: usize,
    pub max_request_bytes: usize,
    pub max_concurrent_streams: u32,
    /// Snapshot files to keep; 0: all.
    pub max_snapshots: usize,
    /// Log files to keep; 0: all.
    pub max_wals: usize,
    pub enable_grpc_gateway: bool,
    pub enable_pprof: bool,
    /// Interval of the server's pings; zero: the default of both.
    pub grpc_keepalive_interval: Duration,
    /// How long a ping may stay unanswered; zero: the default of both.
    pub grpc_keepalive_timeout: Duration,
    pub socket_reuse_port: bool,
    pub raft_read_timeout: Duration,
    pub raft_write_timeout: Duration,
    pub client_tls: TlsConfig,
    pub peer_tls: TlsConfig,
    pub self_signed_cert_validity: u32,
    /// Allowed browser origins; `*` allows any.
    pub cors: BTreeSet<String>,
    /// Allowed Host names for plain HTTP; `*` allows any.
    pub host_whitelist: BTreeSet<String>,
    pub auth_token: String,
    pub bcrypt_cost: u32,
    pub auth_token_ttl: Duration,
    pub auto_compaction: AutoCompaction,
    pub strict_reconfig_check: bool,
    pub max_learners: usize,
    /// Be a v2 proxy instead of a member: `off`, `readonly` or `on`.
    pub proxy: String,
    /// Where connections to other members come from, if that is given.
    pub peer_local_address: Option<IpAddr>,
    pub force_new_cluster: bool,
    pub unsafe_no_fsync: bool,
    pub enable_v2: bool,
    /// Whether the v2 API's keys are to be kept in the v3 store, which is refused.
    pub v2_over_v3: bool,
    pub v2_deprecation: V2Deprecation,
    pub metrics: MetricsDetail,
    pub log: LogConfig,
    pub experimental_initial_corrupt_check: bool,
    /// Interval of the data check; zero: none.
    pub experimental_corrupt_check_time: Duration,
    pub experimental_compact_hash_check_enabled: bool,
    pub experimental_compact_hash_check_time: Duration,
    pub experimental_enable_lease_checkpoint: bool,
    pub experimental_enable_lease_checkpoint_persist: bool,
    pub experimental_compaction_batch_limit: usize,
    pub experimental_compaction_sleep_interval: Duration,
    pub experimental_watch_progress_notify_interval: Duration,
    pub experimental_downgrade_check_time: Duration,
    pub experimental_warning_apply_duration: Duration,
    pub experimental_warning_unary_request_duration: Duration,
    /// Defragment at boot if it frees this many MB; 0: never.
    pub experimental_bootstrap_defrag_threshold_megabytes: u64,
    pub experimental_stop_grpc_service_on_defrag: bool,
    pub experimental_enable_distributed_tracing: bool,
    pub experimental_distributed_tracing_address: String,
    pub experimental_distributed_tracing_service_name: String,
    pub experimental_distributed_tracing_instance_id: String,
    pub experimental_distributed_tracing_sampling_rate: u32,
    /// Features of `--feature-gates` with their stages, and whether they are on; none in 3.5.
    pub features: Vec<(&'static str, &'static str, bool)>,
    /// What to log once the log is open, in order.
    pub startup_notes: Vec<Note>,
}

/// Finds out the host's own address on the way to everywhere, if it has one.
pub type DefaultHost<'a> = &'a dyn Fn() -> Option<IpAddr>;

/// Why a configuration is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// Found while verifying flags; etcd logs a warning.
    Flags(String),
    /// As `Flags`, for advertise-client-urls, which etcd warns about twice.
    AdvertiseUnset,
    /// etcd panics.
    Panic(String),
    /// etcd prints just this text.
    Plain(String),
    /// This variable's flag is given as well.
    Shadowed(String),
    /// Found while starting; etcd logs a fatal line.
    Start(String),
}

impl From<String> for ConfigError {
    fn from(text: String) -> ConfigError {
        ConfigError::Flags(text)
    }
}

/// Text of the missing advertise-client-urls.
pub const ADVERTISE_UNSET: &str =
    "--advertise-client-urls is required when --listen-client-urls is set explicitly";
