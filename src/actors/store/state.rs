//! What StoreActor does with committed entries, and with the effects of the [`Replica`] and of the
//! [`Repair`]. It needs no runtime, and reaches the disk and the network only through [`StoreIo`].

use super::compaction::Compaction;
use super::io::{StoreEvent, StoreIo};
use super::{alarm_log, member_log};
use crate::actors::auth::TokenSink;
use crate::actors::lease_keeper::expiries::AppliedRevoke;
use crate::actors::lease_keeper::handle::LeaseHandle;
use crate::actors::node_state::{PublishedStore, Publisher};
use crate::actors::raft::handle::RaftHandle;
use crate::actors::raft::messages::{ToRaft, Waiter};
use crate::actors::watch_hub::feed::Feed;
use rusd_base::ids::MemberId;
use rusd_base::{failpoint, pinned_path, release};
use rusd_cluster::members::{Member, Subject, subject};
use rusd_cluster::space::Quorum;
use rusd_cluster::v2::Time;
use rusd_mvcc::backend::BackendError;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use rusd_pb::raftpb::Entry;
use rusd_raft::effect::StoreWork;
use rusd_state::consistency::digests::{DigestResponse, Finding};
use rusd_state::lease;
use rusd_state::repair::{Repair, RepairEffect, RepairError, RepairEvent, RepairFacts};
use rusd_state::replica::{
    AppliedEntry, ApplyError, EntryContent, Replica, ReplicatedState, StoreEffect, StoreLoss,
};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

type Effects = Vec<StoreEffect<Waiter>>;
type Outcome = Result<(), RepairError>;

/// What StoreActor writes to.
pub struct StoreLinks {
    pub state: Publisher<PublishedStore>,
    pub raft: RaftHandle,
    pub leases: LeaseHandle,
    pub tokens: TokenSink,
}

/// StoreActor's state. `F` is the file of a copied store. After any error the member must exit.
pub struct StoreState<F> {
    pub replica: Replica<Waiter>,
    pub links: StoreLinks,
    pub repair: Repair<F>,
    compaction: Compaction,
    /// The peers whose digests were requested, and have not arrived.
    awaited: BTreeSet<MemberId>,
    /// `None` while there are no watchers; no events are made then.
    feed: Option<Feed>,
}

impl<F> StoreState<F> {
    /// Takes over the recovered state, whose position must be published already.
    pub fn new(
        recovered: ReplicatedState,
        links: StoreLinks,
        repair: Repair<F>,
        compaction: Compaction,
    ) -> StoreState<F> {
        let published = &links.state.store;
        let mut replica = Replica::new(links.state.member_id, recovered);
        replica.state.machine.want_events(false);
        replica.resume_after((published.applied_index(), published.applied_term()));
        StoreState { replica, links, repair, compaction, awaited: BTreeSet::new(), feed: None }
    }

    /// Applies what Raft has committed, and calls `observe` after each entry. Returns the effects
    /// for [`StoreState::run_effects`].
    pub fn apply(
        &mut self,
        work: StoreWork<Waiter>,
        mut observe: impl FnMut(&Entry, &AppliedEntry),
    ) -> Result<Effects, ApplyError> {
        let (state, clock, mut revokes) = (&self.links.state, self.links.raft.clock(), Vec::new());
        let effects = self.replica.apply(work, Time::of_day(clock.unix()), |entry, applied| {
            failpoint::hit(failpoint::STORE_APPLY);
            revokes.extend(AppliedRevoke::new(entry, &applied.content, &applied.result));
            if needs_snapshot_for_joiners(&applied.content) {
                state.publish_outdated(entry.index);
            }
            if let (EntryContent::V3(request), Ok(_)) = (&applied.content, &applied.result) {
                self.compaction.is_awaited |= request.compaction.is_some_and(|it| it.physical);
            }
            if applied.version_fell {
                state.publish_version_fell(entry.index);
            }
            observe(entry, applied);
        });
        self.compaction.applied_at = Some(clock.now());
        if !revokes.is_empty() {
            self.links.leases.revokes_applied(revokes);
        }
        effects
    }

