//! `Published`, which any holder could write, and the old names of the request queue's methods.

use crate::actors::ids::Ids;
use crate::actors::node_state::{NodeState, Publisher, Publishers};
use crate::actors::node_state::{
    PublishedCheckpoint, PublishedDisk, PublishedRaft, PublishedStore, PublishedWal,
};
use crate::actors::raft::messages::RaftRequest;
use crate::actors::raft::messages::Waiter;
use crate::actors::raft::queue::InFlight;
use crate::actors::raft::{RaftHandle, RaftTiming, RequestQueue, ToRaft};
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use actix::Recipient;
use arc_swap::Guard;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::error::Result;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::lifecycle::{CallKind, State};
use rusd_cluster::members::Members;
use rusd_cluster::space::{DiskState, DiskStatus};
use rusd_mvcc::backend::BackendError;
use rusd_pb::etcdserverpb as rpc;
use rusd_raft::driver::NodeStatus;
use rusd_state::auth::AuthReader;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tokio::sync::watch;

#[deprecated = "the server publishes a `NodeState`"]
pub struct Published {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub ids: Ids,
    pub owes_version_entry: AtomicBool,
    pub inbox: RequestQueue,
    pub(super) state: Arc<NodeState>,
    pub(super) shutdown: ShutdownHandle,
}

/// Defines methods that are one expression each.
macro_rules! methods {
    ($this:ident: $(
        $(@$async:ident)? $name:ident($($arg:ident: $type:ty),*) $(-> $result:ty)? = $body:expr;
    )*) => {
        impl Published {
            $(pub $($async)? fn $name(&self, $($arg: $type),*) $(-> $result)? {
                let $this = self;
                $body
            })*
        }
    };
}

methods! { it:
    standing() -> NodeStatus = it.state.raft.status();
    ticked_at() -> Option<Instant> = it.state.raft.ticked_at();
    leader_changed_at() -> Option<Instant> = it.state.raft.leader_changed_at();
    leader_changes() -> u64 = it.state.raft.leader_changes();
    publish_standing(standing: NodeStatus) = it.writer::<PublishedRaft>().publish_status(standing);
    publish_tick(now: Instant) = it.writer::<PublishedRaft>().publish_tick(now);
    leader_changed(now: Instant) = it.writer::<PublishedRaft>().publish_leader_change(now);
    cover_fall(index: u64) -> bool = it.writer::<PublishedRaft>().publish_snapshot(index);

    applied_index() -> u64 = it.state.store.applied_index();
    applied_term() -> u64 = it.state.store.applied_term();
    compacted() -> i64 = it.state.store.compacted();
    members() -> Arc<Members> = it.state.store.members();
    alarms() -> Arc<Vec<rpc::AlarmMember>> = it.state.store.alarms();
    downgrade() -> Arc<Option<String>> = it.state.store.downgrade();
    outdated() -> u64 = it.state.store.outdated_index();
    given_up() -> Option<String> = it.state.store.loss_reason();
    auth_revision() -> Option<u64> = it.state.store.auth().map(AuthReader::revision);
    auth_changes() -> watch::Receiver<u64> = it.state.store.auth_changes();
    @async promotion() = it.state.store.promotion().await;
    @async next_install() = it.state.store.next_install().await;
    @async wait_compacted(revision: i64) = it.state.store.wait_compacted(revision).await;
    publish_promoted(term: u64) = it.store().publish_promoted(term);
    publish_given_up(reason: Option<String>) =
        it.store().publish_loss(reason.map(|reason| BackendError(reason).into()));
    publish_installed() = it.store().publish_installed();
    publish_applied(index: u64, term: u64) = it.store().publish_applied(index, term);
    publish_compacted(revision: i64) = it.store().publish_compacted(revision);
    publish_members(members: Members) = it.store().publish_members(members);
    publish_alarms(alarms: Vec<rpc::AlarmMember>) = it.store().publish_alarms(alarms);
    publish_downgrade(target: Option<String>) = it.store().publish_downgrade(target);
    publish_outdated(index: u64) = it.store().publish_outdated(index);
    version_fell(index: u64) = it.store().publish_version_fell(index);
    set_auth(auth: AuthReader) = it.store().publish_auth(auth);
    auth_changed() = it.store().count_auth_change();

    commit_durable() -> u64 = it.state.wal.commit_durable();
    log_bytes() -> u64 = it.state.wal.written_bytes();
    checkpoint_lag() -> u64 = it.state.checkpoint_lag();
    disk() -> Guard<Arc<DiskStatus>> = it.state.disk.status();
    is_disk_full() -> bool = it.state.is_disk_full();
    publish_log(commit: u64, bytes: u64) =
        it.writer::<PublishedWal>().publish_synced(commit, bytes);
    publish_checkpointed(at: u64) = it.writer::<PublishedCheckpoint>().publish_checkpointed(at);
    publish_disk(status: DiskStatus) = it.writer::<PublishedDisk>().publish_status(status);
    publish_disk_full(is_full: bool) = {
        let own = if is_full { DiskState::Full } else { DiskState::HasSpace };
        it.writer::<PublishedDisk>().report_space(own, it.disk().quorum());
    };

    promoted_term() -> Option<u64> = it.state.promoted_term();
    leads_alone() -> bool = it.state.leads_alone();
    is_fall_covered() -> bool = it.state.has_snapshot_after_downgrade();
    require_store() -> Result<()> = it.state.require_store();
    require_active() -> Result<()> = it.state.require_active();
    @async wait_applied(index: u64) -> Result<()> = it.state.wait_applied(index).await;
    @async store_lost() = it.state.lifecycle.stops_serving(CallKind::Local).await;
    @async store_present() = it.state.lifecycle.wait_for(|now| !now.is(State::Repairing)).await;
    @async standby() =
        it.state.lifecycle.wait_for(|now| now.faults().any(|it| it == State::OutOfSpace)).await;
    publish_removed() = it.shutdown.request(ShutdownReason::Removed);
    @async wait_removed() = if it.shutdown.requested().await != ShutdownReason::Removed {
        std::future::pending().await
    };

    @async read_index() -> Result<u64> = it.raft().read_index().await;
    @async caught_up() -> Result<()> = it.wait_applied(it.read_index().await?).await;
    propose(request: rpc::InternalRaftRequest, waiter: Option<Waiter>) -> Result<()> =
        it.raft().submit(request, waiter);
    propose_quietly(request: rpc::InternalRaftRequest) = it.propose(request, None).unwrap_or(());
    propose_v2_quietly(request: rpc::Request) = it.raft().submit_v2(request);
    propose_as_leader(term: u64, requests: Vec<rpc::InternalRaftRequest>) =
        it.raft().submit_as_leader(term, requests);
    propose_no_space(action: rpc::alarm_request::AlarmAction) =
        it.raft().submit_alarm(action, it.member_id, rpc::AlarmType::Nospace);
}

