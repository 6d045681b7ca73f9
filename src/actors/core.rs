//! The node that edges hold. On a follower writes and read indexes go to the leader as raft's own
//! messages, and the answer to a write comes from this member's apply. Only the leader knows when a
//! lease ends: it is asked over the peer port.

use crate::actors::auth::handle::AuthHandle;
use crate::actors::defragment::Defragmenter;
use crate::actors::handle::watch::Watching;
use crate::actors::inbox::Ask;
use crate::actors::messages::{ToLeaseKeeper, ToStore};
use crate::actors::published::Published;
use crate::actors::timings;
use crate::actors::watch_hub::WatchHandle;
use actix::Recipient;
use prost::Message as _;
use rusd_base::clock::Clock;
use rusd_base::error::{Error, Result};
use rusd_base::ids::{ClusterId, LeaseId, MemberId};
use rusd_base::release;
use rusd_cluster::version::{self, Version};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_raft::node::Proposal;
use rusd_rafthttp::{Pool, Transport};
use rusd_state::apply::Reply;
use rusd_state::lease::LeaseReader;
use rusd_state::lease::renewals::Renewals;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// A boxed future, so that [`Node`] can be a trait object.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Raft as seen from outside, one consistent copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// That of the newest applied entry, as etcd tells it (v3.5.17 `server/etcdserver/server.go`
    /// Term): who stands for election and fails has had newer ones that never came to anything.
    pub term: u64,
    /// 0 when there is none.
    pub leader: MemberId,
    pub committed_index: u64,
    pub applied_index: u64,
    pub is_learner: bool,
}

/// What gRPC, HTTP and peers ask of the node.
pub trait Node: Send + Sync + 'static {
    fn member_id(&self) -> MemberId;
    fn cluster_id(&self) -> ClusterId;
    fn raft_status(&self) -> RaftStatus;
    /// Proposes (header.ID is filled in here), waits for the apply on this member, under etcd's
    /// request timeout; errors are etcd's.
    fn propose(&self, request: rpc::InternalRaftRequest) -> Answer<'_, Result<Reply>>;
    /// Returns once this member has applied everything committed before the call
    /// (etcd v3.5.17 `linearizableReadNotify`).
    fn linearizable_read_notify(&self) -> Answer<'_, Result<()>>;
    /// Members in ascending id order, as `MemberList` answers.
    fn members(&self) -> Vec<rpc::Member>;
    /// `3.5.0`, or `None` before it is decided.
    fn cluster_version(&self) -> Option<String>;
    /// That of what this member has stored. It falls when a member of the older version may go on
    /// with it.
    fn storage_version(&self) -> Version {
        version::stored(self.cluster_version().as_deref())
    }
    /// Renews; the new TTL in seconds. Followers forward to the leader. `LeaseNotFound` if absent.
    fn lease_renew(&self, id: i64) -> Answer<'_, Result<i64>>;
    /// Followers forward to the leader.
    fn lease_time_to_live(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Answer<'_, Result<rpc::LeaseTimeToLiveResponse>>;
    /// All lease ids, the first to expire first (etcd v3.5.17 `lease/lessor.go` Leases).
    fn leases(&self) -> Answer<'_, Vec<i64>>;
    fn watch(&self) -> Watching;
    /// The alarms in the log, and NOSPACE for each full disk that the quorum depends on.
    fn alarms(&self) -> Vec<rpc::AlarmMember>;
    /// Users, changes of members, downgrades and the v2 tree: a node that has no state of its own,
    /// as in tests, is without them.
    fn core(&self) -> Option<&Core> {
        None
    }
    /// Hands leadership over; returns once the other member leads. `NotLeader` if this one does
    /// not, `BadLeaderTransferee` if the other is no voter.
    fn move_leader(&self, to: MemberId) -> Answer<'_, Result<()>>;
    /// Gives back the space of rows that are gone, while everything else goes on; the reason if
    /// it failed.
    fn defragment(&self) -> Answer<'_, std::result::Result<(), String>>;
}

