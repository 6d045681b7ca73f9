//! The stages of a start behind the recovery of a member's state (`boot.rs`): each takes what it
//! needs, and gives back what those after it do.

use crate::actors::auth::messages::token_sink;
use crate::actors::auth::{AuthActor, AuthClient, AuthDeps, Passwords, Proven, Provider};
use crate::actors::checkpointer::{self, ActorHost, CheckpointerHandle, Install, Trigger};
use crate::actors::compactor::Compactor;
use crate::actors::consistency::history::HistoryGuard;
use crate::actors::consistency::periodic::{self, Corruption, HashChecker};
use crate::actors::defragment::Defragmenter;
use crate::actors::disk_keeper::{DiskHandle, DiskKeeper, DiskKeeperLinks, MemberFiles};
use crate::actors::handle::{ClusterAdmin, LeaderClient, Lessor, LocalNode, V2Tree};
use crate::actors::ids::Ids;
use crate::actors::lease_keeper::{self, LeaseHandle, LeaseKeeper, LeaseState};
use crate::actors::mailbox::Mailbox;
use crate::actors::node_state::{
    NodeState, PublishedDisk, PublishedLifecycle, Publisher, Publishers,
};
use crate::actors::quota_keeper::{PrefixQuotas, QuotaKeeper, RulesFile};
use crate::actors::raft::{
    RaftActor, RaftFiles, RaftHandle, RaftLinks, RaftTiming, RequestQueue, RetentionConfig, ToRaft,
};
use crate::actors::rt;
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use crate::actors::store::{self, StoreActor, StoreHandle, StoreLinks};
use crate::actors::watch_hub::{WatchHandle, WatchHub, WatchState};
use crate::grpc::Reads;
use crate::grpc::activity::{Activity, ActivityConfig};
use crate::grpc::admission::{Admission, AdmissionConfig};
use crate::node::boot::{self, Booted};
use crate::node::glue::{self, Sink};
use actix::{Actor, AsyncContext as _};
use actix_rt::ArbiterHandle;
use rusd_base::backpressure::WatchPool;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::ids::MemberId;
use rusd_base::pacer::BulkPacer;
use rusd_base::{govalue, memory_limit, release, threads};
use rusd_cluster::members::{Member as Listed, PeerChange};
use rusd_config::prefix_quota::PrefixQuotaConfig;
use rusd_config::settings::{AutoCompaction, Config};
use rusd_mvcc::Reader;
use rusd_mvcc::auto_compact::Retention;
use rusd_obs::audit::AuditLog;
use rusd_raft::driver::{Driver, Settings};
use rusd_rafthttp::stores::Stores;
use rusd_rafthttp::{self as rafthttp, Pool, Transport};
use rusd_state::apply::Machine;
use rusd_state::auth::password;
use rusd_state::lease::LeaseReader;
use rusd_state::lease::renewals::Renewals;
use rusd_storage::checkpointer::{Checkpointer, Schedule};
use rusd_storage::datadir::DataDir;
use rusd_storage::engine::Current;
use rusd_storage::image::{Image, StoreImage};
use rusd_storage::install::Installer;
use rusd_storage::markers::{LostEntryMarker, Outvoted, UnverifiedMarker};
use rusd_storage::wal::{Metadata, SegmentPreallocator, WalReader};
use rusd_transport::tls::Connector;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

/// A member whose actors run.
pub struct Member {
    pub core: Arc<LocalNode>,
    pub lifecycle: Publisher<PublishedLifecycle>,
    pub shutdown: ShutdownHandle,
    /// The cluster version came from a restored database, and is in no entry of the log.
    pub has_restored_version: bool,
    pub reads: Arc<Reads>,
    pub admission: Arc<Admission>,
    pub activity: Arc<Activity>,
    /// What gRPC's health service says of the whole member.
    pub serving: Arc<watch::Sender<bool>>,
    pub store: StoreHandle,
    pub disk_keeper: DiskHandle,
    pub stores: Arc<Stores>,
    pub checkpointing: checkpointer::Running,
    pub engine: Current,
    pub history: Arc<HistoryGuard>,
    sink: Arc<Sink>,
}

