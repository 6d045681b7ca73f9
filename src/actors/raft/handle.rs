//! The way to RaftActor: proposals, read indexes, and the messages of peers and other actors.

use super::messages::{RaftRequest, ToRaft, Waiter};
use super::queue::RequestQueue;
use crate::actors::ids::Ids;
use crate::actors::mailbox::Mailbox;
use crate::actors::node_state::NodeState;
use bytes::Bytes;
use prost::Message as _;
use rusd_base::clock::Clock;
use rusd_base::error::{Error, Result};
use rusd_base::ids::MemberId;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::ConfChange;
use rusd_raft::node::Proposal;
use rusd_state::apply::Reply;
use rusd_state::auth::ROOT;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The part of the request timeout that is for the disk (etcd v3.5.17 `config.go` ReqTimeout).
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// A leader that has missed this many ticks may have been deposed without knowing (etcd v3.5.17
/// `server.go` ensureLeadership).
pub(super) const QUIET_TICKS_MAX: u32 = 3;
/// Election timeouts within which a leader without a quorum steps down.
pub(crate) const CHECK_QUORUM_TIMEOUTS: u32 = 2;

/// How long a request may take: the time for the disk, and two elections.
pub fn request_timeout(election_timeout: Duration) -> Duration {
    REQUEST_TIMEOUT_BASE + 2 * election_timeout
}

/// `--heartbeat-interval` and `--election-timeout`.
#[derive(Clone, Copy, Debug)]
pub struct RaftTiming {
    pub tick_interval: Duration,
    pub election_timeout: Duration,
}

impl RaftTiming {
    /// etcd's defaults.
    pub const DEFAULT: RaftTiming = RaftTiming {
        tick_interval: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
    };
}

/// RaftActor's handle. On a follower, Raft forwards proposals and read indexes to the leader; the
/// result of a proposal always comes from this member's own apply.
#[derive(Clone)]
pub struct RaftHandle {
    pub(super) queue: RequestQueue,
    ids: Ids,
    state: Arc<NodeState>,
    clock: Arc<dyn Clock>,
    timing: RaftTiming,
}

/// Counts a proposal in `/metrics` until it is dropped.
struct PendingProposal;

impl PendingProposal {
    fn begin() -> PendingProposal {
        metrics().proposals_pending.inc();
        PendingProposal
    }
}

impl Drop for PendingProposal {
    fn drop(&mut self) {
        metrics().proposals_pending.dec();
    }
}

/// Calls that wait for their result. Their errors are etcd's.
impl RaftHandle {
    /// Proposes a request and waits, within the request timeout, until this member has applied it.
    /// Not an `async fn`, whose future would hold the 1.4 KB of the request meanwhile.
    pub fn propose(
        &self,
        request: rpc::InternalRaftRequest,
    ) -> impl Future<Output = Result<Reply>> + Send + use<'_> {
        let (id, data) = self.encode(request);
        self.propose_encoded(id, data)
    }

    /// The same for a request of the v2 API.
    pub async fn propose_v2(&self, request: rpc::Request) -> Result<Reply> {
        let (id, data) = self.encode_v2(request);
        self.propose_encoded(id, data).await
    }

    /// The same for an entry that is encoded, and has `id` in its header.
    pub async fn propose_encoded(&self, id: u64, data: Bytes) -> Result<Reply> {
        self.state.require_active()?;
        let (raft, started) = (&self.state.raft, self.clock.now());
        let (leaders, is_leaderless) = (raft.leader_changes(), raft.status().leader.0 == 0);
        let (waiter, result) = oneshot::channel();
        let _in_flight = self.queue.in_flight();
        self.queue.push(RaftRequest::Propose(Proposal { id, data, waiter: Some(waiter) }))?;
        let _pending = PendingProposal::begin();
        let Ok(result) = tokio::time::timeout(self.request_timeout(), result).await else {
            metrics().proposals_failed.inc();
            // etcd's Raft takes no proposal while there is no leader.
            let was_never_taken = is_leaderless && raft.leader_changes() == leaders;
            return Err(match was_never_taken {
                true => Error::DeadlineExceeded,
                false => self.timeout_error(started),
            });
        };
        result.unwrap_or(Err(Error::Stopped))
    }

    /// Proposes a membership change and waits, within the request timeout, until Raft has applied
    /// it. It waits behind a change that is in progress.
    pub async fn change_members(&self, change: ConfChange) -> Result<Reply> {
        self.state.require_active()?;
        let (started, change) = (self.clock.now(), ConfChange { id: self.next_id(), ..change });
        let (reply, result) = oneshot::channel();
        self.queue.push(RaftRequest::Change { change, reply })?;
        match tokio::time::timeout(self.request_timeout(), result).await {
            Ok(result) => result.unwrap_or(Err(Error::Stopped)),
            Err(_) => Err(self.timeout_error(started)),
        }
    }

    /// Waits, within the request timeout, until this member has applied everything that was
    /// committed before the call (etcd v3.5.17 `v3_server.go` linearizableReadNotify).
    pub async fn linearizable_read(&self) -> Result<()> {
        if self.state.leads_alone() {
            return self.state.require_store();
        }
        let caught_up = async { self.state.wait_applied(self.read_index().await?).await };
        tokio::time::timeout(self.request_timeout(), caught_up).await.unwrap_or(Err(Error::Timeout))
    }

    /// An index at or above everything that was committed before the call. It has no timeout.
    pub async fn read_index(&self) -> Result<u64> {
        self.state.require_active()?;
        let (reply, index) = oneshot::channel();
        let _in_flight = self.queue.in_flight();
        self.queue.push(RaftRequest::ReadIndex(reply))?;
        index.await.unwrap_or(Err(Error::Stopped))
    }

    /// The error of a proposal that was made at `started` and has timed out.
    pub fn timeout_error(&self, started: Instant) -> Error {
        let overlaps_election = |changed_at: Instant| {
            let lost_at = changed_at.checked_sub(2 * self.timing.election_timeout);
            lost_at.is_none_or(|lost_at| started > lost_at) && started < changed_at
        };
        match self.state.raft.leader_changed_at().is_some_and(overlaps_election) {
            true => Error::TimeoutDueToLeaderFail,
            false => Error::Timeout,
        }
    }
}