    pub fn run_effects(&mut self, effects: Effects, io: &mut impl StoreIo<F>) -> Outcome {
        effects.into_iter().try_for_each(|effect| self.run_effect(effect, io))
    }

    fn run_effect(&mut self, effect: StoreEffect<Waiter>, io: &mut impl StoreIo<F>) -> Outcome {
        let StoreLinks { state, raft, leases, tokens } = &self.links;
        match effect {
            StoreEffect::ToWatchHub(events) => _ = self.feed.as_ref().map(|feed| feed.tell(events)),
            StoreEffect::PublishApplied(index, term) => state.publish_applied(index, term),
            StoreEffect::Respond(responses) => {
                responses.into_iter().for_each(|(waiter, result)| _ = waiter.send(result));
            }
            StoreEffect::ToLeaseKeeper(changes) => {
                count_leases(&changes);
                leases.changed(changes);
            }
            StoreEffect::PublishPromotion(term) => {
                state.publish_promoted(term);
                leases.promoted(term);
            }
            StoreEffect::ToAuthActor(change) => {
                state.count_token_change();
                tokens.send(change);
            }
            // The store has published the users and roles themselves.
            StoreEffect::PublishAuthChange => state.count_auth_change(),
            StoreEffect::LogMemberChange(outcome) => member_log::applied(state, &outcome),
            StoreEffect::PublishMembers(members) => state.publish_members(*members),
            StoreEffect::ToRaft(changes) => raft.send(ToRaft::Changed(changes)),
            StoreEffect::Leave => io.leave(),
            StoreEffect::PublishDowngrade(target) => state.publish_downgrade(target),
            StoreEffect::PublishAlarms(alarms) => {
                alarm_log::changed(&state.store.alarms(), &alarms);
                state.publish_alarms(alarms);
            }
            StoreEffect::RaiseNoSpace => {
                tracing::warn!("a write exceeded the space quota: raising the NOSPACE alarm");
                self.raise(AlarmType::Nospace, self.links.state.member_id);
            }
            StoreEffect::StartCompaction => io.schedule_compaction(Duration::ZERO),
            StoreEffect::SendSnapshot(message, tree) if self.replica.has_store() => {
                io.send_snapshot(*message, tree, &self.replica.state);
            }
            StoreEffect::SendSnapshot(message, _) => {
                raft.send(ToRaft::SnapStatus { to: MemberId(message.to), delivered: false });
            }
            StoreEffect::OpenSnapshot { index, term } => {
                tracing::info!(
                    "current-applied-index" = state.store.applied_index(),
                    "incoming-leader-snapshot-index" = index,
                    "incoming-leader-snapshot-term" = term,
                    "applying snapshot"
                );
                metrics().apply_snapshot_in_progress.set(1);
                self.step_repair(RepairEvent::SnapshotReceived, io)?;
                io.open_snapshot(index);
            }
            StoreEffect::StoreReplaced => {
                leases.restored();
                let revision = self.replica.state.machine.revision();
                self.feed.iter().for_each(|feed| feed.skip_to(revision));
                self.resume_compaction(io);
            }
            StoreEffect::SnapshotInstalled(index) => {
                self.snapshot_installed(index);
                io.snapshot_installed(index);
            }
            StoreEffect::StoreLost(loss) => self.step_repair(RepairEvent::Lost(loss), io)?,
            StoreEffect::StoreRepaired => {
                state.promoted_term().into_iter().for_each(|term| leases.promoted(term));
                state.publish_loss(None);
                self.step_repair(RepairEvent::Replaced, io)?;
                // The checkpointer has dropped the snapshots that were requested of the old store.
                io.request_snapshot();
                metrics().store_damaged.set(0);
                metrics().store_exchanges.inc();
            }
        }
        Ok(())
    }

