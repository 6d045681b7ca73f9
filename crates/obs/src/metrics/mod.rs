//! etcd's metrics under etcd's names, one table, in the Prometheus text format.

mod runtime;

use prometheus::{
    Counter, Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec,
    IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};
use rusd_base::release::{self, Minor};
use std::borrow::Cow;
use std::sync::OnceLock;

/// gRPC's codes by name, as `grpc_server_handled_total` labels them.
pub const GRPC_CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
/// Clock ticks per second in `/proc/*/stat`; the kernel fixes it at 100 for user space.
const TICKS_PER_SECOND: f64 = 100.0;
/// Limits that `/proc/self/limits` calls unlimited, as Go's client shows them.
const UNLIMITED: f64 = 18_446_744_073_709_551_615.0;

/// `count` bucket bounds, each `factor` times the one before.
fn buckets(start: f64, factor: f64, count: usize) -> Vec<f64> {
    std::iter::successors(Some(start), |last| Some(last * factor)).take(count).collect()
}

/// What a row of the table makes from its name, help, labels and buckets.
trait Make: Sized {
    fn make(
        registry: &Registry,
        opts: Opts,
        labels: &[&str],
        buckets: Vec<f64>,
    ) -> prometheus::Result<Self>;
}

macro_rules! plain {
    ($($kind:ty),*) => {$(
        impl Make for $kind {
            fn make(
                registry: &Registry,
                opts: Opts,
                _: &[&str],
                _: Vec<f64>,
            ) -> prometheus::Result<Self> {
                let made = Self::with_opts(opts)?;
                registry.register(Box::new(made.clone()))?;
                Ok(made)
            }
        }
    )*};
}
plain!(IntCounter, IntGauge, Gauge, Counter);

macro_rules! labelled {
    ($($kind:ty),*) => {$(
        impl Make for $kind {
            fn make(
                registry: &Registry,
                opts: Opts,
                labels: &[&str],
                _: Vec<f64>,
            ) -> prometheus::Result<Self> {
                let made = Self::new(opts, labels)?;
                registry.register(Box::new(made.clone()))?;
                Ok(made)
            }
        }
    )*};
}
labelled!(IntCounterVec, IntGaugeVec, GaugeVec);

impl Make for Histogram {
    fn make(
        registry: &Registry,
        opts: Opts,
        _: &[&str],
        buckets: Vec<f64>,
    ) -> prometheus::Result<Self> {
        let made = Self::with_opts(HistogramOpts { common_opts: opts, buckets })?;
        registry.register(Box::new(made.clone()))?;
        Ok(made)
    }
}

impl Make for HistogramVec {
    fn make(
        registry: &Registry,
        opts: Opts,
        labels: &[&str],
        buckets: Vec<f64>,
    ) -> prometheus::Result<Self> {
        let made = Self::new(HistogramOpts { common_opts: opts, buckets }, labels)?;
        registry.register(Box::new(made.clone()))?;
        Ok(made)
    }
}

/// A row marked `@crate` is not part of the public API.
macro_rules! table {
    ($($(@$scope:tt)? $field:ident: $kind:ty = $name:literal, $help:literal
        $(, labels[$($label:literal),*])?
        $(, buckets($start:expr, $factor:expr, $count:expr))?;)*) => {
        /// Handles of every metric; clones share their values.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            $(
                #[doc = concat!("`", $name, "`: ", $help)]
                pub$(($scope))? $field: $kind,
            )*
        }

        impl Metrics {
            fn new() -> prometheus::Result<Self> {
                let registry = Registry::new();
                $(
                    #[allow(unused_mut, unused_assignments)]
                    let mut labels: &[&str] = &[];
                    $(labels = &[$($label),*];)?
                    #[allow(unused_mut, unused_assignments)]
                    let mut bounds = Vec::new();
                    $(bounds = buckets($start, $factor, $count);)?
                    let $field =
                        <$kind as Make>::make(&registry, Opts::new($name, $help), labels, bounds)?;
                )*
                Ok(Self { registry, $($field,)* })
            }

            /// The rows of the table, for the comparison with etcd's.
            #[cfg(test)]
            const ROWS: &'static [tests::Row] = &[$((
                $name,
                stringify!($kind),
                &[$($($label),*)?],
                &[$($start, $factor, $count as f64)?],
            ),)*];
        }
    };
}

