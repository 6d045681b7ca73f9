//! StoreActor: the only writer. It owns the [`Replica`], tells it what raft has committed, and does
//! what the replica says.

mod agreement;
mod compaction;
mod healing;
mod self_repair;
mod tree;
mod verification;

use self::compaction::Compaction;
use self::healing::Healing;
use self::tree::TreeWatchers;
use self::verification::Verification;
use crate::actors::alarm_log;
use crate::actors::auth::Provider;
use crate::actors::checkpointer::{Replacement, Trigger};
use crate::actors::feed::Feed;
use crate::actors::history_guard::HistoryGuard;
use crate::actors::lease_expiries::AppliedRevoke;
use crate::actors::member_log;
use crate::actors::messages::{ToLeaseKeeper, ToRaft, ToStore, Waiter};
use crate::actors::published::Published;
use crate::actors::rt;
use crate::actors::timings::Timings;
use actix::{Actor, AsyncContext, Context, Handler, Recipient};
use rusd_base::clock::Clock;
use rusd_base::failpoint;
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_base::threads;
use rusd_cluster::members::{Subject, subject};
use rusd_cluster::v2::{Image, Stats, Time};
use rusd_cluster::version;
use rusd_mvcc::backend::BackendError;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::Message as RaftMessage;
use rusd_raft::node::StoreWork;
use rusd_rafthttp::Outgoing;
use rusd_rafthttp::stores::Stores;
use rusd_state::apply::Machine;
use rusd_state::lease;
use rusd_state::replica::consistency_check::ROUND;
use rusd_state::replica::{Agreed, Deed, EntryContent, Replica};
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