/// What every stage uses.
struct Base<'a> {
    config: &'a Config,
    connector: Connector,
    clock: Arc<dyn Clock>,
    shared: Arc<NodeState>,
    raft: RaftHandle,
    shutdown: ShutdownHandle,
    reader: Reader,
    election_timeout: Duration,
}

/// The issuer of tokens that the flags ask for.
pub fn token_provider(config: &Config) -> Result<Arc<Provider>, String> {
    let duration = |text: &str| govalue::duration(text).ok();
    let now = SystemClock.now();
    Provider::new(&config.auth_token, config.auth_token_ttl, now, duration).map(Arc::new)
}

/// The statistics, and the audit log if the flags ask for one.
pub fn activity(config: &Config) -> Result<Arc<Activity>, String> {
    let mut audit_log = None;
    if let Some(audit) = &config.audit_log {
        let log = AuditLog::open(audit.clone())
            .map_err(|error| format!("failed to open the audit log {}: {error}", audit.path))?;
        tracing::info!(path = audit.path, reads = audit.includes_reads, "opened the audit log");
        audit_log = Some(Arc::new(log));
    }
    Ok(Arc::new(Activity::new(ActivityConfig {
        member_name: config.name.clone(),
        has_statistics: config.call_statistics,
        slow_threshold: config.experimental_warning_apply_duration,
        audit_log,
    })))
}

/// The prefix quotas that the flags ask for.
pub struct PrefixQuotaSetup {
    is_automatic: bool,
    file: RulesFile,
}

impl PrefixQuotaSetup {
    /// Reads the rules, so that a bad file ends the process before its data directory is touched.
    pub fn read(config: &PrefixQuotaConfig) -> Result<PrefixQuotaSetup, String> {
        let file = RulesFile::open(config.rules_file.as_deref())?;
        Ok(PrefixQuotaSetup { is_automatic: config.is_automatic, file })
    }
}