table! {
    // Server and raft.
    has_leader: IntGauge = "etcd_server_has_leader", "1 while this member knows a leader.";
    is_leader: IntGauge = "etcd_server_is_leader", "1 while this member is the leader.";
    is_learner: IntGauge = "etcd_server_is_learner", "1 while this member is a learner.";
    leader_changes: IntCounter = "etcd_server_leader_changes_seen_total", "Leader changes this member has seen.";
    learner_promote_failures: IntCounterVec = "etcd_server_learner_promote_failures", "Learner promotions refused by this leader.", labels["Reason"];
    learner_promote_successes: IntCounter = "etcd_server_learner_promote_successes", "Learner promotions done by this leader.";
    heartbeat_send_failures: IntCounter = "etcd_server_heartbeat_send_failures_total", "Heartbeats that left late, probably because of a slow disk.";
    slow_apply: IntCounter = "etcd_server_slow_apply_total", "Applies that took longer than expected.";
    apply_snapshot_in_progress: IntGauge = "etcd_server_snapshot_apply_in_progress_total", "1 while a snapshot from the leader is being applied.";
    proposals_committed: IntGauge = "etcd_server_proposals_committed_total", "Last committed index.";
    proposals_applied: IntGauge = "etcd_server_proposals_applied_total", "Last applied index.";
    proposals_pending: IntGauge = "etcd_server_proposals_pending", "Proposals waiting for their commit.";
    proposals_failed: IntCounter = "etcd_server_proposals_failed_total", "Proposals that failed.";
    slow_read_indexes: IntCounter = "etcd_server_slow_read_indexes_total", "Read indexes that did not arrive in time.";
    read_indexes_failed: IntCounter = "etcd_server_read_indexes_failed_total", "Read index requests that failed.";
    lease_expired: IntCounter = "etcd_debugging_server_lease_expired_total", "Leases that have expired.";
    quota_backend_bytes: IntGauge = "etcd_server_quota_backend_bytes", "Quota of the backend in bytes.";
    server_version: IntGaugeVec = "etcd_server_version", "1 for the running version.", labels["server_version"];
    server_go_version: IntGaugeVec = "etcd_server_go_version", "1 for what the server is made of; etcd names its Go version here.", labels["server_go_version"];
    server_id: IntGaugeVec = "etcd_server_id", "1 for this member's id in hexadecimal.", labels["server_id"];
    apply_duration: HistogramVec = "etcd_server_apply_duration_seconds", "Duration of applies.", labels["version", "op", "success"], buckets(0.0001, 2.0, 20);
    range_duration: HistogramVec = "etcd_server_range_duration_seconds", "Duration of ranges outside of transactions.", labels["success"], buckets(0.0001, 2.0, 20);
    request_duration: HistogramVec = "etcd_server_request_duration_seconds", "Time until a request is answered.", labels["type", "success"], buckets(0.001, 2.0, 14);
    alarms: IntGaugeVec = "etcd_debugging_server_alarms", "1 for each alarm that is raised.", labels["server_id", "alarm_type"];
    feature_enabled: IntGaugeVec = "etcd_server_feature_enabled", "1 for features that are on, 0 for others.", labels["name", "stage"];
    client_requests: IntCounterVec = "etcd_server_client_requests_total", "Client requests by client version.", labels["type", "client_api_version"];
    cluster_version: IntGaugeVec = "etcd_cluster_version", "1 for the cluster's version, major and minor.", labels["cluster_version"];
    auth_revision: IntGauge = "etcd_debugging_auth_revision", "Revision of the auth store.";
    // Health.
    health_success: IntCounter = "etcd_server_health_success", "Health checks that passed.";
    health_failures: IntCounter = "etcd_server_health_failures", "Health checks that failed.";
    healthcheck: IntGaugeVec = "etcd_server_healthcheck", "Last result of each check.", labels["type", "name"];
    healthchecks: IntCounterVec = "etcd_server_healthchecks_total", "Runs of each check.", labels["type", "name", "status"];
    // Disk.
    wal_fsync: Histogram = "etcd_disk_wal_fsync_duration_seconds", "Duration of WAL fsync calls.", buckets(0.001, 2.0, 14);
    wal_write: Histogram = "etcd_disk_wal_write_duration_seconds", "Duration of WAL write calls.", buckets(0.001, 2.0, 14);
    wal_write_bytes: IntGauge = "etcd_disk_wal_write_bytes_total", "Bytes written to the WAL.";
    backend_commit: Histogram = "etcd_disk_backend_commit_duration_seconds", "Duration of backend commits.", buckets(0.001, 2.0, 14);
    backend_commit_rebalance: Histogram = "etcd_debugging_disk_backend_commit_rebalance_duration_seconds", "Part of a commit spent on rebalancing; always empty here.", buckets(0.001, 2.0, 14);
    backend_commit_spill: Histogram = "etcd_debugging_disk_backend_commit_spill_duration_seconds", "Part of a commit spent on spilling; always empty here.", buckets(0.001, 2.0, 14);
    backend_commit_write: Histogram = "etcd_debugging_disk_backend_commit_write_duration_seconds", "Part of a commit spent on writing.", buckets(0.001, 2.0, 14);
    backend_defrag: Histogram = "etcd_disk_backend_defrag_duration_seconds", "Duration of defragmentations.", buckets(0.1, 2.0, 13);
    backend_snapshot: Histogram = "etcd_disk_backend_snapshot_duration_seconds", "Duration of backend snapshots.", buckets(0.01, 2.0, 17);
    defrag_inflight: IntGauge = "etcd_disk_defrag_inflight", "1 while a defragmentation runs.";
    snap_fsync: Histogram = "etcd_snap_fsync_duration_seconds", "Duration of snapshot file fsyncs.", buckets(0.001, 2.0, 14);
    snap_db_fsync: Histogram = "etcd_snap_db_fsync_duration_seconds", "Duration of received database fsyncs.", buckets(0.001, 2.0, 14);
    snap_db_save: Histogram = "etcd_snap_db_save_total_duration_seconds", "Duration of saving received databases.", buckets(0.1, 2.0, 10);
    snap_save: Histogram = "etcd_debugging_snap_save_total_duration_seconds", "Duration of saving snapshot files.", buckets(0.001, 2.0, 14);
    snap_marshal: Histogram = "etcd_debugging_snap_save_marshalling_duration_seconds", "Duration of encoding snapshots.", buckets(0.001, 2.0, 14);
    // Store.
    mvcc_range: IntCounter = "etcd_mvcc_range_total", "Ranges seen by this member.";
    mvcc_range_debugging: IntCounter = "etcd_debugging_mvcc_range_total", "The same as etcd_mvcc_range_total.";
    mvcc_put: IntCounter = "etcd_mvcc_put_total", "Puts seen by this member.";
    mvcc_delete: IntCounter = "etcd_mvcc_delete_total", "Deletes seen by this member.";
    mvcc_txn: IntCounter = "etcd_mvcc_txn_total", "Transactions seen by this member.";
    keys: IntGauge = "etcd_debugging_mvcc_keys_total", "Keys in the index.";
    watch_streams: IntGauge = "etcd_debugging_mvcc_watch_stream_total", "Open watch streams.";
    watchers: IntGauge = "etcd_debugging_mvcc_watcher_total", "Watchers.";
    slow_watchers: IntGauge = "etcd_debugging_mvcc_slow_watcher_total", "Watchers that lag behind.";
    events: IntCounter = "etcd_debugging_mvcc_events_total", "Events sent to watchers.";
    pending_events: IntGauge = "etcd_debugging_mvcc_pending_events_total", "Events waiting for slow watchers.";
    watch_send: Histogram = "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", "Time to make a response with events.", buckets(0.001, 2.0, 14);
    watch_send_event: Histogram = "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds", "The same for each event.", buckets(0.001, 2.0, 14);
    watch_control: Histogram = "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds", "Time to tell that a watcher is made or gone; always empty here.", buckets(0.001, 2.0, 14);
    watch_progress: Histogram = "etcd_debugging_server_watch_send_loop_progress_duration_seconds", "Time to look for watchers without news; always empty here.", buckets(0.001, 2.0, 14);
    index_compaction_pause: Histogram = "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds", "Pauses for index compactions.", buckets(0.5, 2.0, 14);
    db_compaction_pause: Histogram = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", "Pauses for database compactions.", buckets(1.0, 2.0, 13);
    db_compaction_total: Histogram = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", "Duration of database compactions.", buckets(100.0, 2.0, 14);
    db_compaction_last: IntGauge = "etcd_debugging_mvcc_db_compaction_last", "Unix time of the last database compaction.";
    db_compaction_keys: IntCounter = "etcd_debugging_mvcc_db_compaction_keys_total", "Rows removed by compactions.";
    db_total_size: IntGauge = "etcd_mvcc_db_total_size_in_bytes", "Size of the database on disk.";
    db_size_in_use: IntGauge = "etcd_mvcc_db_total_size_in_use_in_bytes", "Size of the database in use.";
    db_open_read_transactions: IntGauge = "etcd_mvcc_db_open_read_transactions", "Open read transactions of the database.";
    hash_duration: Histogram = "etcd_mvcc_hash_duration_seconds", "Duration of whole hashes.", buckets(0.01, 2.0, 15);
    hash_rev_duration: Histogram = "etcd_mvcc_hash_rev_duration_seconds", "Duration of hashes by revision.", buckets(0.01, 2.0, 15);
    current_revision: IntGauge = "etcd_debugging_mvcc_current_revision", "Current revision.";
    compact_revision: IntGauge = "etcd_debugging_mvcc_compact_revision", "Last compacted revision.";
    total_put_size: IntGauge = "etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes put by this member.";
    // The v2 store and its API.
    http_received: IntCounterVec = "etcd_http_received_total", "Requests for keys of the v2 API, without watches.", labels["method"];
    http_failed: IntCounterVec = "etcd_http_failed_total", "Requests for keys of the v2 API that failed.", labels["method", "code"];
    http_duration: HistogramVec = "etcd_http_successful_duration_seconds", "Duration of requests for keys of the v2 API that succeeded.", labels["method"], buckets(0.0005, 2.0, 13);
    tree_reads: IntCounterVec = "etcd_debugging_store_reads_total", "Reads of the v2 store at this member.", labels["action"];
    tree_writes: IntCounterVec = "etcd_debugging_store_writes_total", "Writes to the v2 store seen by this member.", labels["action"];
    tree_expires: IntCounter = "etcd_debugging_store_expires_total", "Keys of the v2 store whose time was over.";
    tree_watch_requests: IntCounter = "etcd_debugging_store_watch_requests_total", "Watches of the v2 store.";
    tree_watchers: IntGauge = "etcd_debugging_store_watchers", "Watchers of the v2 store.";
    // Leases.
    lease_granted: IntCounter = "etcd_debugging_lease_granted_total", "Leases granted.";
    lease_revoked: IntCounter = "etcd_debugging_lease_revoked_total", "Leases revoked.";
    lease_renewed: IntCounter = "etcd_debugging_lease_renewed_total", "Renewals seen by the leader.";
    lease_ttl: Histogram = "etcd_debugging_lease_ttl_total", "Granted times to live in seconds.", buckets(1.0, 2.0, 24);
    // gRPC.
    grpc_started: IntCounterVec = "grpc_server_started_total", "RPCs started on the server.", labels["grpc_type", "grpc_service", "grpc_method"];
    grpc_handled: IntCounterVec = "grpc_server_handled_total", "RPCs ended on the server, whatever their result.", labels["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
    grpc_handling: HistogramVec = "grpc_server_handling_seconds", "Duration of RPCs on the server; with --metrics=extensive.", labels["grpc_type", "grpc_service", "grpc_method"];
    grpc_msg_received: IntCounterVec = "grpc_server_msg_received_total", "Messages received from clients.", labels["grpc_type", "grpc_service", "grpc_method"];
    grpc_msg_sent: IntCounterVec = "grpc_server_msg_sent_total", "Messages sent to clients.", labels["grpc_type", "grpc_service", "grpc_method"];
    client_grpc_received_bytes: IntCounter = "etcd_network_client_grpc_received_bytes_total", "Bytes received from gRPC clients.";
    client_grpc_sent_bytes: IntCounter = "etcd_network_client_grpc_sent_bytes_total", "Bytes sent to gRPC clients.";
    stream_failures: IntCounterVec = "etcd_network_server_stream_failures_total", "Streams from clients that failed.", labels["Type", "API"];
    // The gRPC proxy; a member leaves them at zero.
    grpc_proxy_watchers: IntGauge = "etcd_grpc_proxy_watchers_coalescing_total", "Watchers that share a watch with an earlier one.";
    grpc_proxy_events: IntCounter = "etcd_grpc_proxy_events_coalescing_total", "Times that events were told to a watcher beside the first.";
    grpc_proxy_cache_keys: IntGauge = "etcd_grpc_proxy_cache_keys_total", "Answers in the cache.";
    grpc_proxy_cache_hits: IntGauge = "etcd_grpc_proxy_cache_hits_total", "Reads answered from the cache.";
    grpc_proxy_cache_misses: IntGauge = "etcd_grpc_proxy_cache_misses_total", "Reads that the cache had no answer to.";
    // Peers.
    known_peers: IntGaugeVec = "etcd_network_known_peers", "1 for each member.", labels["Local", "Remote"];
    active_peers: IntGaugeVec = "etcd_network_active_peers", "Connected peers.", labels["Local", "Remote"];
    disconnected_peers: IntCounterVec = "etcd_network_disconnected_peers_total", "Peers that were lost.", labels["Local", "Remote"];
    peer_sent_bytes: IntCounterVec = "etcd_network_peer_sent_bytes_total", "Bytes sent to peers.", labels["To"];
    peer_received_bytes: IntCounterVec = "etcd_network_peer_received_bytes_total", "Bytes received from peers.", labels["From"];
    peer_sent_failures: IntCounterVec = "etcd_network_peer_sent_failures_total", "Sends to peers that failed.", labels["To"];
    peer_received_failures: IntCounterVec = "etcd_network_peer_received_failures_total", "Receives from peers that failed.", labels["From"];
    snapshot_send_success: IntCounterVec = "etcd_network_snapshot_send_success", "Snapshots sent.", labels["To"];
    snapshot_send_inflights: IntGaugeVec = "etcd_network_snapshot_send_inflights_total", "Snapshots being sent.", labels["To"];
    snapshot_send_failures: IntCounterVec = "etcd_network_snapshot_send_failures", "Snapshots not sent.", labels["To"];
    snapshot_send_duration: HistogramVec = "etcd_network_snapshot_send_total_duration_seconds", "Duration of sending snapshots.", labels["To"], buckets(0.1, 2.0, 10);
    snapshot_receive_success: IntCounterVec = "etcd_network_snapshot_receive_success", "Snapshots received.", labels["From"];
    snapshot_receive_inflights: IntGaugeVec = "etcd_network_snapshot_receive_inflights_total", "Snapshots being received.", labels["From"];
    snapshot_receive_failures: IntCounterVec = "etcd_network_snapshot_receive_failures", "Snapshots not received.", labels["From"];
    snapshot_receive_duration: HistogramVec = "etcd_network_snapshot_receive_total_duration_seconds", "Duration of receiving snapshots.", labels["From"], buckets(0.1, 2.0, 10);
    peer_round_trip: HistogramVec = "etcd_network_peer_round_trip_time_seconds", "Round trips to peers.", labels["To"], buckets(0.0001, 2.0, 16);
    // Process.
    fd_used: IntGauge = "os_fd_used", "File descriptors in use.";
    fd_limit: IntGauge = "os_fd_limit", "File descriptors allowed.";
    process_cpu: Gauge = "process_cpu_seconds_total", "User and system time in seconds.";
    process_open_fds: IntGauge = "process_open_fds", "Open file descriptors.";
    process_max_fds: Gauge = "process_max_fds", "Open file descriptors allowed.";
    process_virtual: IntGauge = "process_virtual_memory_bytes", "Virtual memory in bytes.";
    process_virtual_max: Gauge = "process_virtual_memory_max_bytes", "Virtual memory allowed in bytes.";
    process_resident: IntGauge = "process_resident_memory_bytes", "Resident memory in bytes.";
    process_start: Gauge = "process_start_time_seconds", "Start of the process as Unix time.";
    // rusd's own.
    actor_restarts: IntCounterVec = "rusd_actor_restarts_total", "Actors made anew after a panic.", labels["actor"];
    @crate engine_write_stalled: IntGauge = "rusd_engine_write_stalled", "Above 0 while applying waits for room in the engine's memtables.";
    @crate engine_write_stall_seconds: Counter = "rusd_engine_write_stall_seconds_total", "Time that applying has waited for room in the engine's memtables.";
    checkpoints: Histogram = "rusd_checkpoint_duration_seconds", "Duration of writing a checkpoint, pauses included.", buckets(0.001, 4.0, 10);
    checkpoint_bytes: IntCounter = "rusd_checkpoint_bytes_total", "Bytes written to the database file.";
    checkpoint_index: IntGauge = "rusd_checkpoint_index", "Raft index that the database file has reached.";
    start_used_saved_index: IntGauge = "rusd_start_used_saved_index", "1 if the member started from its saved key index, 0 if it read every revision.";
    auto_defrags: IntCounterVec = "rusd_auto_defrag_total", "Automatic defragmentations, by whether they finished or were given up.", labels["result"];
    checkpoint_failures: IntCounter = "rusd_checkpoint_failures_total", "Checkpoints and snapshot files that could not be written.";
    store_agreed_index: IntGauge = "rusd_store_agreed_index", "Newest entry that is known to have done the same on another member.";
    store_disputed_index: IntGauge = "rusd_store_disputed_index", "Entry that has done something else on another member, while it is open who is right; otherwise 0.";
    store_differences: IntCounter = "rusd_store_differences_total", "Times that an entry had done something else on another member.";
    member_state: IntGaugeVec = "rusd_member_state", "1 for each state of its lifecycle that the member is in.", labels["state"];
    self_join_waiting: IntGaugeVec = "rusd_self_join_waiting", "1 for the reason why a member with --self-join does not serve yet.", labels["reason"];
    disk_full: IntGauge = "rusd_disk_full", "1 while this member's disk is full, or too full for the snapshot that it needs.";
    store_damaged: IntGauge = "rusd_store_damaged", "1 while the store is known to be damaged or wrong.";
    store_exchanges: IntCounter = "rusd_store_exchanges_total", "Stores that were given up, and replaced by another member's.";
    credential_failures: IntCounter = "rusd_credential_reload_failures_total", "Changes of certificates, keys or revocation lists that could not be used.";
    certificate_expiry: IntGaugeVec = "rusd_certificate_expiry_timestamp_seconds", "When the first of the certificates in a file ends.", labels["file"];
    peer_clock_offset: GaugeVec = "rusd_peer_clock_offset_seconds", "By how much a peer's clock is ahead at least; negative if it is behind.", labels["To"];
    memory_refusals: IntCounterVec = "rusd_memory_refusals_total", "Calls refused for want of memory: others had it (busy), or nobody may have so much.", labels["reason"];
    admission_used: GaugeVec = "rusd_admission_used_bytes", "Bytes that admitted requests hold in a pool.", labels["pool"];
    admission_limit: GaugeVec = "rusd_admission_limit_bytes", "Bytes of memory that a pool has.", labels["pool"];
    admission_queued: GaugeVec = "rusd_admission_queued_requests", "Requests that wait in a pool's queue.", labels["pool"];
    admission_wait: HistogramVec = "rusd_admission_wait_seconds", "Time in a pool's queue, of the requests that had to wait.", labels["pool"], buckets(0.0001, 4.0, 9);
    admission_resets: IntCounterVec = "rusd_admission_resets_total", "Responses that were reset: past their deadline, stalled while others waited, or pinning too much storage.", labels["reason"];
    admission_pinned: Gauge = "rusd_admission_pinned_bytes", "Bytes of storage that the oldest list or client snapshot keeps from being reused.";
    prefix_used_bytes: IntGaugeVec = "rusd_prefix_quota_used_bytes", "Bytes of a prefix, with its old revisions. Of many prefixes, only the first by their growth or their limits are shown.", labels["mode", "prefix"];
    prefix_old_bytes: IntGaugeVec = "rusd_prefix_quota_old_bytes", "The part of a prefix's bytes that a compaction can free.", labels["mode", "prefix"];
    prefix_limit_bytes: IntGaugeVec = "rusd_prefix_quota_limit_bytes", "Bytes from which a prefix may create no key.", labels["mode", "prefix"];
    prefix_growth_bytes: IntGaugeVec = "rusd_prefix_quota_growth_bytes", "By how much a prefix has grown in the automatic mode, in whole percents of the quota.", labels["mode", "prefix"];
    prefix_used_keys: IntGaugeVec = "rusd_prefix_quota_used_keys", "Keys of a prefix.", labels["mode", "prefix"];
    prefix_limit_keys: IntGaugeVec = "rusd_prefix_quota_limit_keys", "Keys that a prefix may have.", labels["mode", "prefix"];
    prefix_refusals: IntCounterVec = "rusd_prefix_quota_refusals_total", "Writes that this member refused for a prefix quota.", labels["mode", "prefix"];
    prefix_warnings: IntCounterVec = "rusd_prefix_quota_warnings_total", "Writes that this member accepted beyond a limit that only warns.", labels["mode", "prefix"];
    prefix_untracked_bytes: IntGaugeVec = "rusd_prefix_quota_untracked_bytes", "Bytes of children that have no limit, because there are too many.", labels["mode"];
    prefix_rules: IntGaugeVec = "rusd_prefix_quota_rules_info", "1, with a digest of the rules that are in force.", labels["auto", "digest"];
    prefix_reload_failed: IntGaugeVec = "rusd_prefix_quota_reload_failed", "1 while --prefix-quota-file is not accepted, and the old rules stay.", labels["mode"];
    audit_lines_dropped: IntCounter = "rusd_audit_lines_dropped_total", "Audit lines that were dropped because the output was blocked or failed.";
    log_lines_dropped: IntCounter = "rusd_log_lines_dropped_total", "Log lines that were dropped, since nobody took them.";
    // The handler of this page.
    promhttp_requests: IntCounterVec = "promhttp_metric_handler_requests_total", "Scrapes by status code.", labels["code"];
    promhttp_in_flight: IntGauge = "promhttp_metric_handler_requests_in_flight", "Scrapes being served.";
}

/// Metrics that not every minor version has, by the beginning of their names: the first and the
/// last one that does.
const OF_SOME_MINORS: &[(&str, u32, u32)] = &[
    ("etcd_debugging_mvcc_range_total", 5, 5),
    ("etcd_debugging_server_alarms", 6, 7),
    ("etcd_debugging_server_watch_send_loop_", 7, 7),
    ("etcd_debugging_store_reads_total", 5, 6),
    ("etcd_debugging_store_writes_total", 5, 6),
    ("etcd_http_", 5, 5),
    ("etcd_network_known_peers", 6, 7),
    ("etcd_server_feature_enabled", 6, 7),
    ("etcd_server_range_duration_seconds", 6, 7),
    ("etcd_server_request_duration_seconds", 7, 7),
    ("go_gc_gogc_percent", 6, 7),
    ("go_gc_gomemlimit_bytes", 6, 7),
    ("go_memstats_gc_cpu_fraction", 5, 5),
    ("go_memstats_lookups_total", 5, 5),
    ("go_sched_gomaxprocs_threads", 6, 7),
    ("process_network_", 6, 7),
];

fn is_in(minor: &Minor, name: &str) -> bool {
    let some = OF_SOME_MINORS.iter().find(|(begin, ..)| name.starts_with(begin));
    some.is_none_or(|(_, first, last)| (*first..=*last).contains(&minor.number))
}

/// The process's metrics.
pub fn metrics() -> &'static Metrics {
    static METRICS: OnceLock<Metrics> = OnceLock::new();
    METRICS.get_or_init(at_start)
}