    /// Handles the result of I/O. Returns what that shows about the members' digests.
    pub fn handle(
        &mut self,
        event: StoreEvent<F>,
        io: &mut impl StoreIo<F>,
    ) -> Result<Vec<Finding>, RepairError> {
        let (clock, mut findings) = (self.links.raft.clock(), Vec::new());
        match event {
            StoreEvent::CompactionDue => {
                failpoint::hit(failpoint::COMPACT_STEP);
                if self.replica.has_store() {
                    self.compaction.begin_step(&mut self.replica.state.machine, clock.now(), io);
                    self.publish_compacted();
                }
            }
            StoreEvent::CompactionScanned(scanned) => {
                let store = &mut self.replica.state.machine;
                match self.compaction.finish_step(store, scanned, &**clock, io) {
                    Ok(()) => self.publish_compacted(),
                    Err(BackendError(error)) => {
                        let error = BackendError(format!("failed to compact: {error}"));
                        self.step_repair(RepairEvent::Lost(error.into()), io)?;
                    }
                }
            }
            StoreEvent::Digests(peer, response) => {
                self.awaited.remove(&peer);
                findings = response.map_or(findings, |it| self.replica.compare_digests(peer, &it));
                for finding in findings.iter().cloned() {
                    let differs = matches!(finding, Finding::Differs(..));
                    metrics().store_differences.inc_by(differs.into());
                    self.step_repair(RepairEvent::DigestsDiffer(finding), io)?;
                }
            }
            StoreEvent::Repair(event) => self.step_repair(event, io)?,
        }
        Ok(findings)
    }

    /// Runs one round of repair, and of the comparison of digests.
    pub fn check_store(&mut self, io: &mut impl StoreIo<F>) -> Outcome {
        if let Some(error) = self.replica.state.machine.failure() {
            self.step_repair(RepairEvent::Lost(error.into()), io)?;
        }
        self.step_repair(RepairEvent::Timer, io)?;
        metrics().store_damaged.set(self.is_damaged().into());
        if self.repair.unverified().is_some() {
            return Ok(());
        }
        for (id, entries) in self.replica.digest_requests() {
            if let Some(peer) = self.replica.state.cluster.members().get(id)
                && io.is_connected(id)
                && self.awaited.insert(id)
            {
                io.request_digests(peer.clone(), entries);
            }
        }
        let check = self.replica.digest_check();
        metrics().store_agreed_index.set(check.agreed() as i64);
        metrics().store_disputed_index.set(check.disputed().unwrap_or(0) as i64);
        Ok(())
    }

    /// The response to a peer's request for digests. An unverified copy only repeats its donor, so
    /// it gives none, like a voter that is down; or does not count, if it is known to differ.
    pub fn digests(&self, entries: Range<u64>) -> Option<DigestResponse> {
        match self.repair.unverified() {
            None => Some(self.replica.digests(entries)),
            Some(copy) => copy.differs.then_some(DigestResponse::Foreign),
        }
    }

    /// Whether a peer that needs the entry at `index_min` may have a copy of this store.
    pub fn may_donate(&mut self, index_min: u64) -> bool {
        let is_settled =
            !self.replica.is_installing() && self.replica.digest_check().disputed().is_none();
        !self.is_damaged() && is_settled && self.replica.snapshot_state().index >= index_min
    }

    fn is_damaged(&self) -> bool {
        !self.replica.has_store() || self.replica.state.machine.bad_page().is_some()
    }

    fn step_repair(&mut self, event: RepairEvent<F>, io: &mut impl StoreIo<F>) -> Outcome {
        for effect in self.repair.handle(event, &self.repair_facts(io)) {
            match effect {
                RepairEffect::Quarantine(loss) => {
                    self.replica.lose_store(&loss);
                    let reason = pinned_path::resolve(&loss.reason).into_owned();
                    let loss = StoreLoss { reason: reason.clone(), ..loss };
                    self.links.state.publish_loss(Some(loss));
                    tracing::error!(
                        reason,
                        "gave up the store: no client is served until another is here"
                    );
                    metrics().store_damaged.set(1);
                }
                RepairEffect::RaiseCorruptAlarm => self.raise(AlarmType::Corrupt, MemberId(0)),
                RepairEffect::Exit(error) => return Err(error),
                effect => io.repair(effect, &mut self.replica),
            }
        }
        Ok(())
    }