/// Starts all actors of a recovered member.
pub async fn start(
    config: &Config,
    connector: Connector,
    (provider, activity, prefix_quota): (Arc<Provider>, Arc<Activity>, Option<PrefixQuotaSetup>),
    booted: Booted,
    has_low_latency_reads: bool,
) -> Result<Member, String> {
    let (publishers, (queue, requests)) = (publish(&booted), RequestQueue::new());
    let Booted { member, wal, recovery, mut state, dir, .. } = booted;
    let (shared, clock): (_, Arc<dyn Clock>) = (publishers.store.reader(), Arc::new(SystemClock));
    let timing = RaftTiming {
        tick_interval: Duration::from_millis(config.heartbeat_interval_ms),
        election_timeout: Duration::from_millis(config.election_timeout_ms),
    };
    let ids = Ids::new(member, clock.unix());
    let base = Base {
        config,
        connector,
        raft: RaftHandle::new(queue, ids, shared.clone(), clock.clone(), timing),
        clock,
        shared,
        shutdown: ShutdownHandle::default(),
        reader: state.machine.reader(),
        election_timeout: timing.election_timeout,
    };
    if state.cluster.members().is_removed(member) {
        base.shutdown.request(ShutdownReason::Removed);
    }
    let checker = base.checker();
    if config.experimental_initial_corrupt_check && booted.remotes.is_none() {
        let checked = checker.at_start().await;
        // A store that cannot be read has no hash, and is exchanged.
        let is_damaged = state.machine.failure().or(state.machine.bad_page()).is_some();
        if !is_damaged || state.cluster.members().iter().count() < 2 {
            checked?;
        }
    }
    let settings = Settings {
        member,
        election_ticks: config.election_ticks(),
        pre_vote: config.pre_vote,
        applied: recovery.hard_state().commit,
    };
    let checkpointer = CheckpointerHandle::default();
    let mut trigger =
        Trigger::new(checkpointer.clone(), config.snapshot_count, booted.snapshot_index);
    if recovery.newest_v2() > 0 {
        trigger.note_v2(base.clock.now());
    }
    if recovery.version_fell_at() > 0 {
        trigger.force();
    }
    // Members since 3.6 exit on some v2 entries of a 3.5, so they keep none before the snapshot.
    let catchup = if release::minor().has_v2 { config.snapshot_catchup_entries } else { 0 };
    let log = recovery.finish(&state, catchup);
    let driver = Driver::new(settings, log, wal.reader(), &glue::raft_logger());
    let mut driver = driver.map_err(|error| error.to_string())?;
    if !has_low_latency_reads {
        driver.confirm_reads_by_heartbeats();
    }
    let (raft_thread, raft_runtime) = rt::thread_with_sockets("raft");
    let (transport, sink) =
        base.connect(raft_runtime, dir.snap(), &booted.remotes.unwrap_or_default());

    // The two that mostly sleep share a thread.
    let derived = rt::named_thread("lease-keeper");
    let (leases, renewals) = (state.machine.lease_reader(), Arc::<Renewals>::default());
    let lease_keeper = base.lease_keeper(&derived, &leases, &renewals, activity.clone());
    let auth = base.auth(&state.machine, provider)?;
    base.compactor(&derived);
    base.corruption(&derived, checker);

    let prefix_quotas = prefix_quota.map(|setup| base.quota_keeper(setup, &mut state.machine));
    let quota = state.machine.quota_reader();
    let engine = Current::new(booted.engine);
    let stores = Arc::new(Stores::new(transport.clone()));
    let (viewed, sender) = (engine.clone(), transport.clone());
    let snapshots = store::SnapshotParts {
        has_periodic_checks: !config.experimental_corrupt_check_time.is_zero()
            || config.experimental_compact_hash_check_enabled,
        trigger,
        view: Box::new(move || viewed.now().view()),
        send: Box::new(move |snapshot| sender.send_snapshot(snapshot)),
        stores: stores.clone(),
        outvoted: Outvoted::of(dir.member()),
        unverified: UnverifiedMarker::of(&dir.member()),
    };
    let history = HistoryGuard::new(base.shared.clone(), wal.reader(), transport.clone());
    let history = Arc::new(history);
    let links = StoreLinks {
        state: publishers.store,
        raft: base.raft.clone(),
        leases: lease_keeper.clone(),
        tokens: token_sink(auth.actor.clone()),
    };
    let (store_config, shutdown) = (base.store_config(), base.shutdown.clone());
    let (guard, member_dir) = (history.clone(), dir.member());
    let store_actor = StoreActor::start_in_arbiter(&rt::named_thread("store"), move |_| {
        StoreActor::recovered(state, links, shutdown, store_config, snapshots)
            .guarding_history(guard, member_dir)
    });
    let store = StoreHandle::new(store_actor.clone().recipient());
    let (admission, mut watch_hub) = base.admission_and_watch_hub(&store);
    if !has_low_latency_reads {
        watch_hub = watch_hub.without_eager_progress();
    }
    let segments_kept = (config.max_wals > 0).then_some(config.max_wals);
    let files = MemberFiles {
        member_dir: dir.member(),
        wal: wal.trimmer(),
        segments_kept,
        reader: base.reader.clone(),
    };
    let disk_keeper = base.disk_keeper(publishers.disk, dir.snap(), wal.spare(), &transport, files);
    sink.connect_disk_keeper(disk_keeper.clone());
    let entries = wal.reader();
    let links = RaftLinks {
        requests,
        handle: base.raft.clone(),
        state: publishers.raft,
        store: store.clone(),
        leases: lease_keeper.clone(),
    };
    let files = RaftFiles {
        wal,
        wal_state: publishers.wal,
        retention: RetentionConfig {
            segments_kept,
            snapshot_count: config.snapshot_count,
            catchup_entries: config.snapshot_catchup_entries,
            recovered_snapshot: booted.snapshot_index,
        },
        snap_dir: dir.snap(),
        loss_marker: Some(LostEntryMarker::of(dir.member())),
        checkpointer: checkpointer.clone(),
    };
    let ((attached, is_attached), peers) = (oneshot::channel(), transport.clone());
    let raft_actor = RaftActor::start_in_arbiter(&raft_thread, move |ctx| {
        // Before the actor starts, since that may already commit entries.
        links.handle.attach(ctx.address().recipient().into());
        let _ = attached.send(());
        RaftActor::recovered(driver, links, files, peers)
    });
    is_attached.await.map_err(|_| "RaftActor did not start".to_owned())?;
    let (raft, shutdown) = (Mailbox::from(raft_actor.recipient()), base.shutdown.clone());
    let first = Checkpointer {
        file: booted.checkpoint,
        engine: engine.clone(),
        replaced_engines: Vec::new(),
        reader: base.reader.clone(),
        snaps_kept: config.max_snapshots,
        schedule: Schedule::new(base.clock.now()),
        inbox: checkpointer.inbox.clone(),
        host: Arc::new(ActorHost { raft, state: publishers.checkpoint, shutdown }),
        clock: base.clock.clone(),
    };
    let checkpointing = (checkpointer.spawn(first, base.installer(dir, entries)))
        .map_err(|error| format!("failed to start the checkpointer: {error}"))?;

    let serving = Arc::new(watch::Sender::new(true));
    let defragmenter = Defragmenter {
        engine: engine.clone(),
        store: store_actor.recipient(),
        reader: base.reader.clone(),
        serving: config.experimental_stop_grpc_service_on_defrag.then(|| serving.clone()),
        checkpointer,
        turn: Arc::default(),
    };
    let leader = LeaderClient { raft: base.raft.clone(), pool: Pool::new(base.connector) };
    let core = LocalNode {
        lessor: Lessor { keeper: lease_keeper, leases, renewals, raft: base.raft.clone() },
        cluster: ClusterAdmin {
            leader,
            transport: transport.clone(),
            strict_reconfig: config.strict_reconfig_check,
            max_learners: config.max_learners,
        },
        tree: V2Tree { raft: base.raft.clone(), store: config.enable_v2.then(|| store.clone()) },
        raft: base.raft,
        watch_hub,
        auth,
        defragmenter,
        transport,
        prefix_quotas,
    };
    let imaged = engine.clone();
    let image = Box::new(move || -> Result<Box<dyn Image>, String> {
        let view = imaged.now().view().map_err(|error| error.to_string())?;
        Ok(Box::new(StoreImage::new(view)))
    });
    let reads = Reads { reader: base.reader, quota, image };
    let (core, reads) = (Arc::new(core), Arc::new(reads));
    Ok(Member {
        core,
        reads,
        admission,
        activity,
        serving,
        lifecycle: publishers.lifecycle,
        shutdown: base.shutdown,
        has_restored_version: booted.has_restored_version,
        store,
        disk_keeper,
        stores,
        checkpointing,
        engine,
        history,
        sink,
    })
}

