//! What actors publish, and everybody reads without asking.

use crate::actors::ids::Ids;
use crate::actors::inbox::{Ask, Inbox};
use crate::actors::lifecycle::PublishedLifecycle;
use crate::actors::messages::Waiter;
use arc_swap::{ArcSwap, Guard};
use prost::Message as _;
use rusd_base::error::{Error, Result};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::lifecycle::{CallKind, Event, State};
use rusd_cluster::members::Members;
use rusd_cluster::space::{DiskState, DiskStatus};
use rusd_pb::etcdserverpb as rpc;
use rusd_raft::driver::Standing;
use rusd_raft::node::Proposal;
use rusd_state::auth::AuthReader;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// Published state: one writer each, any number of readers.
pub struct Published {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub ids: Ids,
    /// All but its commit index, which is another one with each entry.
    standing: ArcSwap<Standing>,
    committed: AtomicU64,
    /// The newest term in which this member led when it applied the term's empty entry.
    promoted: AtomicU64,
    promotion: Notify,
    /// For callers that wait for an index. Reading it takes a lock, so responses use the copy.
    applied: watch::Sender<u64>,
    applied_index: AtomicU64,
    applied_term: AtomicU64,
    /// The newest revision whose compaction is complete.
    compacted: watch::Sender<i64>,
    members: ArcSwap<Members>,
    alarms: ArcSwap<Vec<rpc::AlarmMember>>,
    /// Where the cluster is under way down to.
    downgrade: ArcSwap<Option<String>>,
    /// Index of the newest entry that members of a newer version cannot take and nobody needs; 0:
    /// none.
    outdated: AtomicU64,
    /// Index of the entry that gave the cluster an older version; 0: none, or there is a snapshot
    /// behind it.
    version_fell_at: AtomicU64,
    /// The cluster version came from a restored database, and this member has not proposed it yet.
    /// Members that run 3.5 learn it only from an entry.
    pub owes_version_entry: AtomicBool,
    ticked_at: ArcSwap<Option<Instant>>,
    leader_changed_at: ArcSwap<Option<Instant>>,
    leader_changes: AtomicU64,
    /// The newest commit index that the WAL's hard states hold durably.
    commit_durable: AtomicU64,
    /// Bytes that went to the WAL since the start.
    log_bytes: AtomicU64,
    /// The same when the newest checkpoint that is whole was begun.
    checkpointed_bytes: AtomicU64,
    lifecycle: PublishedLifecycle,
    disk: ArcSwap<DiskStatus>,
    /// The disk cannot afford files that an etcd would not keep.
    is_space_low: AtomicBool,
    /// A WAL segment before this index was deleted by another program; 0: none.
    wal_intact_from: AtomicU64,
    /// Why the member must stop although nobody told it to.
    failure: watch::Sender<Option<String>>,
    /// See `actors::auth::shared`.
    pub(super) auth: OnceLock<AuthReader>,
    pub(super) auth_changes: watch::Sender<u64>,
    /// Whether the cluster has removed this member.
    removed: watch::Sender<bool>,
    /// Changes with each snapshot of a leader's that is installed.
    installs: watch::Sender<()>,
    /// Why the store was given up, until another is in its place.
    given_up: ArcSwap<Option<String>>,
    /// Where proposals and read-index requests go.
    pub inbox: Inbox,
}