/// All series as a member shows them before anything has happened.
fn at_start() -> Metrics {
    // The table is fixed: a test makes it, so a bad row never ships.
    let metrics = Metrics::new().unwrap_or_else(|error| unreachable!("metrics table: {error}"));
    metrics.compact_revision.set(-1);
    metrics.auth_revision.set(1);
    for code in ["200", "500", "503"] {
        metrics.promhttp_requests.with_label_values(&[code]);
    }
    metrics
}

impl Metrics {
    /// The page of `/metrics`.
    pub fn text(&self) -> String {
        let (status, minor) = (self.read_process(), release::minor());
        let mut families = self.registry.gather();
        families.retain(|family| is_in(minor, family.name()));
        let text = TextEncoder::new().encode_to_string(&families).unwrap_or_default();
        let text = text + &runtime::lines(minor, &status);
        // The crate has no settable counter of fractions.
        let text = text.replace(
            "# TYPE process_cpu_seconds_total gauge",
            "# TYPE process_cpu_seconds_total counter",
        );
        let mut page = String::with_capacity(text.len());
        for line in text.lines() {
            match line.rsplit_once(' ').filter(|_| !line.starts_with('#')) {
                Some((series, value)) => {
                    page.extend([&bound_in_go(series), " ", &in_go(value), "\n"]);
                }
                None => page.extend([line, "\n"]),
            }
        }
        page
    }

