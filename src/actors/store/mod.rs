//! StoreActor owns the replicated state, and is its only writer.
//!
//! This file runs [`StoreState`] on actix, and carries out the [`StoreIo`] that it returns.

mod agreement;
mod alarm_log;
mod compaction;
pub(crate) mod handle;
mod healing;
mod member_log;
pub(crate) mod messages;
mod self_repair;
pub(crate) mod state;
pub(crate) mod timings;
mod tree;
mod verification;

pub(crate) use handle::StoreHandle;
pub(crate) use messages::ToStore;
pub(crate) use state::StoreLinks;

use self::compaction::Compaction;
use self::healing::Healing;
use self::state::{StoreEffect, StoreIo, StoreState};
use self::timings::Timings;
use self::tree::TreeWatchers;
use self::verification::Verification;
use crate::actors::checkpointer::{Replacement, Trigger};
use crate::actors::history_guard::HistoryGuard;
use crate::actors::lease_keeper::LeaseHandle;
use crate::actors::node_state::NodeState;
use crate::actors::raft::{ToRaft, Waiter};
use crate::actors::rt;
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use actix::{Actor, AsyncContext, Context, Handler};
use rusd_base::clock::Clock;
use rusd_base::failpoint;
use rusd_base::ids::MemberId;
use rusd_base::threads;
use rusd_cluster::v2::{Image, Stats, Time};
use rusd_cluster::version;
use rusd_mvcc::backend::BackendError;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::Message as RaftMessage;
use rusd_raft::node::StoreWork;
use rusd_rafthttp::Outgoing;
use rusd_rafthttp::stores::Stores;
use rusd_state::apply::Machine;
use rusd_state::replica::consistency_check::ROUND;
use rusd_state::replica::{Agreed, EntryContent};
use rusd_storage::engine;
use rusd_storage::image::StoreImage;
use rusd_storage::markers::{Outvoted, UnverifiedMarker};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How often waiters whose callers have gone are forgotten, and an idle position written.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How often a leader has the log remove v2 nodes that are over (etcd v3.5.17 `server.go`
/// SyncTicker).
const V2_SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// A member ends this long after its own removal was applied (etcd v3.5.17 `server.go`
/// applyEntries), so that others hear of the removal from it.
const REMOVED_STOP_DELAY: Duration = Duration::from_secs(1);

/// What the flags say about the work of this actor.
#[derive(Clone)]
pub struct Pace {
    /// Rows of one batch of a compaction.
    pub compact_rows: usize,
    /// Pause for each such batch.
    pub compact_pause: Duration,
    /// A request whose apply takes longer is worth a warning.
    pub slow_apply: Duration,
    /// Measures that.
    pub clock: Arc<dyn Clock>,
}

pub type View = Box<dyn Fn() -> std::result::Result<engine::View, BackendError> + Send>;

/// Snapshots, there and back.
pub struct SnapshotParts {
    pub trigger: Trigger,
    /// Of what the machine has handed to its engine.
    pub view: View,
    /// Sends one to a member that is behind. RaftActor is told what becomes of it.
    pub send: Box<dyn Fn(Outgoing) + Send>,
    /// The way to other members' stores.
    pub stores: Arc<Stores>,
    pub outvoted: Outvoted,
    pub unverified: UnverifiedMarker,
    /// Who turns on etcd's periodic checks counts on their alarm, and an exchange would come first.
    pub has_periodic_checks: bool,
}

/// See the module. A panic ends the process.
pub struct StoreActor {
    store: StoreState,
    shared: Arc<NodeState>,
    shutdown: ShutdownHandle,
    pace: Pace,
    tree_watchers: TreeWatchers,
    /// What the metrics have of the tree's counts.
    tree_counted: Stats,
    timings: Timings,
    /// Those that the compaction at hand has taken.
    compact_steps: usize,
    applied_at: std::time::Instant,
    /// Since when a compaction has waited for the saved index.
    index_awaited_since: Option<std::time::Instant>,
    snapshots: SnapshotParts,
    /// Members that were asked what entries have done there, and have yet to answer.
    asking: BTreeSet<MemberId>,
    healing: Healing,
    history: Option<(Arc<HistoryGuard>, PathBuf)>,
    verification: Option<Verification>,
}

impl StoreActor {
    /// Takes over the recovered state. Start it in an Arbiter of its own.
    pub(crate) fn recovered(
        state: Agreed,
        links: StoreLinks,
        shutdown: ShutdownHandle,
        pace: Pace,
        snapshots: SnapshotParts,
    ) -> StoreActor {
        let donor = snapshots.unverified.read();
        StoreActor {
            verification: donor.map(|donor| Verification::new(donor, pace.clock.now())),
            shared: links.state.reader(),
            store: StoreState::new(state, links),
            applied_at: pace.clock.now(),
            shutdown,
            pace,
            tree_watchers: TreeWatchers::default(),
            tree_counted: Stats::default(),
            timings: Timings::new(),
            compact_steps: 0,
            index_awaited_since: None,
            snapshots,
            asking: BTreeSet::new(),
            healing: Healing::default(),
            history: None,
        }
    }

    /// Has repairs compare the donor's history, use the files in `member_dir` if there is no donor,
    /// and mark the stores that they make redundant.
    pub(crate) fn guarding_history(
        mut self,
        guard: Arc<HistoryGuard>,
        member_dir: PathBuf,
    ) -> Self {
        self.history = Some((guard, member_dir));
        self
    }

    fn apply(&mut self, work: StoreWork<Waiter>, ctx: &mut Context<Self>) {
        let (timings, pace, trigger) = (&mut self.timings, &self.pace, &mut self.snapshots.trigger);
        let mut begun = pace.clock.now();
        let _busy = rusd_obs::busy::APPLY.start(begun);
        let effects = self.store.apply(work, |_, done| {
            let ended = pace.clock.now();
            if let EntryContent::V2(_) = &done.asked {
                trigger.note_v2(ended);
            }
            if done.version_fell {
                trigger.insist();
            }
            timings.applied(ended.duration_since(begun), done, pace.slow_apply);
            begun = ended;
        });
        self.applied_at = begun;
        self.count_tree();
        self.tell_tree_watchers();
        self.run_effects(effects.unwrap_or_else(|error| rt::fatal(&error)), ctx);
    }

    /// Replaces the store, and applies the entries that have waited for that.
    fn install(&mut self, machine: Machine, ctx: &mut Context<Self>) {
        failpoint::hit(failpoint::INSTALL_SWAP);
        let (effects, replaced, held) = self.store.replica.installed(machine);
        drop(threads::blocking(move || drop(replaced)));
        self.run_effects(effects, ctx);
        held.into_iter().for_each(|work| self.apply(work, ctx));
    }

    fn run_effects(
        &mut self,
        effects: impl IntoIterator<Item = StoreEffect>,
        ctx: &mut Context<Self>,
    ) {
        for effect in effects {
            if let Some(io) = self.store.run_effect(effect) {
                self.run_io(io, ctx);
            }
        }
    }

    fn run_io(&mut self, io: StoreIo, ctx: &mut Context<Self>) {
        match io {
            StoreIo::Compact => ctx.notify(Compaction::Step),
            StoreIo::OpenSnapshot(index) => {
                self.require_verification(self.shared.raft.standing().leader);
                let actor = ctx.address().recipient();
                self.snapshots.trigger.install(Replacement::Snapshot(index), actor);
            }
            StoreIo::Replaced => {
                self.keep_tree_changes();
                self.resume_compacting(ctx);
            }
            StoreIo::SnapshotInstalled(index) => {
                self.snapshots.trigger.installed(index, self.shared.wal.written_bytes());
            }
            StoreIo::SendSnapshot(message, tree) => self.send_snapshot(*message, tree),
            StoreIo::Lost => self.healing.begin(self.pace.clock.now()),
            StoreIo::Diverged(reason) => self.mark_store_wrong(&reason),
            StoreIo::Repaired(reason) => self.healed(&reason),
            StoreIo::Removed => {
                ctx.run_later(REMOVED_STOP_DELAY, |actor, _| {
                    actor.shutdown.request(ShutdownReason::Removed);
                });
            }
            StoreIo::Fatal(reason) => rt::fatal(&reason),
        }
    }

    fn send_snapshot(&self, message: RaftMessage, tree: Image) {
        let to = MemberId(message.to);
        if !self.store.replica.has_store() {
            return self.store.links.raft.send(ToRaft::SnapStatus { to, delivered: false });
        }
        match (self.snapshots.view)() {
            Ok(view) => {
                let index = message.get_snapshot().get_metadata().index;
                tracing::info!(to = %to, "snapshot-index" = index, "sending merged snapshot");
                let database = Box::new(StoreImage::new(view));
                (self.snapshots.send)(Outgoing { message, tree, database });
            }
            Err(error) => {
                tracing::error!(%error, "failed to make a database snapshot");
                self.store.links.raft.send(ToRaft::SnapStatus { to, delivered: false });
            }
        }
    }

    /// Asks for a snapshot of what is applied.
    fn snap_if_due(&mut self) {
        let index = self.store.replica.applied_index();
        let (log_bytes, now) = (self.shared.wal.written_bytes(), self.pace.clock.now());
        let trigger = &mut self.snapshots.trigger;
        if self
            .shared
            .disk
            .wal_intact_from()
            .is_some_and(|intact_from| trigger.index() < intact_from)
        {
            trigger.insist();
        }
        // The log keeps what a store lacks that is on its way.
        let is_leaving = self.store.replica.is_installing() || self.healing.is_under_way();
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
        trigger.snap(self.store.replica.point(), log_bytes);
    }

    /// Ends a member that the cluster has left behind (etcd v3.5.17 `membership/cluster.go`
    /// SetVersion). What it still catches up with may tell of versions that were given up.
    fn check_version(&self) {
        let (members, downgrade) = (self.shared.store.members(), self.shared.store.downgrade());
        if self.store.replica.has_store()
            && self.shared.store.applied_index() >= self.shared.raft.standing().committed
            && let Some(why) = version::outgrown(members.version(), downgrade.as_deref())
        {
            rt::fatal(&why);
        }
    }

    fn sweep(&mut self, ctx: &mut Context<Self>) {
        ctx.run_later(SWEEP_INTERVAL, |actor, ctx| {
            rt::or_abort("StoreActor", || {
                actor.store.sweep();
                actor.forget_tree_watchers();
                actor.check_version();
                actor.snap_if_due();
            });
            actor.sweep(ctx);
        });
    }

    fn look_after_store(&mut self, ctx: &mut Context<Self>) {
        rt::or_abort("StoreActor", || {
            self.verify_copy(ctx);
            self.compare(ctx);
            self.heal(ctx);
        });
        // A member that is alone has nobody to ask, and sleeps on.
        let pause = if self.store.others().is_empty() { SWEEP_INTERVAL } else { ROUND };
        ctx.run_later(pause, Self::look_after_store);
    }

    /// Nodes of the v2 tree end when the log says so, at the leader's time.
    fn sync_v2(&mut self, ctx: &mut Context<Self>) {
        ctx.run_later(V2_SYNC_INTERVAL, |actor, ctx| {
            rt::or_abort("StoreActor", || {
                let tree = actor.store.replica.state.cluster.tree();
                if tree.has_ttl_keys() && actor.shared.raft.standing().is_leader {
                    let Time(time) = Time::of_day(actor.pace.clock.unix());
                    let method = "SYNC".to_owned();
                    let request = rpc::Request { method, time, ..Default::default() };
                    actor.store.links.raft.submit_v2(request);
                }
            });
            actor.sync_v2(ctx);
        });
    }
}

impl Actor for StoreActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(rusd_base::limits::RAFT_MAILBOX_MAX);
        self.resume_compacting(ctx);
        self.look_after_store(ctx);
        self.sweep(ctx);
        self.sync_v2(ctx);
    }
}

impl Handler<ToStore> for StoreActor {
    type Result = ();

    fn handle(&mut self, told: ToStore, ctx: &mut Self::Context) {
        rt::or_abort("StoreActor", || match told {
            ToStore::Connect { raft, lease_keeper } => {
                self.store.links.raft.attach(raft.into());
                self.store.links.leases = LeaseHandle::new(lease_keeper);
            }
            ToStore::Work(told) => {
                self.apply(told, ctx);
                self.snap_if_due();
            }
            ToStore::Installed(machine) => self.install(machine, ctx),
            ToStore::NotExchanged(error) => self.not_exchanged(&error, ctx),
            ToStore::Asked(asked) => self.answer(asked),
            ToStore::Watch { epoch, hub } => self.store.set_feed(epoch, hub),
            ToStore::Tree(ask) => self.ask_tree(*ask),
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
