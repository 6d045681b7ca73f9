//! StoreActor owns the replicated state, and is its only writer.
//!
//! This file runs [`StoreState`] on actix, with the real disk and network (`actix_io.rs`).

mod actix_io;
mod alarm_log;
pub(crate) mod compaction;
pub(crate) mod handle;
pub(crate) mod io;
mod member_log;
pub(crate) mod messages;
mod salvage;
pub(crate) mod state;
pub(crate) mod timings;
mod tree;

pub(crate) use actix_io::StoreConfig;
#[doc(hidden)]
pub use actix_io::StoreConfig as Pace;
pub(crate) use handle::StoreHandle;
pub(crate) use messages::ToStore;
pub(crate) use state::StoreLinks;

use self::actix_io::{ActixIo, StoreDeps};
use self::compaction::Compaction;
use self::io::StoreEvent;
use self::state::StoreState;
use self::timings::Timings;
use self::tree::TreeService;
use crate::actors::checkpointer::Trigger;
use crate::actors::consistency::history::HistoryGuard;
use crate::actors::lease_keeper::handle::LeaseHandle;
use crate::actors::node_state::NodeState;
use crate::actors::raft::messages::Waiter;
use crate::actors::rt;
use crate::actors::shutdown::ShutdownHandle;
use actix::{Actor, AsyncContext, Context, Handler};
use rusd_base::{failpoint, pinned_path, threads};
use rusd_cluster::v2::Time;
use rusd_cluster::version;
use rusd_mvcc::backend::BackendError;
use rusd_pb::etcdserverpb as rpc;
use rusd_raft::effect::StoreWork;
use rusd_rafthttp::Outgoing;
use rusd_rafthttp::stores::{Asked as PeerRequest, Stores};
use rusd_state::apply::Machine;
use rusd_state::consistency::copy::UnverifiedCopy;
use rusd_state::consistency::digests::ROUND;
use rusd_state::repair::{Repair, RepairError, RepairEvent};
use rusd_state::replica::{EntryContent, LossCause, ReplicatedState};
use rusd_storage::engine;
use rusd_storage::image::StoreImage;
use rusd_storage::markers::{Outvoted, UnverifiedMarker};
use rusd_storage::snap::Received;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How often waiters whose callers have gone are forgotten, and an idle position written.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How often a leader has the log remove v2 nodes that are over (etcd v3.5.17 `server.go`
/// SyncTicker).
const V2_SYNC_INTERVAL: Duration = Duration::from_millis(500);

type PeriodicStep = fn(&mut StoreActor, &mut Context<StoreActor>) -> Duration;

pub type View = Box<dyn Fn() -> std::result::Result<engine::View, BackendError> + Send>;

/// What StoreActor needs to take, send and receive snapshots, and to repair its store.
pub struct SnapshotParts {
    pub trigger: Trigger,
    /// Of what the machine has handed to its engine.
    pub view: View,
    /// Sends one to a member that is behind. RaftActor gets the outcome.
    pub send: Box<dyn Fn(Outgoing) + Send>,
    /// The way to other members' stores.
    pub stores: Arc<Stores>,
    pub outvoted: Outvoted,
    pub unverified: UnverifiedMarker,
    /// etcd's periodic checks are on, so a store that differs is left to them.
    pub has_periodic_checks: bool,
}

/// See the module. A panic ends the process.
pub struct StoreActor {
    store: StoreState<Received>,
    deps: StoreDeps,
    shared: Arc<NodeState>,
    config: StoreConfig,
    tree: TreeService,
    timings: Timings,
}

impl StoreActor {
    /// Takes over the recovered state. Start it in an Arbiter of its own.
    pub(crate) fn recovered(
        state: ReplicatedState,
        links: StoreLinks,
        shutdown: ShutdownHandle,
        config: StoreConfig,
        snapshots: SnapshotParts,
    ) -> StoreActor {
        let (now, shared) = (config.clock.now(), links.state.reader());
        let marker = snapshots.outvoted.read().as_deref().map(LossCause::of_marker);
        let unverified = snapshots.unverified.read().map(|donor| UnverifiedCopy::new(donor, now));
        let repair =
            Repair::new(shared.member_id, snapshots.has_periodic_checks, marker, unverified);
        let compaction = Compaction::new(config.compact_rows, config.compact_pause, now);
        let deps = StoreDeps { snapshots, raft: links.raft.clone(), shutdown, history: None };
        let store = StoreState::new(state, links, repair, compaction);
        let (tree, timings) = Default::default();
        StoreActor { store, deps, shared, config, tree, timings }
    }

    /// Has repairs compare the donor's history, use the files in `dir` if there is no donor,
    /// and mark the stores that they make redundant.
    pub(crate) fn guarding_history(mut self, guard: Arc<HistoryGuard>, dir: PathBuf) -> Self {
        self.deps.history = Some((guard, dir));
        self
    }

    fn run<T>(
        &mut self,
        ctx: &mut Context<Self>,
        step: impl FnOnce(&mut StoreState<Received>, &mut ActixIo) -> Result<T, RepairError>,
    ) -> T {
        let result = step(&mut self.store, &mut ActixIo(&mut self.deps, ctx));
        result.unwrap_or_else(|error| rt::fatal(&pinned_path::resolve(&error.to_string())))
    }

    fn apply(&mut self, work: StoreWork<Waiter>, ctx: &mut Context<Self>) {
        let (config, trigger) = (&self.config, &mut self.deps.snapshots.trigger);
        let mut begun = config.clock.now();
        let _busy = rusd_obs::busy::APPLY.start(begun);
        let effects = self.store.apply(work, |_, applied| {
            let ended = config.clock.now();
            if let EntryContent::V2(_) = &applied.content {
                trigger.note_v2(ended);
            }
            if applied.version_fell {
                trigger.force();
            }
            self.timings.applied(ended.duration_since(begun), applied, config.slow_apply);
            begun = ended;
        });
        let effects = effects.unwrap_or_else(|error| rt::fatal(&error.to_string()));
        // The v2 watchers learn of a change before its proposer does.
        let tree = self.store.replica.state.cluster.tree_mut();
        self.tree.count(tree);
        self.tree.notify(tree);
        self.run(ctx, |store, io| store.run_effects(effects, io));
    }

    /// Replaces the store, and applies the entries that have waited for that.
    fn install(&mut self, machine: Machine, ctx: &mut Context<Self>) {
        failpoint::hit(failpoint::INSTALL_SWAP);
        let (effects, replaced, waiting) = self.store.replica.replace_store(machine);
        drop(threads::blocking(move || drop(replaced)));
        self.tree.keep_changes(self.store.replica.state.cluster.tree_mut());
        self.run(ctx, |store, io| store.run_effects(effects, io));
        waiting.into_iter().for_each(|work| self.apply(work, ctx));
    }

    /// Dropping the reply is a refusal.
    fn serve_peer(&mut self, request: PeerRequest) {
        match request {
            PeerRequest::Marks(of, reply) => _ = self.store.digests(of).map(|it| reply.send(it)),
            PeerRequest::Store(index_min, reply) => {
                if self.store.may_donate(index_min)
                    && let Ok(view) = (self.deps.snapshots.view)()
                {
                    let _ = reply.send(Box::new(StoreImage::new(view)));
                }
            }
        }
    }

    /// Asks for a snapshot of what is applied.
    fn snap_if_due(&mut self) {
        let index = self.store.replica.applied_index();
        let (log_bytes, now) = (self.shared.wal.written_bytes(), self.config.clock.now());
        let trigger = &mut self.deps.snapshots.trigger;
        if self.shared.disk.wal_intact_from().is_some_and(|intact| trigger.index() < intact) {
            trigger.force();
        }
        // The WAL must keep the entries that the store's replacement lacks.
        let is_leaving = self.store.replica.is_installing() || self.store.repair.is_under_way();
        if is_leaving || !trigger.is_due(index, log_bytes, now) {
            return;
        }
        tracing::info!(
            "local-member-id" = %self.shared.member_id,
            "local-member-applied-index" = index,
            "local-member-snapshot-index" = trigger.index(),
            "local-member-snapshot-count" = trigger.count(),
            "triggering snapshot"
        );
        trigger.snap(self.store.replica.snapshot_state(), log_bytes);
    }

    /// Ends a member that the cluster has left behind (etcd v3.5.17 `membership/cluster.go`
    /// SetVersion). What it still catches up with may tell of versions that were given up.
    fn check_version(&self) {
        let (members, downgrade) = (self.shared.store.members(), self.shared.store.downgrade());
        if self.store.replica.has_store()
            && self.shared.store.applied_index() >= self.shared.raft.status().committed
            && let Some(why) = version::outgrown(members.version(), downgrade.as_deref())
        {
            rt::fatal(&why);
        }
    }

    /// Runs `step` after `pause`, and again after each pause that it returns.
    fn repeat(ctx: &mut Context<Self>, pause: Duration, step: PeriodicStep) {
        ctx.run_later(pause, move |actor, ctx| {
            let pause = rt::or_abort("StoreActor", || step(actor, ctx));
            Self::repeat(ctx, pause, step);
        });
    }

    fn sweep(&mut self, _: &mut Context<Self>) -> Duration {
        self.store.sweep();
        self.tree.sweep(self.store.replica.state.cluster.tree_mut());
        self.check_version();
        self.snap_if_due();
        SWEEP_INTERVAL
    }

    fn check_store(&mut self, ctx: &mut Context<Self>) -> Duration {
        self.run(ctx, |store, io| store.check_store(io));
        // A member that is alone has nobody to ask, and sleeps on.
        if self.store.others().is_empty() { SWEEP_INTERVAL } else { ROUND }
    }

    /// Nodes of the v2 tree expire when the log says so, at the leader's time.
    fn sync_v2(&mut self, _: &mut Context<Self>) -> Duration {
        let tree = self.store.replica.state.cluster.tree();
        if tree.has_ttl_keys() && self.shared.raft.status().is_leader {
            let (Time(time), method) = (Time::of_day(self.config.clock.unix()), "SYNC".to_owned());
            self.store.links.raft.submit_v2(rpc::Request { method, time, ..Default::default() });
        }
        V2_SYNC_INTERVAL
    }
}

impl Actor for StoreActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(rusd_base::limits::RAFT_MAILBOX_MAX);
        self.store.resume_compaction(&mut ActixIo(&mut self.deps, ctx));
        let pause = rt::or_abort("StoreActor", || self.check_store(ctx));
        Self::repeat(ctx, pause, Self::check_store);
        Self::repeat(ctx, SWEEP_INTERVAL, Self::sweep);
        Self::repeat(ctx, V2_SYNC_INTERVAL, Self::sync_v2);
    }
}