    /// The text of `/proc/self/status`, of which it takes a part.
    fn read_process(&self) -> String {
        let fds = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        let fds = i64::try_from(fds).unwrap_or(i64::MAX);
        self.fd_used.set(fds);
        self.process_open_fds.set(fds);
        let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let max_fds = soft_limit(&limits, "Max open files");
        self.process_max_fds.set(max_fds);
        self.fd_limit.set(if max_fds < UNLIMITED { max_fds as i64 } else { i64::MAX });
        self.process_virtual_max.set(soft_limit(&limits, "Max address space"));
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        self.process_virtual.set(status_bytes(&status, "VmSize:"));
        self.process_resident.set(status_bytes(&status, "VmRSS:"));
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        if let Some((ticks, start)) = stat_times(&stat) {
            self.process_cpu.set(ticks / TICKS_PER_SECOND);
            let boot = std::fs::read_to_string("/proc/stat").unwrap_or_default();
            let boot = boot.lines().find_map(|line| line.strip_prefix("btime "));
            if let Some(boot) = boot.and_then(|boot| boot.trim().parse::<f64>().ok()) {
                self.process_start.set(boot + start / TICKS_PER_SECOND);
            }
        }
        status
    }
}

/// A number as Go writes it, which scripts that compare texts rely on: from a million on, and below
/// a ten-thousandth, with an exponent.
fn in_go(value: &str) -> Cow<'_, str> {
    let scientific = value.parse::<f64>().ok().filter(|number| number.is_finite());
    let scientific = scientific.map(|number| format!("{number:e}")).unwrap_or_default();
    let exponent = |text: &str| text.parse::<i32>().ok();
    match scientific.split_once('e').and_then(|(digits, e)| Some((digits, exponent(e)?))) {
        Some((digits, e)) if !(-4..6).contains(&e) => {
            let sign = if e < 0 { '-' } else { '+' };
            format!("{digits}e{sign}{:02}", e.abs()).into()
        }
        _ => value.into(),
    }
}