/// The node, shared by every edge.
pub type NodeHandle = Arc<dyn Node>;

/// The node as edges hold it.
pub struct Core {
    pub shared: Arc<Published>,
    pub lease_keeper: Recipient<ToLeaseKeeper>,
    pub watch_hub: WatchHandle,
    pub leases: LeaseReader,
    pub renewals: Arc<Renewals>,
    pub auth: AuthHandle,
    /// Connections to the leader's peer port.
    pub leader: Pool,
    pub transport: Transport,
    /// `--strict-reconfig-check`.
    pub strict_reconfig: bool,
    /// `--max-learners`.
    pub max_learners: usize,
    pub defragmenter: Defragmenter,
    /// Who owns the v2 tree, if its API is served.
    pub tree: Option<Recipient<ToStore>>,
    pub clock: Arc<dyn Clock>,
    pub election_timeout: Duration,
    pub tick_interval: Duration,
}

/// A proposal that waits, counted for `/metrics` even if its caller goes away.
struct Pending;

impl Pending {
    fn begin() -> Pending {
        metrics().proposals_pending.inc();
        Pending
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        metrics().proposals_pending.dec();
    }
}

/// Part of the request timeout that does not depend on the election timeout
/// (etcd v3.5.17 `config.go` ReqTimeout: 5 s for the disk, two elections).
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);
/// Pause between attempts to reach a leader for a lease call (etcd v3.5.17 `v3_server.go`
/// LeaseRenew).
const FORWARD_PAUSE: Duration = Duration::from_millis(50);
/// How long a lease call waits for what is committed to be applied (etcd v3.5.17 applyTimeout).
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Ticks after which a leader that has not ticked makes sure of its leadership before it answers
/// for leases (etcd v3.5.17 `server.go` ensureLeadership).
const QUIET_TICKS_MAX: u32 = 3;

/// How long a request may take.
pub fn request_timeout(election_timeout: Duration) -> Duration {
    REQUEST_TIMEOUT_BASE + 2 * election_timeout
}

impl Core {
    /// How long a request may take.
    pub fn request_timeout(&self) -> Duration {
        request_timeout(self.election_timeout)
    }

    pub(super) fn timeout_error(&self, started: Instant) -> Error {
        if let Some(changed_at) = self.shared.leader_changed_at() {
            let lost_at = changed_at.checked_sub(2 * self.election_timeout);
            if lost_at.is_none_or(|lost_at| started > lost_at) && started < changed_at {
                return Error::TimeoutDueToLeaderFail;
            }
        }
        Error::Timeout
    }

    async fn propose_encoded(&self, id: u64, data: Vec<u8>) -> Result<Reply> {
        self.shared.require_active()?;
        let started = self.clock.now();
        // Raft takes no proposal in as long as there is no leader.
        let leaders = self.shared.leader_changes();
        let leaderless = self.shared.standing().leader.0 == 0;
        let (reply, answer) = oneshot::channel();
        let _waiting = self.shared.inbox.wait();
        let proposal = Proposal { id, data: data.into(), waiter: Some(reply) };
        self.shared.inbox.ask(Ask::Propose(proposal))?;
        let _pending = Pending::begin();
        match tokio::time::timeout(self.request_timeout(), answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => {
                metrics().proposals_failed.inc();
                if leaderless && self.shared.leader_changes() == leaders {
                    return Err(Error::DeadlineExceeded);
                }
                Err(self.timeout_error(started))
            }
        }
    }

    /// Proposes a bare v2 request (attributes, cluster version).
    pub async fn propose_v2(&self, mut request: rpc::Request) -> Result<Reply> {
        let id = self.shared.ids.next();
        request.id = id;
        self.propose_encoded(id, request.encode_to_vec()).await
    }

