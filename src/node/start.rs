//! The stages of a start behind the recovery of a member's state (`boot.rs`): each takes what it
//! needs, and gives back what those after it do.

use crate::actors::auth::handle::AuthHandle;
use crate::actors::auth::{AuthActor, Passwords, Proven, Provider};
use crate::actors::checkpointer::{self, CheckpointerHandle, Trigger};
use crate::actors::compactor::Compactor;
use crate::actors::core::{self, Core};
use crate::actors::corruption::{self, Checker, Corruption};
use crate::actors::defragment::Defragmenter;
use crate::actors::disk_keeper::{DiskKeeper, DiskKeeperDeps, MemberFiles};
use crate::actors::history_guard::HistoryGuard;
use crate::actors::inbox::{Inbox, Outlet};
use crate::actors::lease_keeper::{self, LeaseKeeper};
use crate::actors::messages::{ToDiskKeeper, ToLeaseKeeper, ToRaft, ToStore};
use crate::actors::published::Published;
use crate::actors::raft::{Parts, RaftActor};
use crate::actors::rt;
use crate::actors::store::{self, StoreActor};
use crate::actors::watch_hub::{WatchHandle, WatchHub};
use crate::grpc::Reads;
use crate::grpc::activity::{Activity, ActivityConfig};
use crate::grpc::admission::{Admission, AdmissionConfig};
use crate::node::boot::{self, Booted};
use crate::node::glue::{self, Sink};
use actix::{Actor, AsyncContext as _, Recipient};
use actix_rt::ArbiterHandle;
use rusd_base::backpressure::WatchPool;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::ids::MemberId;
use rusd_base::pacer::BulkPacer;
use rusd_base::{govalue, memory_limit, threads};
use rusd_cluster::members::{Member as Listed, PeerChange};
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
use rusd_storage::engine::Current;
use rusd_storage::image::{Image, StoreImage};
use rusd_storage::markers::{LostEntryMarker, Outvoted, UnverifiedMarker};
use rusd_storage::wal::{Spare, Wal, WalReader};
use rusd_transport::tls::Connector;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