impl Published {
    /// The state after recovery: everything up to `applied`, which the WAL durably commits.
    pub fn new(
        member_id: MemberId,
        cluster_id: ClusterId,
        unix: Duration,
        applied: u64,
        members: Members,
        alarms: Vec<rpc::AlarmMember>,
        inbox: Inbox,
    ) -> Published {
        Published {
            member_id,
            cluster_id,
            ids: Ids::new(member_id, unix),
            standing: ArcSwap::default(),
            committed: AtomicU64::new(0),
            promoted: AtomicU64::new(0),
            promotion: Notify::new(),
            applied: watch::Sender::new(applied),
            applied_index: AtomicU64::new(applied),
            applied_term: AtomicU64::new(0),
            compacted: watch::Sender::new(i64::MIN),
            members: ArcSwap::from_pointee(members),
            alarms: ArcSwap::from_pointee(alarms),
            downgrade: ArcSwap::default(),
            outdated: AtomicU64::new(0),
            version_fell_at: AtomicU64::new(0),
            owes_version_entry: AtomicBool::new(false),
            ticked_at: ArcSwap::default(),
            leader_changed_at: ArcSwap::default(),
            leader_changes: AtomicU64::new(0),
            commit_durable: AtomicU64::new(applied),
            log_bytes: AtomicU64::new(0),
            checkpointed_bytes: AtomicU64::new(0),
            lifecycle: PublishedLifecycle::new(),
            disk: ArcSwap::default(),
            is_space_low: AtomicBool::new(false),
            wal_intact_from: AtomicU64::new(0),
            failure: watch::Sender::default(),
            auth: OnceLock::new(),
            auth_changes: watch::Sender::default(),
            removed: watch::Sender::default(),
            installs: watch::Sender::default(),
            given_up: ArcSwap::default(),
            inbox,
        }
    }

    /// Raft's standing, at most one flush old.
    pub fn standing(&self) -> Standing {
        let standing = **self.standing.load();
        Standing { committed: self.committed.load(Ordering::Acquire), ..standing }
    }