pub struct StoreActor {
    replica: Replica<Waiter>,
    shared: Arc<Published>,
    provider: Arc<Provider>,
    pace: Pace,
    raft: Option<Recipient<ToRaft>>,
    lease_keeper: Option<Recipient<ToLeaseKeeper>>,
    /// There while there are watchers; without it no events are made.
    watch_hub: Option<Feed>,
    tree_watchers: TreeWatchers,
    /// What the metrics have of the tree's counts.
    tree_counted: Stats,
    timings: Timings,
    /// Those that the compaction at hand has taken.
    compact_steps: usize,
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
    pub fn new(
        state: Agreed,
        shared: Arc<Published>,
        provider: Arc<Provider>,
        pace: Pace,
        snapshots: SnapshotParts,
    ) -> StoreActor {
        let mut replica = Replica::new(shared.member_id, state);
        replica.state.machine.want_events(false);
        replica.resume_after((shared.applied_index(), shared.applied_term()));
        let donor = snapshots.unverified.read();
        StoreActor {
            verification: donor.map(|donor| Verification::new(donor, pace.clock.now())),
            replica,
            shared,
            provider,
            pace,
            raft: None,
            lease_keeper: None,
            watch_hub: None,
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

    fn take(&mut self, told: StoreWork<Waiter>, ctx: &mut Context<Self>) {
        let now = self.time_of_day();
        let (timings, pace, shared) = (&mut self.timings, &self.pace, &self.shared);
        let trigger = &mut self.snapshots.trigger;
        let mut begun = pace.clock.now();
        let (_busy, mut revokes) = (rusd_obs::busy::APPLY.start(begun), Vec::new());
        let deeds = self.replica.take(told, now, |entry, done| {
            failpoint::hit(failpoint::STORE_APPLY);
            revokes.extend(AppliedRevoke::of(entry, done));
            let ended = pace.clock.now();
            if let EntryContent::V2(request) = &done.asked {
                trigger.note_v2(ended);
                // 3.6 takes what members say of themselves, 3.7 not always.
                if !release::minor().has_v2 || subject(request) == Subject::Tree {
                    shared.publish_outdated(entry.index);
                }
            }
            if let EntryContent::Change(changed) = &done.asked
                && changed.depends_on_max_learners()
            {
                shared.publish_outdated(entry.index);
            }
            if done.version_fell {
                trigger.insist();
                shared.version_fell(entry.index);
            }
            timings.applied(ended.duration_since(begun), done, pace.slow_apply);
            begun = ended;
        });
        if !revokes.is_empty() {
            self.tell_lease_keeper(ToLeaseKeeper::Revokes(revokes));
        }
        self.count_tree();
        self.tell_tree_watchers();
        match deeds {
            Ok(deeds) => deeds.into_iter().for_each(|deed| self.follow(deed, ctx)),
            Err(error) => rt::fatal(&error),
        }
    }

    /// The machine is there that a leader's snapshot makes.
    fn installed(&mut self, machine: Machine, ctx: &mut Context<Self>) {
        failpoint::hit(failpoint::INSTALL_SWAP);
        let (deeds, before, held) = self.replica.installed(machine);
        drop(threads::blocking(move || drop(before)));
        deeds.into_iter().for_each(|deed| self.follow(deed, ctx));
        held.into_iter().for_each(|told| self.take(told, ctx));
    }

    /// Does what the replica says.
    fn follow(&mut self, deed: Deed<Waiter>, ctx: &mut Context<Self>) {
        match deed {
            Deed::Changed(outcome) => member_log::applied(&self.shared, &outcome),
            Deed::Members(members) => self.shared.publish_members(*members),
            Deed::Alarms(alarms) => {
                alarm_log::changed(&self.shared.alarms(), &alarms);
                self.shared.publish_alarms(alarms);
            }
            Deed::Downgrade(target) => self.shared.publish_downgrade(target),
            Deed::Tokens(change) => self.provider.change(change, self.pace.clock.now()),
            // The machine has published the state.
            Deed::AuthChanged => self.shared.auth_changed(),
            Deed::RaiseNoSpace => {
                tracing::warn!("a write exceeded the space quota: raising the NOSPACE alarm");
                self.raise_no_space();
            }
            Deed::Leases(changes) => {
                count_leases(&changes);
                self.tell_lease_keeper(ToLeaseKeeper::Changes(changes));
            }
            Deed::Promoted(term) => {
                self.shared.publish_promoted(term);
                self.tell_lease_keeper(ToLeaseKeeper::Promoted(term));
            }
            Deed::Events(events) => {
                if let Some(hub) = &self.watch_hub {
                    hub.tell(events);
                }
            }
            Deed::Applied(index, term) => self.shared.publish_applied(index, term),
            Deed::Answers(answers) => {
                for (waiter, result) in answers {
                    // A caller that has gone needs no answer.
                    let _ = waiter.send(result);
                }
            }
            Deed::Removed => {
                ctx.run_later(REMOVED_STOP_DELAY, |actor, _| actor.shared.publish_removed());
            }
            Deed::Changes(changes) => self.tell_raft(ToRaft::Changed(changes)),
            Deed::Compact => ctx.notify(Compaction::Step),
            Deed::Open { index, term } => {
                tracing::info!(
                    "current-applied-index" = self.shared.applied_index(),
                    "incoming-leader-snapshot-index" = index,
                    "incoming-leader-snapshot-term" = term,
                    "applying snapshot"
                );
                metrics().apply_snapshot_in_progress.set(1);
                self.require_verification(self.shared.standing().leader);
                self.snapshots
                    .trigger
                    .install(Replacement::Snapshot(index), ctx.address().recipient());
            }
            Deed::Restored => {
                self.keep_tree_changes();
                self.tell_lease_keeper(ToLeaseKeeper::Restored);
                if let Some(hub) = &self.watch_hub {
                    hub.skip_to(self.replica.state.machine.revision());
                }
                self.resume_compacting(ctx);
            }
            Deed::Installed(index) => {
                self.snapshots.trigger.installed(index, self.shared.log_bytes());
                let Agreed { machine, cluster } = &self.replica.state;
                let members = cluster.members().iter().cloned().collect();
                self.tell_raft(ToRaft::Installed { index, members });
                self.shared.publish_installed();
                metrics().apply_snapshot_in_progress.set(0);
                let revision = machine.revision();
                tracing::info!(
                    "incoming-leader-snapshot-index" = index,
                    revision,
                    "applied snapshot"
                );
            }
            Deed::Send(message, tree) => self.send_snapshot(*message, tree),
            Deed::GaveUp(reason) => self.gave_up(reason),
            Deed::Diverged(reason) => self.mark_store_wrong(&reason),
            Deed::Healed => self.healed(),
        }
    }

    fn send_snapshot(&self, message: RaftMessage, tree: Image) {
        let to = MemberId(message.to);
        if !self.replica.has_store() {
            return self.tell_raft(ToRaft::SnapStatus { to, delivered: false });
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
                self.tell_raft(ToRaft::SnapStatus { to, delivered: false });
            }
        }
    }

    /// Asks for a snapshot of what is applied.
    fn snap_if_due(&mut self) {
        let index = self.replica.applied_index();
        let (log_bytes, now) = (self.shared.log_bytes(), self.pace.clock.now());
        let trigger = &mut self.snapshots.trigger;
        if self.shared.wal_intact_from().is_some_and(|intact_from| trigger.index() < intact_from) {
            trigger.insist();
        }
        // The log keeps what a store lacks that is on its way.
        let is_leaving = self.replica.is_installing() || self.healing.is_under_way();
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
        trigger.snap(self.replica.point(), log_bytes);
    }

    fn time_of_day(&self) -> Time {
        Time::of_day(self.pace.clock.unix())
    }

    fn raise_no_space(&self) {
        self.shared.propose_no_space(rpc::alarm_request::AlarmAction::Activate);
    }

    fn tell_raft(&self, message: ToRaft) {
        if let Some(raft) = &self.raft {
            raft.do_send(message);
        }
    }

    fn tell_lease_keeper(&self, message: ToLeaseKeeper) {
        if let Some(keeper) = &self.lease_keeper {
            keeper.do_send(message);
        }
    }

    /// Ends a member that the cluster has left behind (etcd v3.5.17 `membership/cluster.go`
    /// SetVersion). What it still catches up with may tell of versions that were given up.
    fn check_version(&self) {
        let (members, downgrade) = (self.shared.members(), self.shared.downgrade());
        if self.replica.has_store()
            && self.shared.applied_index() >= self.shared.standing().committed
            && let Some(why) = version::outgrown(members.version(), downgrade.as_deref())
        {
            rt::fatal(&why);
        }
    }

    fn sweep(&mut self, ctx: &mut Context<Self>) {
        ctx.run_later(SWEEP_INTERVAL, |actor, ctx| {
            rt::or_abort("StoreActor", || {
                if actor.replica.sweep(Waiter::is_closed) {
                    actor.raise_no_space();
                }
                actor.replica.state.machine.flush_position();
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
        let pause = if self.others().is_empty() { SWEEP_INTERVAL } else { ROUND };
        ctx.run_later(pause, Self::look_after_store);
    }

    /// Nodes of the v2 tree end when the log says so, at the leader's time.
    fn sync_v2(&mut self, ctx: &mut Context<Self>) {
        ctx.run_later(V2_SYNC_INTERVAL, |actor, ctx| {
            rt::or_abort("StoreActor", || {
                let tree = actor.replica.state.cluster.tree();
                if tree.has_ttl_keys() && actor.shared.standing().is_leader {
                    let Time(time) = actor.time_of_day();
                    let method = "SYNC".to_owned();
                    let request = rpc::Request { method, time, ..Default::default() };
                    actor.shared.propose_v2_quietly(request);
                }
            });
            actor.sync_v2(ctx);
        });
    }
}

fn count_leases(changes: &[lease::Change]) {
    for change in changes {
        match change {
            lease::Change::Granted { ttl, .. } => {
                metrics().lease_granted.inc();
                metrics().lease_ttl.observe(*ttl as f64);
            }
            lease::Change::Revoked { .. } => metrics().lease_revoked.inc(),
            lease::Change::Checkpointed { .. } => {}
        }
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
                (self.raft, self.lease_keeper) = (Some(raft), Some(lease_keeper));
            }
            ToStore::Work(told) => {
                self.take(told, ctx);
                self.snap_if_due();
            }
            ToStore::Installed(machine) => self.installed(machine, ctx),
            ToStore::NotExchanged(error) => self.not_exchanged(&error, ctx),
            ToStore::Asked(asked) => self.answer(asked),
            ToStore::Watch { epoch, hub } => {
                let machine = &mut self.replica.state.machine;
                machine.want_events(hub.is_some());
                if let Some(hub) = &hub {
                    hub.begin(epoch, machine.revision());
                }
                self.watch_hub = hub;
            }
            ToStore::Tree(ask) => self.ask_tree(*ask),
            ToStore::Shrink(done) => {
                self.replica.state.machine.shrink();
                let _ = done.send(());
            }
            ToStore::Stop(done) => {
                self.replica.state.machine.flush_position();
                let _ = done.send(());
            }
        });
    }
}