/// A member whose actors run.
pub struct Member {
    pub core: Arc<Core>,
    pub reads: Arc<Reads>,
    pub admission: Arc<Admission>,
    pub activity: Arc<Activity>,
    /// What gRPC's health service says of the whole member.
    pub serving: Arc<watch::Sender<bool>>,
    pub raft: Recipient<ToRaft>,
    pub store: Recipient<ToStore>,
    pub disk_keeper: Recipient<ToDiskKeeper>,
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
    shared: Arc<Published>,
    reader: Reader,
    election_timeout: Duration,
    tick_interval: Duration,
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

/// Starts all actors of a recovered member.
pub async fn start(
    config: &Config,
    connector: Connector,
    provider: Arc<Provider>,
    activity: Arc<Activity>,
    booted: Booted,
) -> Result<Member, String> {
    let (shared, outlet) = publish(&booted);
    let Booted { member, wal, log, state, dir, .. } = booted;
    let base = Base {
        config,
        connector,
        clock: Arc::new(SystemClock),
        shared,
        reader: state.machine.reader(),
        election_timeout: Duration::from_millis(config.election_timeout_ms),
        tick_interval: Duration::from_millis(config.heartbeat_interval_ms),
    };
    let checker = base.checker();
    if config.experimental_initial_corrupt_check && booted.existed {
        let checked = checker.at_start().await;
        // A store that cannot be read has no hash, and is exchanged.
        let is_damaged = state.machine.failure().or(state.machine.flaw()).is_some();
        if !is_damaged || state.cluster.members().iter().count() < 2 {
            checked?;
        }
    }
    let settings = Settings {
        member,
        election_ticks: config.election_ticks(),
        pre_vote: config.pre_vote,
        applied: booted.applied,
    };
    let driver = Driver::new(settings, log, wal.reader(), &glue::raft_logger());
    let driver = driver.map_err(|error| error.to_string())?;
    let (raft_thread, raft_runtime) = rt::thread_with_sockets("raft");
    let (transport, sink) = base.connect(raft_runtime, dir.snap(), &booted.remotes);

    // The two that mostly sleep share a thread.
    let derived = rt::named_thread("lease-keeper");
    let (leases, renewals) = (state.machine.lease_reader(), Arc::<Renewals>::default());
    let lease_keeper = base.lease_keeper(&derived, &leases, &renewals, activity.clone());
    let auth = base.auth(&state.machine, provider.clone())?;
    base.compactor(&derived);
    base.corruption(&derived, checker);

    let quota = state.machine.quota_reader();
    let engine = Current::new(booted.engine);
    let checkpointer = CheckpointerHandle::default();
    let mut trigger =
        Trigger::new(checkpointer.clone(), config.snapshot_count, booted.snapshot_index);
    if booted.newest_v2 > 0 {
        trigger.note_v2(base.clock.now());
    }
    // What stands in the log before the snapshot was not read.
    let outdated = booted.snapshot_index.max(booted.newest_v2).max(booted.newest_limited_change);
    base.shared.publish_outdated(outdated);
    let owes_entry = &base.shared.owes_version_entry;
    owes_entry.store(booted.has_restored_version, std::sync::atomic::Ordering::Relaxed);
    if booted.version_fell_at > 0 {
        trigger.insist();
        base.shared.version_fell(booted.version_fell_at);
    }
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
    let (pace, store_shared) = (base.pace(), base.shared.clone());
    let (guard, member_dir) = (history.clone(), dir.member());
    let store = StoreActor::start_in_arbiter(&rt::named_thread("store"), move |_| {
        StoreActor::new(state, store_shared, provider, pace, snapshots)
            .guarding_history(guard, member_dir)
    });
    let store = store.recipient();
    let (admission, watch_hub) = base.admission_and_watch_hub(&store);
    let parts = Parts {
        outlet,
        store: store.clone(),
        lease_keeper: lease_keeper.clone(),
        transport: transport.clone(),
        checkpointer: checkpointer.clone(),
        segments_kept: (config.max_wals > 0).then_some(config.max_wals),
        snapshot_count: config.snapshot_count,
        catchup_entries: config.snapshot_catchup_entries,
        snap_dir: dir.snap(),
        shared: base.shared.clone(),
        clock: base.clock.clone(),
        tick_interval: base.tick_interval,
    };
    let files = MemberFiles {
        member_dir: dir.member(),
        wal: wal.trimmer(),
        segments_kept: parts.segments_kept,
        reader: base.reader.clone(),
    };
    let disk_keeper = base.disk_keeper(dir.snap(), wal.spare(), &transport, files);
    sink.connect_disk_keeper(disk_keeper.clone());
    let entries = wal.reader();
    let recovered = (booted.snapshot_index, LostEntryMarker::of(dir.member()));
    let raft = raft(&raft_thread, parts, (driver, wal), recovered, sink.clone()).await?;
    let checkpointing = checkpointer::Parts {
        checkpoint: booted.checkpoint,
        engine: engine.clone(),
        reader: base.reader.clone(),
        dir: dir.snap(),
        snaps_kept: config.max_snapshots,
        raft: raft.clone(),
        shared: base.shared.clone(),
        clock: base.clock.clone(),
    };
    let install = boot::installer(config, dir, entries, base.shared.clone());
    let checkpointing = checkpointer::start(checkpointer.clone(), checkpointing, install)
        .map_err(|error| format!("failed to start the checkpointer: {error}"))?;

    let serving = Arc::new(watch::Sender::new(true));
    let defragmenter = Defragmenter {
        engine: engine.clone(),
        store: store.clone(),
        reader: base.reader.clone(),
        serving: config.experimental_stop_grpc_service_on_defrag.then(|| serving.clone()),
        checkpointer,
        turn: Arc::default(),
    };
    let core = Core {
        shared: base.shared,
        defragmenter,
        tree: config.enable_v2.then(|| store.clone()),
        lease_keeper,
        watch_hub,
        leases,
        renewals,
        auth,
        leader: Pool::new(base.connector),
        transport,
        strict_reconfig: config.strict_reconfig_check,
        max_learners: config.max_learners,
        clock: base.clock,
        election_timeout: base.election_timeout,
        tick_interval: base.tick_interval,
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
        raft,
        store,
        disk_keeper,
        stores,
        checkpointing,
        engine,
        history,
        sink,
    })
}

/// What everybody may read from the beginning, and the inbox that RaftActor will look into.
fn publish(booted: &Booted) -> (Arc<Published>, Outlet) {
    let (machine, members) = (&booted.state.machine, booted.state.cluster.members());
    let (inbox, outlet) = Inbox::new();
    let shared = Arc::new(Published::new(
        booted.member,
        booted.cluster_id,
        SystemClock.unix(),
        booted.applied,
        members.clone(),
        machine.alarms(),
        inbox,
    ));
    shared.publish_applied(booted.applied, booted.applied_term);
    shared.publish_downgrade(machine.downgrade().map(str::to_owned));
    shared.set_auth(machine.auth_reader());
    shared.publish_given_up(machine.damage().map(|damage| damage.0.clone()));
    if members.is_removed(booted.member) {
        shared.publish_removed();
    }
    (shared, outlet)
}

/// Starts RaftActor. StoreActor and the sink hold its address before it does anything, since its
/// start may already commit entries.
async fn raft(
    thread: &ArbiterHandle,
    parts: Parts,
    (driver, wal): (Driver<WalReader>, Wal),
    (snapshot_index, marker): (u64, LostEntryMarker),
    sink: Arc<Sink>,
) -> Result<Recipient<ToRaft>, String> {
    let (address, addressed) = oneshot::channel();
    RaftActor::start_in_arbiter(thread, move |ctx| {
        let raft = ctx.address().recipient();
        let lease_keeper = parts.lease_keeper.clone();
        parts.store.do_send(ToStore::Connect { raft: raft.clone(), lease_keeper });
        parts.shared.inbox.connect(raft.clone());
        sink.connect(raft.clone());
        let _ = address.send(raft);
        RaftActor::new(parts, driver, wal).recovered(snapshot_index, marker)
    });
    addressed.await.map_err(|_| "RaftActor did not start".to_owned())
}