    pub(super) async fn with_timeout<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        match tokio::time::timeout(self.request_timeout(), work).await {
            Ok(result) => result,
            Err(_) => Err(Error::Timeout),
        }
    }

    /// Whether this member may answer for leases: it leads, which it makes sure of if it may have
    /// been asleep, and has applied what is committed. `NotLeader` if the leader is to be asked.
    async fn leads(&self) -> Result<()> {
        // A leader that cannot serve is about to transfer its leadership.
        if !self.shared.standing().is_leader || self.shared.require_active().is_err() {
            return Err(Error::NotLeader);
        }
        if self.shared.leads_alone() {
            return Ok(());
        }
        let quiet =
            self.shared.ticked_at().map(|at| self.clock.now().saturating_duration_since(at));
        if quiet.is_none_or(|quiet| quiet > QUIET_TICKS_MAX * self.tick_interval) {
            self.shared.read_index().await.map_err(|_| Error::NotLeader)?;
        }
        let standing = self.shared.standing();
        if !standing.is_leader {
            return Err(Error::NotLeader);
        }
        tokio::time::timeout(APPLY_TIMEOUT, self.shared.wait_applied(standing.committed))
            .await
            .map_err(|_| Error::TimeoutWaitAppliedIndex)?
    }

    /// Bounds a lease call that looks for the leader until there is one (etcd v3.5.17
    /// `v3_server.go` LeaseRenew, waitLeader).
    pub(super) async fn at_the_leader<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        match self.with_timeout(work).await {
            Err(Error::Timeout) if self.shared.standing().leader.0 == 0 => Err(Error::NoLeader),
            answer => answer,
        }
    }

    /// Where the leader is, if it is another member.
    pub(super) fn leader_urls(&self) -> Option<Vec<String>> {
        let leader = self.shared.standing().leader;
        if leader == self.shared.member_id {
            return None;
        }
        Some(self.shared.members().get(leader)?.peer_urls.clone())
    }

    /// [`Core::leads`] for a call about one lease. A client that is told "not found" drops its
    /// session, so a leader that lacks the lease first confirms that no later one has granted it.
    async fn leads_for(&self, id: LeaseId) -> Result<()> {
        self.leads().await?;
        if self.leases.get(id).is_none() {
            self.linearizable_read_notify().await.map_err(|_| Error::NotLeader)?;
        }
        Ok(())
    }

    async fn renew_here(&self, id: i64) -> Result<i64> {
        let id = LeaseId(id);
        self.leads_for(id).await?;
        // The table knows before anyone else of leases that are gone.
        if let Some(ttl) = self.leases.get(id)
            && self.renewals.renew(id, ttl, self.clock.now())
        {
            metrics().lease_renewed.inc();
            return Ok(ttl);
        }
        let (reply, answer) = oneshot::channel();
        self.lease_keeper.do_send(ToLeaseKeeper::Renew { id, reply });
        // One that was made anew meanwhile is asked again.
        answer.await.unwrap_or(Err(Error::NotLeader))
    }

    async fn remaining_here(&self, id: i64) -> Result<(i64, i64)> {
        self.leads_for(LeaseId(id)).await?;
        let (reply, answer) = oneshot::channel();
        self.lease_keeper.do_send(ToLeaseKeeper::Remaining { id: LeaseId(id), reply });
        // As above.
        answer.await.unwrap_or(Err(Error::NotLeader))
    }
}

impl Node for Core {
    fn member_id(&self) -> MemberId {
        self.shared.member_id
    }

    fn cluster_id(&self) -> ClusterId {
        self.shared.cluster_id
    }

    fn raft_status(&self) -> RaftStatus {
        let standing = self.shared.standing();
        RaftStatus {
            term: self.shared.applied_term(),
            leader: standing.leader,
            committed_index: standing.committed,
            applied_index: self.shared.applied_index(),
            is_learner: standing.is_learner,
        }
    }

