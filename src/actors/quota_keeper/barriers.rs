//! Finds out when the writes are over whose calls never learnt their fate.
//!
//! Such a write keeps its reservation, since its entry may still be applied. QuotaKeeper proposes
//! an entry without effect behind it: a request for the list of alarms, which etcd's members also
//! put through the log. Once that is applied, the write is applied or lost. A read index would not
//! do, since it leaves out the entries that the leader has not committed yet.

use super::handle::PrefixQuotas;
use crate::actors::raft::handle::RaftHandle;
use rusd_base::error::Result;
use rusd_pb::etcdserverpb as rpc;
use rusd_quota::Barrier;
use rusd_state::apply::Reply;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// How long after a barrier that is still pending another may be proposed. A change of leader can
/// lose one without notice.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

struct PendingBarrier {
    barrier: Barrier,
    proposed_at: Instant,
    result: oneshot::Receiver<Result<Reply>>,
}

/// Proposes barriers, and releases the reservations before those that are applied.
pub(super) struct BarrierProposer {
    raft: RaftHandle,
    /// One for each [`RETRY_INTERVAL`] of the request timeout, at most.
    pending: Vec<PendingBarrier>,
    /// The member's proposals up to the previous poll.
    previous: Barrier,
}

impl BarrierProposer {
    pub fn new(raft: RaftHandle) -> BarrierProposer {
        BarrierProposer { raft, pending: Vec::new(), previous: Barrier::default() }
    }

    pub fn poll(&mut self, quotas: &PrefixQuotas, now: Instant) {
        let timeout = self.raft.request_timeout();
        self.pending.retain_mut(|pending| match pending.result.try_recv() {
            Ok(Ok(_)) => {
                quotas.ledger.lock().release_before(pending.barrier);
                quotas.changed.notify_waiters();
                false
            }
            Ok(Err(_)) | Err(TryRecvError::Closed) => false,
            Err(TryRecvError::Empty) => now < pending.proposed_at + timeout,
        });
        let (barrier, has_old_proposal) = {
            let ledger = quotas.ledger.lock();
            (ledger.barrier(), ledger.has_proposal_before(self.previous))
        };
        self.previous = barrier;
        let is_resting =
            self.pending.last().is_some_and(|it| now < it.proposed_at + RETRY_INTERVAL);
        let state = self.raft.state();
        if is_resting || state.raft.status().leader.0 == 0 || state.require_active().is_err() {
            return;
        }
        // A call whose entry was lost goes on until its timeout, and must not hold up others.
        let holds_up_others = has_old_proposal && quotas.waiting_writes.load(Ordering::Relaxed) > 0;
        if quotas.has_abandoned_write.swap(false, Ordering::Relaxed) || holds_up_others {
            // Anew, since a write may have been abandoned since the barrier above.
            let barrier = quotas.ledger.lock().barrier();
            self.propose(barrier, now);
        }
    }

    fn propose(&mut self, barrier: Barrier, now: Instant) {
        let action = rpc::alarm_request::AlarmAction::Get as i32;
        let alarm = Some(rpc::AlarmRequest { action, ..Default::default() });
        let (waiter, result) = oneshot::channel();
        let entry = rpc::InternalRaftRequest { alarm, ..Default::default() };
        if self.raft.submit(entry, Some(waiter)).is_ok() {
            self.pending.push(PendingBarrier { barrier, proposed_at: now, result });
        }
    }
}