/// Calls that never wait, for other actors. Where they have no result, a request that does not fit
/// into the queue is dropped, as the network may drop it.
impl RaftHandle {
    /// Proposes a request. `waiter` gets its result, or is dropped.
    pub fn submit(&self, request: rpc::InternalRaftRequest, waiter: Option<Waiter>) -> Result<()> {
        let (id, data) = self.encode(request);
        self.queue.push(RaftRequest::Propose(Proposal { id, data, waiter }))
    }

    pub fn submit_v2(&self, request: rpc::Request) {
        let (id, data) = self.encode_v2(request);
        let _ = self.queue.push(RaftRequest::Propose(Proposal { id, data, waiter: None }));
    }

    /// Proposes to raise or clear an alarm.
    pub fn submit_alarm(
        &self,
        action: rpc::alarm_request::AlarmAction,
        MemberId(member_id): MemberId,
        alarm: rpc::AlarmType,
    ) {
        let alarm =
            Some(rpc::AlarmRequest { action: action as i32, member_id, alarm: alarm as i32 });
        let _ = self.submit(rpc::InternalRaftRequest { alarm, ..Default::default() }, None);
    }

    /// Proposes as root, and only while this member leads in `term` (etcd v3.5.17 `server.go`
    /// revokeExpiredLeases).
    pub fn submit_as_leader(&self, term: u64, requests: Vec<rpc::InternalRaftRequest>) {
        // Leases that nobody could renew here have not expired.
        if self.state.require_store().is_err() {
            return;
        }
        let auth = self.state.store.auth().filter(|auth| auth.is_enabled());
        let signed = |mut request: rpc::InternalRaftRequest| {
            if let Some(auth) = auth {
                let header = request.header.get_or_insert_default();
                (header.username, header.auth_revision) = (ROOT.to_owned(), auth.revision());
            }
            self.encode(request).1
        };
        let payloads = requests.into_iter().map(signed).collect();
        let _ = self.queue.push(RaftRequest::ProposeAsLeader { term, payloads });
    }

    /// Asks for a member's match index and the leader's. The reply is `NotLeader` on a follower.
    pub fn progress(&self, member: MemberId) -> Result<oneshot::Receiver<Result<(u64, u64)>>> {
        let (reply, progress) = oneshot::channel();
        self.queue.push(RaftRequest::Progress { member, reply }).map(|()| progress)
    }

    /// Starts a leadership transfer, if this member leads.
    pub fn transfer_leadership(&self, to: MemberId) -> Result<()> {
        self.queue.push(RaftRequest::TransferTo(to))
    }

    pub fn advance_ticks(&self, ticks: usize) {
        let _ = self.queue.push(RaftRequest::Advance(ticks));
    }

    /// Sends a message, which is dropped before [`RaftHandle::attach`].
    pub fn send(&self, message: ToRaft) {
        self.queue.send(message);
    }
}

impl RaftHandle {
    pub fn new(
        queue: RequestQueue,
        ids: Ids,
        state: Arc<NodeState>,
        clock: Arc<dyn Clock>,
        timing: RaftTiming,
    ) -> RaftHandle {
        RaftHandle { queue, ids, state, clock, timing }
    }

    /// Connects all clones to the actor, which is started after those that send to it.
    pub fn attach(&self, mailbox: Mailbox<ToRaft>) {
        self.queue.attach(mailbox);
    }

    pub fn state(&self) -> &Arc<NodeState> {
        &self.state
    }

    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    pub fn timing(&self) -> RaftTiming {
        self.timing
    }

    pub fn request_timeout(&self) -> Duration {
        request_timeout(self.timing.election_timeout)
    }

    /// Whether RaftActor is paused, or it or its machine was so recently that check-quorum has not
    /// run since. Its belief that it leads then needs a read index to confirm it.
    pub(crate) fn has_missed_ticks(&self) -> bool {
        let (raft, now) = (&self.state.raft, self.clock.now());
        let RaftTiming { tick_interval, election_timeout } = self.timing;
        let slept = self.clock.suspended().saturating_sub(raft.suspended_at_tick());
        raft.ticked_at().is_none_or(|at| now + slept > at + QUIET_TICKS_MAX * tick_interval)
            || raft
                .resumed_at()
                .is_some_and(|at| now < at + CHECK_QUORUM_TIMEOUTS * election_timeout)
    }

    /// Whether so many calls are in flight that they are batched.
    pub fn is_busy(&self) -> bool {
        self.queue.is_busy()
    }

    /// An ID that no other request of the cluster has.
    pub fn next_id(&self) -> u64 {
        self.ids.next()
    }

    /// Gives a request its ID, and returns that and the entry's data.
    pub fn encode(&self, mut request: rpc::InternalRaftRequest) -> (u64, Bytes) {
        let id = self.next_id();
        request.header.get_or_insert_default().id = id;
        (id, request.encode_to_vec().into())
    }

    fn encode_v2(&self, request: rpc::Request) -> (u64, Bytes) {
        let id = self.next_id();
        (id, rpc::Request { id, ..request }.encode_to_vec().into())
    }
}