    fn propose(&self, mut request: rpc::InternalRaftRequest) -> Answer<'_, Result<Reply>> {
        let id = self.shared.ids.next();
        request.header.get_or_insert_with(Default::default).id = id;
        let physical = request.compaction.filter(|compaction| compaction.physical);
        let times = release::minor().times_requests;
        let timed = times.then(|| (timings::name(&request), self.clock.now()));
        // Here, since the future would hold the request until the answer.
        let data = request.encode_to_vec();
        Box::pin(async move {
            let reply = self.propose_encoded(id, data).await;
            if let Some((name, begun)) = timed {
                timings::answered(name, self.clock.now().duration_since(begun), &reply);
            }
            let reply = reply?;
            // The request timeout is for the log's part only, as in etcd (v3.5.17 `v3_server.go`
            // Compact). It commits before it answers, so that the store's hash does not go back
            // after a crash; that also gives the others time to be as far.
            if let Some(compaction) = physical {
                self.shared.wait_compacted(compaction.revision).await;
                if let Err(error) = self.defragmenter.sync().await {
                    tracing::warn!(%error, "a compaction is in the log only");
                }
            }
            Ok(reply)
        })
    }

    fn linearizable_read_notify(&self) -> Answer<'_, Result<()>> {
        if self.shared.leads_alone() {
            return Box::pin(std::future::ready(self.shared.require_store()));
        }
        Box::pin(self.with_timeout(async {
            let index = self.shared.read_index().await?;
            self.shared.wait_applied(index).await
        }))
    }

    fn members(&self) -> Vec<rpc::Member> {
        self.shared.members().to_wire()
    }

    fn cluster_version(&self) -> Option<String> {
        self.shared.members().version().map(str::to_owned)
    }

    fn storage_version(&self) -> Version {
        let stored = version::stored(self.cluster_version().as_deref());
        if self.shared.is_fall_covered() { stored } else { stored.above() }
    }

    fn lease_renew(&self, id: i64) -> Answer<'_, Result<i64>> {
        Box::pin(self.at_the_leader(async move {
            loop {
                match self.renew_here(id).await {
                    Err(Error::NotLeader) => {}
                    answer => return answer,
                }
                if let Some(urls) = self.leader_urls() {
                    match self.leader.renew(&urls, id).await {
                        Err(Error::NotLeader | Error::NoLeader | Error::Timeout) => {}
                        answer => return answer,
                    }
                }
                tokio::time::sleep(FORWARD_PAUSE).await;
            }
        }))
    }

    fn lease_time_to_live(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Answer<'_, Result<rpc::LeaseTimeToLiveResponse>> {
        Box::pin(self.at_the_leader(async move {
            loop {
                match self.remaining_here(request.id).await {
                    Ok((granted_ttl, ttl)) => {
                        let keys = if request.keys {
                            self.leases.keys(LeaseId(request.id))
                        } else {
                            Vec::new()
                        };
                        return Ok(rpc::LeaseTimeToLiveResponse {
                            header: None,
                            id: request.id,
                            ttl,
                            granted_ttl,
                            keys,
                        });
                    }
                    Err(Error::NotLeader) => {}
                    Err(error) => return Err(error),
                }
                if let Some(urls) = self.leader_urls() {
                    match self.leader.time_to_live(&urls, request).await {
                        Err(Error::NotLeader | Error::NoLeader | Error::Timeout) => {}
                        answer => return answer,
                    }
                }
                tokio::time::sleep(FORWARD_PAUSE).await;
            }
        }))
    }

    fn leases(&self) -> Answer<'_, Vec<i64>> {
        Box::pin(async {
            let (reply, answer) = oneshot::channel();
            self.lease_keeper.do_send(ToLeaseKeeper::ByDeadline(reply));
            answer.await.unwrap_or_default()
        })
    }

    fn watch(&self) -> Watching {
        self.watch_hub.open()
    }

    fn alarms(&self) -> Vec<rpc::AlarmMember> {
        let mut alarms = self.shared.alarms().as_ref().clone();
        self.shared.disk().add_alarms(&mut alarms);
        alarms
    }

    fn core(&self) -> Option<&Core> {
        Some(self)
    }

    fn move_leader(&self, to: MemberId) -> Answer<'_, Result<()>> {
        Box::pin(self.hand_over(to))
    }

    fn defragment(&self) -> Answer<'_, std::result::Result<(), String>> {
        Box::pin(self.defragmenter.defragment())
    }
}