    fn repair_facts(&self, io: &impl StoreIo<F>) -> RepairFacts {
        let (state, store, peers) = (&self.links.state, &self.replica.state.machine, self.others());
        let connected = peers.iter().map(|it| MemberId(it.id)).filter(|id| io.is_connected(*id));
        let ((snapshot_index, durable_commit), alarms) = (io.log_bounds(), state.store.alarms());
        RepairFacts {
            now: self.links.raft.clock().now(),
            status: state.raft.status(),
            connected: connected.collect(),
            peers,
            bad_page: store.bad_page(),
            is_rebuildable: store.is_rebuildable(),
            is_installing: self.replica.is_installing(),
            is_disk_full: state.is_disk_full(),
            is_needed_for_quorum: state.disk.status().quorum() == Quorum::NeedsMember,
            has_corrupt_alarm: alarms.iter().any(|it| it.alarm() == AlarmType::Corrupt),
            snapshot_index,
            durable_commit,
            applied_index: self.replica.applied_index(),
        }
    }

    /// Goes on with a compaction that a restart, or the store's donor, has left unfinished.
    pub fn resume_compaction(&self, io: &mut impl StoreIo<F>) {
        if let Some(revision) = self.replica.state.machine.compaction_pending() {
            tracing::info!("scheduled-compact-revision" = revision, "resume scheduled compaction");
        }
        io.schedule_compaction(Duration::ZERO);
    }

    fn publish_compacted(&self) {
        self.links.state.publish_compacted(self.replica.state.machine.finished_compact_revision());
    }

    /// Sends events to `feed` from the current revision on, or stops making them.
    pub fn set_feed(&mut self, epoch: u64, feed: Option<Feed>) {
        let machine = &mut self.replica.state.machine;
        machine.want_events(feed.is_some());
        if let Some(feed) = &feed {
            feed.begin(epoch, machine.revision());
        }
        self.feed = feed;
    }

    /// Drops waiters whose callers have gone, and hands an idle position to the engine.
    pub fn sweep(&mut self) {
        if self.replica.sweep(Waiter::is_closed) {
            self.raise(AlarmType::Nospace, self.links.state.member_id);
        }
        self.replica.state.machine.flush_position();
    }

    /// The other members.
    pub fn others(&self) -> Vec<Member> {
        let members = self.replica.state.cluster.members().iter();
        members.filter(|member| member.id != self.links.state.member_id.0).cloned().collect()
    }

    fn raise(&self, alarm: AlarmType, member: MemberId) {
        self.links.raft.submit_alarm(AlarmAction::Activate, member, alarm);
    }

    fn snapshot_installed(&self, index: u64) {
        let ReplicatedState { machine, cluster } = &self.replica.state;
        let members = cluster.members().iter().cloned().collect();
        self.links.raft.send(ToRaft::Installed { index, members });
        self.links.state.publish_installed();
        metrics().apply_snapshot_in_progress.set(0);
        let revision = machine.revision();
        tracing::info!("incoming-leader-snapshot-index" = index, revision, "applied snapshot");
    }
}

/// Whether a member that joins must get a snapshot instead of this entry.
fn needs_snapshot_for_joiners(content: &EntryContent) -> bool {
    match content {
        // 3.6 accepts v2 entries with members' attributes, and 3.7 not always.
        EntryContent::V2(request) => !release::minor().has_v2 || subject(request) == Subject::Tree,
        EntryContent::Change(changed) => changed.depends_on_max_learners(),
        _ => false,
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