impl Base<'_> {
    fn request_timeout(&self) -> Duration {
        core::request_timeout(self.election_timeout)
    }

    fn checker(&self) -> Checker {
        let (connector, wait) = (self.connector.clone(), self.request_timeout());
        Checker {
            reader: self.reader.clone(),
            shared: self.shared.clone(),
            ask_hash: corruption::over_the_peer_port(connector, self.shared.cluster_id, wait),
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
        let sink = Arc::new(Sink::new(self.shared.clone(), config.v2_deprecation));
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
        for member in self.shared.members().iter() {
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
    ) -> Recipient<ToLeaseKeeper> {
        let checkpoints = self.config.experimental_enable_lease_checkpoint;
        let terms = lease_keeper::Terms {
            extension: self.election_timeout,
            checkpoint_interval: checkpoints.then_some(lease_keeper::CHECKPOINT_INTERVAL),
        };
        let (leases, renewals) = (leases.clone(), renewals.clone());
        let (shared, clock) = (self.shared.clone(), self.clock.clone());
        let listener = Arc::new(move |expired| activity.lease_expired(expired));
        let keeper = rt::supervise(thread, clock.clone(), move || {
            LeaseKeeper::new(&leases, terms, renewals.clone(), shared.clone(), clock.clone())
                .with_listener(listener.clone())
        });
        keeper.recipient()
    }

    /// Starts AuthActor and its threads.
    fn auth(&self, machine: &Machine, provider: Arc<Provider>) -> Result<AuthHandle, String> {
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
        Ok(AuthHandle {
            proven: Proven::new().map_err(|_| "the system has no random numbers".to_owned())?,
            view: machine.auth_reader(),
            leases: machine.lease_reader(),
            provider,
            actor,
            shared: self.shared.clone(),
            clock: self.clock.clone(),
            certificates: config.client_tls.client_cert_auth,
            bcrypt_cost,
            patience: self.request_timeout(),
        })
    }

    /// With `--auto-compaction-retention`.
    fn compactor(&self, thread: &ArbiterHandle) {
        let retention = match self.config.auto_compaction {
            AutoCompaction::Off => return,
            AutoCompaction::Periodic(period) => Retention::Period(period),
            AutoCompaction::Revision(kept) => Retention::Revisions(kept),
        };
        let (timeout, reader) = (self.request_timeout(), self.reader.clone());
        let (shared, clock) = (self.shared.clone(), self.clock.clone());
        rt::supervise(thread, clock.clone(), move || {
            Compactor::new(retention, timeout, reader.clone(), shared.clone(), clock.clone())
        });
    }

    /// With `--experimental-corrupt-check-time` or the check of compactions.
    fn corruption(&self, thread: &ArbiterHandle, checker: Checker) {
        let config = self.config;
        let intervals = corruption::Intervals {
            store: Some(config.experimental_corrupt_check_time).filter(|time| !time.is_zero()),
            compactions: config
                .experimental_compact_hash_check_enabled
                .then_some(config.experimental_compact_hash_check_time),
        };
        if !intervals.are_none() {
            let runtime = Handle::current();
            rt::supervise(thread, self.clock.clone(), move || {
                Corruption::new(checker.clone(), intervals, runtime.clone())
            });
        }
    }

    fn disk_keeper(
        &self,
        dir: PathBuf,
        spare: Arc<Spare>,
        transport: &Transport,
        files: MemberFiles,
    ) -> Recipient<ToDiskKeeper> {
        let (shared, clock) = (self.shared.clone(), self.clock.clone());
        let deps = DiskKeeperDeps { dir, spare, shared, transport: transport.clone(), clock };
        let make = move || DiskKeeper::new(deps.clone()).with_files(files.clone());
        rt::supervise(&rt::named_thread("disk-keeper"), self.clock.clone(), make).recipient()
    }

    fn pace(&self) -> store::Pace {
        store::Pace {
            compact_rows: self.config.experimental_compaction_batch_limit,
            compact_pause: self.config.experimental_compaction_sleep_interval,
            slow_apply: self.config.experimental_warning_apply_duration,
            clock: self.clock.clone(),
        }
    }

    /// Starts the two together, since they share the pool for watch events and the pacer.
    fn admission_and_watch_hub(&self, store: &Recipient<ToStore>) -> (Arc<Admission>, WatchHandle) {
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
            let (pool, pacer) = (of_hub.clone(), pacer.clone());
            WatchHub::new(reader.clone(), store.clone(), pool, pacer)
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
        self.raft.do_send(ToRaft::Stop(done));
        let _ = finished.await;
        let (done, finished) = oneshot::channel();
        self.store.do_send(ToStore::Stop(done));
        let _ = finished.await;
    }
}