    /// RaftActor only.
    pub fn publish_standing(&self, standing: Standing) {
        // First, so that whoever sees the rest sees no older index.
        self.committed.store(standing.committed, Ordering::Release);
        let standing = Standing { committed: 0, ..standing };
        let before = **self.standing.load();
        if standing == before {
            return;
        }
        self.standing.store(Arc::new(standing));
        if standing.leader.0 != 0 && standing.leader != before.leader {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The term in which this member leads, once it has applied everything before its leadership.
    pub fn promoted_term(&self) -> Option<u64> {
        let standing = self.standing();
        let promoted = self.promoted.load(Ordering::Acquire);
        (standing.is_leader && standing.term == promoted).then_some(promoted)
    }

    /// Whether what is published here is all that anyone was ever told: this member leads, has
    /// applied everything before its leadership, and there is no other that could have committed,
    /// applied or answered anything. Writes are answered after they are published here, so a
    /// linearizable read need ask nobody.
    pub fn leads_alone(&self) -> bool {
        self.standing().is_alone && self.promoted_term().is_some()
    }

    /// StoreActor only, before it tells anyone.
    pub fn publish_promoted(&self, term: u64) {
        self.promoted.store(term, Ordering::Release);
        self.promotion.notify_one();
    }

    /// Returns once this member has begun to lead, and has applied everything before, since the
    /// last call. For one caller.
    pub async fn promotion(&self) {
        self.promotion.notified().await;
    }

    /// The member's state, and what it may do in it.
    pub(crate) fn lifecycle(&self) -> &PublishedLifecycle {
        &self.lifecycle
    }

    /// Reports a change of a fact that the caller owns.
    pub(crate) fn report(&self, event: Event) {
        if self.lifecycle.report(event) {
            // Calls that wait for an index may have to give up.
            self.applied.send_modify(|_| {});
        }
    }

    /// Why the member serves no clients, for an operator: one text for each fault.
    pub(crate) fn faults(&self) -> Vec<String> {
        let explain = |state: State| match (state, self.given_up()) {
            (State::Repairing, Some(reason)) => format!("{}: {reason}", state.description()),
            _ => state.description().to_owned(),
        };
        self.lifecycle.get().faults().map(explain).collect()
    }

    /// `Unhealthy` while the store must not be read.
    pub fn require_store(&self) -> Result<()> {
        self.lifecycle.require(CallKind::Local)
    }

    /// `Unhealthy` while the member does not follow the log, so that clients try another.
    pub fn require_active(&self) -> Result<()> {
        self.lifecycle.require(CallKind::Replicated)
    }

    /// Why the store is given up, if it is.
    pub fn given_up(&self) -> Option<String> {
        self.given_up.load().as_ref().clone()
    }

    /// StoreActor only, and once before it is there. IMPORTANT: before an index is published that
    /// the store lacks.
    pub fn publish_given_up(&self, reason: Option<String>) {
        let event = if reason.is_some() { Event::StoreLost } else { Event::StoreReplaced };
        self.given_up.store(Arc::new(reason));
        self.report(event);
    }

    /// A leader's snapshot is installed. Nobody answers the proposals that it covers.
    pub fn publish_installed(&self) {
        self.installs.send_replace(());
    }

    /// Returns when the next one is.
    pub async fn next_install(&self) {
        // As above.
        let _ = self.installs.subscribe().changed().await;
    }

    /// Returns once the entry at `index` is applied. Fails if the store has not taken it, or if the
    /// member stops following the log before.
    pub async fn wait_applied(&self, index: u64) -> Result<()> {
        if self.applied_index() >= index {
            return self.require_store();
        }
        let mut applied = self.applied.subscribe();
        let is_over = |applied: &u64| *applied >= index || self.require_active().is_err();
        let reached = *applied.wait_for(is_over).await.map_err(|_| Error::Stopped)?;
        if reached < index {
            return Err(Error::Unhealthy);
        }
        self.require_store()
    }

    /// Index of the newest applied entry.
    pub fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    /// An index that everything committed before the call lies at or below.
    pub async fn read_index(&self) -> Result<u64> {
        self.require_active()?;
        let (reply, answer) = oneshot::channel();
        let _waiting = self.inbox.wait();
        self.inbox.ask(Ask::ReadIndex(reply))?;
        answer.await.unwrap_or(Err(Error::Stopped))
    }

    /// Returns once everything committed before the call is applied here.
    pub async fn caught_up(&self) -> Result<()> {
        self.wait_applied(self.read_index().await?).await
    }

    /// Term of the newest applied entry.
    pub fn applied_term(&self) -> u64 {
        self.applied_term.load(Ordering::Acquire)
    }

    /// StoreActor only, and once before it is there.
    pub fn publish_applied(&self, index: u64, term: u64) {
        self.applied_term.store(term, Ordering::Release);
        self.applied_index.store(index, Ordering::Release);
        self.applied.send_replace(index);
    }

    /// StoreActor only.
    pub fn publish_compacted(&self, revision: i64) {
        self.compacted
            .send_if_modified(|compacted| std::mem::replace(compacted, revision) != revision);
    }

    /// The revision of the newest compaction whose rows are gone.
    pub fn compacted(&self) -> i64 {
        *self.compacted.borrow()
    }

    /// Waits until the rows are gone that a compaction at `revision` removes, however long.
    pub async fn wait_compacted(&self, revision: i64) {
        let mut compacted = self.compacted.subscribe();
        // The sender lives as long as this.
        let _ = compacted.wait_for(|compacted| *compacted >= revision).await;
    }

    pub fn members(&self) -> Arc<Members> {
        self.members.load_full()
    }

    /// StoreActor only.
    pub fn publish_members(&self, members: Members) {
        self.members.store(Arc::new(members));
    }

    /// This member has no business any more: it was told so, or has applied its removal.
    pub fn publish_removed(&self) {
        self.removed.send_replace(true);
    }

    /// Returns once the cluster has removed this member.
    pub async fn wait_removed(&self) {
        // The sender lives as long as this.
        let _ = self.removed.subscribe().wait_for(|removed| *removed).await;
    }

    pub fn alarms(&self) -> Arc<Vec<rpc::AlarmMember>> {
        self.alarms.load_full()
    }

    /// StoreActor only.
    pub fn publish_alarms(&self, alarms: Vec<rpc::AlarmMember>) {
        self.alarms.store(Arc::new(alarms));
    }

    /// Proposes to raise or clear this member's NOSPACE alarm, without waiting for the outcome.
    pub fn propose_no_space(&self, action: rpc::alarm_request::AlarmAction) {
        let (member_id, alarm) = (self.member_id.0, rpc::AlarmType::Nospace as i32);
        let alarm = Some(rpc::AlarmRequest { action: action as i32, member_id, alarm });
        self.propose_quietly(rpc::InternalRaftRequest { alarm, ..Default::default() });
    }

    /// Whether this member's disk has too little room for puts.
    pub fn is_disk_full(&self) -> bool {
        self.lifecycle.get().is(State::OutOfSpace)
    }

    /// What full disks mean for the cluster now.
    pub fn disk(&self) -> Guard<Arc<DiskStatus>> {
        self.disk.load()
    }

    /// DiskKeeper only.
    pub fn publish_disk(&self, status: DiskStatus) {
        self.disk.store(Arc::new(status));
    }

    /// Whether everything is to be given up that an etcd would not keep on the disk.
    pub(super) fn is_space_low(&self) -> bool {
        self.is_space_low.load(Ordering::Relaxed)
    }

    /// DiskKeeper only.
    pub(super) fn publish_space_low(&self, is_low: bool) {
        self.is_space_low.store(is_low, Ordering::Relaxed);
    }

    /// The index from which the WAL is on the disk without a gap, if a segment is missing. A start
    /// would need a snapshot at or after it.
    pub(super) fn wal_intact_from(&self) -> Option<u64> {
        Some(self.wal_intact_from.load(Ordering::Relaxed)).filter(|index| *index > 0)
    }

    /// DiskKeeper only.
    pub(super) fn publish_wal_intact_from(&self, index: Option<u64>) {
        self.wal_intact_from.store(index.unwrap_or(0), Ordering::Relaxed);
    }

    /// Has the member stop in order, writing what it still can, and then exit with this error.
    pub(super) fn fail(&self, reason: String) {
        self.failure.send_modify(|first| *first = first.take().or(Some(reason)));
    }

    /// Returns the reason once [`Published::fail`] was called.
    pub(crate) async fn failure(&self) -> String {
        let mut failure = self.failure.subscribe();
        let reason = failure.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).unwrap_or_default()
    }

    /// The version that the cluster is under way down to.
    pub fn downgrade(&self) -> Arc<Option<String>> {
        self.downgrade.load_full()
    }

    /// StoreActor only.
    pub fn publish_downgrade(&self, target: Option<String>) {
        self.downgrade.store(Arc::new(target));
    }

    /// Some entries up to here are the end of a member of the next version, or depend on
    /// `--max-learners`: who joins gets a snapshot instead.
    pub fn outdated(&self) -> u64 {
        self.outdated.load(Ordering::Acquire)
    }

    /// StoreActor only.
    pub fn publish_outdated(&self, index: u64) {
        self.outdated.store(index, Ordering::Release);
    }

    /// StoreActor only: the entry at `index` has given the cluster an older version.
    pub fn version_fell(&self, index: u64) {
        self.version_fell_at.store(index, Ordering::Release);
    }

    /// Whether there is a snapshot behind the newest such entry.
    pub fn is_fall_covered(&self) -> bool {
        self.version_fell_at.load(Ordering::Acquire) == 0
    }

    /// RaftActor only: the snapshot at `index` is recorded. Whether it is the first behind such an
    /// entry.
    pub fn cover_fall(&self, index: u64) -> bool {
        let fell_at = self.version_fell_at.load(Ordering::Acquire);
        let covers = fell_at != 0 && fell_at <= index;
        if covers {
            self.version_fell_at.store(0, Ordering::Release);
        }
        covers
    }

    /// When RaftActor was last alive.
    pub fn ticked_at(&self) -> Option<Instant> {
        **self.ticked_at.load()
    }

    /// RaftActor only: it is alive.
    pub fn publish_tick(&self, now: Instant) {
        self.ticked_at.store(Arc::new(Some(now)));
    }

    /// When the leader was last another one, or none.
    pub fn leader_changed_at(&self) -> Option<Instant> {
        **self.leader_changed_at.load()
    }

    /// RaftActor only.
    pub fn leader_changed(&self, now: Instant) {
        self.leader_changed_at.store(Arc::new(Some(now)));
    }

    /// A hard state that commits this index is on the disk.
    pub fn commit_durable(&self) -> u64 {
        self.commit_durable.load(Ordering::Acquire)
    }

    /// Bytes that went to the WAL since the start.
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Those of them that the database file lacks, about.
    pub fn checkpoint_lag(&self) -> u64 {
        self.log_bytes().saturating_sub(self.checkpointed_bytes.load(Ordering::Relaxed))
    }

    /// The checkpointer only.
    pub fn publish_checkpointed(&self, log_bytes: u64) {
        self.checkpointed_bytes.store(log_bytes, Ordering::Relaxed);
    }

    /// RaftActor only, after a sync.
    pub fn publish_log(&self, commit_durable: u64, log_bytes: u64) {
        self.commit_durable.store(commit_durable, Ordering::Release);
        self.log_bytes.store(log_bytes, Ordering::Relaxed);
    }

    /// How often there was a new leader since start (etcd v3.5.17 `etcdserver/raft.go`: losing one
    /// does not count).
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// Proposes without waiting for the outcome.
    pub fn propose_quietly(&self, request: rpc::InternalRaftRequest) {
        // A full queue or a stop: who proposes quietly proposes again.
        let _ = self.propose(request, None);
    }

    /// Proposes a bare v2 request without waiting for the outcome.
    pub fn propose_v2_quietly(&self, mut request: rpc::Request) {
        let id = self.ids.next();
        request.id = id;
        let data = request.encode_to_vec().into();
        // As above.
        let _ = self.inbox.ask(Ask::Propose(Proposal { id, data, waiter: None }));
    }

    /// Proposes without waiting here; `waiter` gets the outcome, or is dropped.
    pub fn propose(&self, request: rpc::InternalRaftRequest, waiter: Option<Waiter>) -> Result<()> {
        let (id, data) = self.encode(request);
        self.inbox.ask(Ask::Propose(Proposal { id, data, waiter }))
    }

    /// Proposes what only the leader of `term` may propose, if this member is that.
    pub fn propose_as_leader(&self, term: u64, requests: Vec<rpc::InternalRaftRequest>) {
        // Leases that nobody could renew here are not over.
        if self.require_store().is_err() {
            return;
        }
        let payloads = requests
            .into_iter()
            .map(|mut request| {
                self.sign_as_root(&mut request);
                self.encode(request).1
            })
            .collect();
        // As above.
        let _ = self.inbox.ask(Ask::ProposeAsLeader { term, payloads });
    }

    fn encode(&self, mut request: rpc::InternalRaftRequest) -> (u64, bytes::Bytes) {
        let id = self.ids.next();
        request.header.get_or_insert_with(Default::default).id = id;
        (id, request.encode_to_vec().into())
    }
}

/// From before the lifecycle. Only programs that link the crate call these.
#[doc(hidden)]
impl Published {
    pub async fn store_lost(&self) {
        self.lifecycle.stops_serving(CallKind::Local).await;
    }

    pub async fn store_present(&self) {
        self.lifecycle.wait_for(|lifecycle| !lifecycle.is(State::Repairing)).await;
    }

    pub async fn standby(&self) {
        self.lifecycle
            .wait_for(|lifecycle| lifecycle.faults().any(|s| s == State::OutOfSpace))
            .await;
    }

    pub fn publish_disk_full(&self, is_full: bool) {
        let disk = if is_full { DiskState::Full } else { DiskState::HasSpace };
        self.report(Event::Disk(disk, self.disk().quorum()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_answers_alone_only_when_it_has_applied_what_came_before() {
        let (shared, _) = crate::actors::testing::published();
        let standing = |term, is_leader, is_alone| {
            shared.publish_standing(Standing { term, is_leader, is_alone, ..Standing::default() });
        };
        standing(3, true, true);
        assert!(!shared.leads_alone(), "its own term's entry is not applied");
        shared.publish_promoted(3);
        assert!(shared.leads_alone());
        standing(4, true, true);
        assert!(!shared.leads_alone(), "promoted in an earlier term");
        standing(3, false, true);
        assert!(!shared.leads_alone());
        standing(3, true, false);
        assert!(!shared.leads_alone());
    }
}