impl Published {
    pub fn new(
        member_id: MemberId,
        cluster_id: ClusterId,
        unix: Duration,
        applied: u64,
        members: Members,
        alarms: Vec<rpc::AlarmMember>,
        inbox: RequestQueue,
    ) -> Published {
        let Publishers { store, wal, .. } = Publishers::new(member_id, cluster_id);
        store.publish_applied(applied, 0);
        store.publish_members(members);
        store.publish_alarms(alarms);
        wal.publish_synced(applied, 0);
        let (ids, state) = (Ids::new(member_id, unix), store.reader());
        let (owes_version_entry, shutdown) = Default::default();
        Published { member_id, cluster_id, ids, owes_version_entry, inbox, state, shutdown }
    }

    pub(super) fn writer<P>(&self) -> Publisher<P> {
        Publisher::additional(&self.state)
    }

    fn store(&self) -> Publisher<PublishedStore> {
        self.writer()
    }

    /// For calls that depend on neither the clock nor the timeouts.
    pub(super) fn raft(&self) -> RaftHandle {
        self.raft_with(Arc::new(SystemClock), RaftTiming::DEFAULT)
    }

    pub(super) fn raft_with(&self, clock: Arc<dyn Clock>, timing: RaftTiming) -> RaftHandle {
        RaftHandle::new(self.inbox.clone(), self.ids.clone(), self.state.clone(), clock, timing)
    }
}

#[doc(hidden)]
#[deprecated]
impl RequestQueue {
    pub fn connect(&self, raft: Recipient<ToRaft>) {
        self.attach(raft.into());
    }

    pub fn ask(&self, request: RaftRequest) -> Result<()> {
        self.push(request)
    }

    pub fn is_ripe(&self) -> bool {
        self.has_batch()
    }

    pub fn wait(&self) -> InFlight<'_> {
        self.in_flight()
    }
}