/// Publishes the recovered state, before any actor runs.
fn publish(booted: &Booted) -> Publishers {
    let publishers = Publishers::new(booted.member, booted.cluster_id);
    let (store, recovery) = (&publishers.store, &booted.recovery);
    let applied = recovery.hard_state().commit;
    store.publish_recovered(&booted.state, applied, booted.applied_term);
    // The entries before the snapshot were not read, so any of them may be outdated.
    let outdated =
        booted.snapshot_index.max(recovery.newest_v2()).max(recovery.newest_limited_change());
    store.publish_outdated(outdated);
    store.publish_version_fell(recovery.version_fell_at());
    publishers.wal.publish_synced(applied, 0);
    publishers
}

impl Base<'_> {
    fn checker(&self) -> HashChecker {
        let (connector, wait) = (self.connector.clone(), self.raft.request_timeout());
        HashChecker {
            reader: self.reader.clone(),
            raft: self.raft.clone(),
            ask_hash: periodic::over_the_peer_port(connector, self.shared.cluster_id, wait),
            request_timeout: wait,
        }
    }

    /// Dials the other members; those in `remotes` may be answered until the log tells of them.
    fn connect(
        &self,
        raft_runtime: Handle,
        snap_dir: PathBuf,
        remotes: &[Listed],
    ) -> (Transport, Arc<Sink>) {
        let config = self.config;
        let sink =
            Arc::new(Sink::new(self.raft.clone(), self.shutdown.clone(), config.v2_deprecation));
        let urls = &config.initial_advertise_peer_urls;
        let transport = rafthttp::Config {
            local: self.shared.member_id,
            cluster: self.shared.cluster_id,
            snap_dir,
            local_urls: urls.iter().map(ToString::to_string).collect(),
            connector: self.connector.clone(),
            dial_timeout: Duration::from_secs(1) + self.election_timeout,
            election_timeout: self.election_timeout,
            read_timeout: config.raft_read_timeout,
            write_timeout: config.raft_write_timeout,
        };
        let transport =
            Transport::with_streams_on(raft_runtime, Handle::current(), transport, sink.clone());
        if config.enable_v2 {
            transport.count();
        }
        for remote in remotes {
            transport.add_remote(MemberId(remote.id), &remote.peer_urls.join(","));
        }
        for member in self.shared.store.members().iter() {
            transport.change(PeerChange::Add(member.clone()));
        }
        (transport, sink)
    }

    fn lease_keeper(
        &self,
        thread: &ArbiterHandle,
        leases: &LeaseReader,
        renewals: &Arc<Renewals>,
        activity: Arc<Activity>,
    ) -> LeaseHandle {
        let checkpoints = self.config.experimental_enable_lease_checkpoint;
        let terms = lease_keeper::Terms {
            extension: self.election_timeout,
            checkpoint_interval: checkpoints.then_some(lease_keeper::CHECKPOINT_INTERVAL),
        };
        let (leases, renewals) = (leases.clone(), renewals.clone());
        let (raft, clock) = (self.raft.clone(), self.clock.clone());
        let listener = Arc::new(move |expired| activity.lease_expired(expired));
        let keeper = rt::supervise(thread, clock, move || {
            LeaseKeeper(LeaseState::new(&leases, terms, renewals.clone(), raft.clone()))
                .with_listener(listener.clone())
        });
        LeaseHandle::new(keeper.recipient())
    }

    /// Starts AuthActor and its threads.
    fn auth(&self, machine: &Machine, provider: Arc<Provider>) -> Result<AuthClient, String> {
        let config = self.config;
        let bcrypt_cost = password::cost(config.bcrypt_cost);
        if bcrypt_cost != config.bcrypt_cost {
            tracing::warn!(
                "given-cost" = config.bcrypt_cost,
                "default-cost" = bcrypt_cost,
                "use default bcrypt cost instead of the invalid given cost"
            );
        }
        let passwords = Passwords::start(threads::count())
            .map_err(|error| format!("failed to start the threads that hash passwords: {error}"))?;
        let parts = (provider.clone(), self.clock.clone());
        let actor = rt::supervise(&rt::named_thread("auth"), self.clock.clone(), move || {
            AuthActor::new(parts.0.clone(), passwords.clone(), parts.1.clone())
        });
        Ok(AuthClient(Arc::new(AuthDeps {
            proven: Proven::new().map_err(|_| "the system has no random numbers".to_owned())?,
            view: machine.auth_reader(),
            leases: machine.lease_reader(),
            provider,
            actor,
            shared: self.shared.clone(),
            clock: self.clock.clone(),
            certificates: config.client_tls.client_cert_auth,
            bcrypt_cost,
            patience: self.raft.request_timeout(),
        })))
    }

    /// With `--auto-compaction-retention`.
    fn compactor(&self, thread: &ArbiterHandle) {
        let retention = match self.config.auto_compaction {
            AutoCompaction::Off => return,
            AutoCompaction::Periodic(period) => Retention::Period(period),
            AutoCompaction::Revision(kept) => Retention::Revisions(kept),
        };
        let (timeout, reader) = (self.raft.request_timeout(), self.reader.clone());
        let (raft, clock) = (self.raft.clone(), self.clock.clone());
        rt::supervise(thread, clock.clone(), move || {
            Compactor::begin(retention, timeout, reader.clone(), raft.clone(), clock.clone())
        });
    }

    /// With `--experimental-corrupt-check-time` or the check of compactions.
    fn corruption(&self, thread: &ArbiterHandle, checker: HashChecker) {
        let config = self.config;
        let intervals = periodic::Intervals {
            store: Some(config.experimental_corrupt_check_time).filter(|time| !time.is_zero()),
            compactions: config
                .experimental_compact_hash_check_enabled
                .then_some(config.experimental_compact_hash_check_time),
        };
        if !intervals.are_none() {
            let runtime = Handle::current();
            rt::supervise(thread, self.clock.clone(), move || {
                Corruption::with_checker(checker.clone(), intervals, runtime.clone())
            });
        }
    }

    fn quota_keeper(&self, setup: PrefixQuotaSetup, machine: &mut Machine) -> Arc<PrefixQuotas> {
        let quota = u64::try_from(machine.quota_reader().bytes_max()).ok();
        let quota = quota.filter(|_| setup.is_automatic);
        let quotas = PrefixQuotas::new(quota, self.reader.clone(), self.raft.request_timeout());
        machine.observe_usage(quotas.clone());
        let (kept, raft) = (quotas.clone(), self.raft.clone());
        rt::supervise(&rt::named_thread("quota-keeper"), self.clock.clone(), move || {
            QuotaKeeper::new(kept.clone(), setup.file.clone(), raft.clone())
        });
        quotas
    }

    fn disk_keeper(
        &self,
        state: Publisher<PublishedDisk>,
        dir: PathBuf,
        spare: Arc<SegmentPreallocator>,
        transport: &Transport,
        files: MemberFiles,
    ) -> DiskHandle {
        let (shared, shutdown, clock) =
            (Arc::new(state), self.shutdown.clone(), self.clock.clone());
        let deps =
            DiskKeeperLinks { dir, spare, shared, shutdown, transport: transport.clone(), clock };
        let make = move || DiskKeeper::linked(deps.clone()).with_files(files.clone());
        let keeper = rt::supervise(&rt::named_thread("disk-keeper"), self.clock.clone(), make);
        DiskHandle(keeper.recipient())
    }

    fn installer(&self, dir: DataDir, log: WalReader) -> Install {
        let (state, options) = (self.shared.clone(), boot::options(self.config));
        let identity = Metadata { node_id: state.member_id.0, cluster_id: state.cluster_id.0 };
        let mut installer = Installer { dir, log, identity, options, is_quarantined: false };
        Box::new(move |replacement| {
            let installed = installer.install(replacement, state.store.loss().as_ref());
            installed.map_err(|error| error.to_string())
        })
    }

    fn store_config(&self) -> store::StoreConfig {
        store::StoreConfig {
            compact_rows: self.config.experimental_compaction_batch_limit,
            compact_pause: self.config.experimental_compaction_sleep_interval,
            slow_apply: self.config.experimental_warning_apply_duration,
            clock: self.clock.clone(),
        }
    }

    /// Starts the two together, since they share the pool for watch events and the pacer.
    fn admission_and_watch_hub(&self, store: &StoreHandle) -> (Arc<Admission>, WatchHandle) {
        let memory = memory_limit::Parts::of(self.config.memory_limit);
        let (pool, pacer) = (WatchPool::new(memory.events), Arc::<BulkPacer>::default());
        let shared = self.shared.clone();
        let admission = Admission::start(AdmissionConfig {
            memory_bytes: memory.clients,
            checkpoint_lag: Box::new(move || shared.checkpoint_lag()),
            watch_pool: pool.clone(),
            pacer: pacer.clone(),
            clock: self.clock.clone(),
        });
        let (reader, store) = (self.reader.clone(), store.clone());
        let of_hub = pool.clone();
        let hub = rt::supervise(&rt::named_thread("watch-hub"), self.clock.clone(), move || {
            let state = WatchState::new(reader.clone(), store.clone(), of_hub.clone());
            WatchHub::from_state(state, pacer.clone())
        });
        (admission, WatchHandle::new(hub, pool))
    }
}

impl Member {
    /// Lets peers' messages through to Raft once their histories were compared, and goes on
    /// comparing. The peer ports must be served, since peers that start at once wait likewise.
    pub async fn join_peers(&self) {
        self.history.check_at_start().await;
        self.sink.open();
        let history = self.history.clone();
        tokio::spawn(async move { history.run().await });
    }

    /// Ends raft and then the store, which makes sure that what is applied is in the engine.
    pub async fn stop_actors(&self) {
        let (done, finished) = oneshot::channel();
        self.core.raft.send(ToRaft::Stop(done));
        let _ = finished.await;
        self.store.stop().await;
    }
}