impl Handler<ToStore> for StoreActor {
    type Result = ();

    fn handle(&mut self, message: ToStore, ctx: &mut Self::Context) {
        rt::or_abort("StoreActor", || match message {
            ToStore::Connect { raft, lease_keeper } => {
                self.store.links.raft.attach(raft.into());
                self.store.links.leases = LeaseHandle::new(lease_keeper);
            }
            ToStore::Work(work) => {
                self.apply(work, ctx);
                self.snap_if_due();
            }
            ToStore::Installed(machine) => self.install(machine, ctx),
            // The copy of a repair could not be opened.
            ToStore::NotExchanged(error) => {
                let event = StoreEvent::Repair(RepairEvent::InstallFailed(error));
                self.run(ctx, |store, io| store.handle(event, io));
                self.store.replica.cancel_install().into_iter().for_each(|it| self.apply(it, ctx));
            }
            ToStore::Asked(request) => self.serve_peer(request),
            ToStore::Watch { epoch, hub } => self.store.set_feed(epoch, hub),
            ToStore::Tree(it) => self.tree.serve(*it, self.store.replica.state.cluster.tree_mut()),
            ToStore::Shrink(done) => {
                self.store.replica.state.machine.shrink();
                let _ = done.send(());
            }
            ToStore::Stop(done) => {
                self.store.replica.state.machine.flush_position();
                let _ = done.send(());
            }
        });
    }
}

impl Handler<StoreEvent<Received>> for StoreActor {
    type Result = ();

    fn handle(&mut self, event: StoreEvent<Received>, ctx: &mut Self::Context) {
        rt::or_abort("StoreActor", || self.run(ctx, |store, io| store.handle(event, io)));
    }
}