/// A series of a histogram with its bucket's bound as Go writes it.
fn bound_in_go(series: &str) -> Cow<'_, str> {
    const BOUND: &str = "le=\"";
    // It is the last label.
    let bound = series.rsplit_once(BOUND).and_then(|(before, rest)| {
        let (bound, after) = rest.split_once('"')?;
        Some((before, in_go(bound), after))
    });
    match bound {
        Some((before, Cow::Owned(bound), after)) => {
            format!("{before}{BOUND}{bound}\"{after}").into()
        }
        _ => series.into(),
    }
}

fn soft_limit(limits: &str, name: &str) -> f64 {
    let rest = limits.lines().find_map(|line| line.strip_prefix(name));
    rest.and_then(|rest| rest.split_whitespace().next())
        .and_then(|word| word.parse().ok())
        .unwrap_or(UNLIMITED)
}

fn status_bytes(status: &str, name: &str) -> i64 {
    let rest = status.lines().find_map(|line| line.strip_prefix(name));
    rest.and_then(|rest| rest.split_whitespace().next())
        .and_then(|word| word.parse::<i64>().ok())
        .unwrap_or(0)
        .saturating_mul(1024)
}

/// Ticks used and the tick of the start, from `/proc/self/stat`.
fn stat_times(stat: &str) -> Option<(f64, f64)> {
    // The name is in parentheses and may hold anything; utime is field 14, starttime 22.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number.checked_sub(3)?)?.parse::<f64>().ok();
    Some((field(14)? + field(15)?, field(22)?))
}

#[cfg(test)]
mod tests;
