//! Records the effects of a proposal for the statistics and the audit log.
//!
//! A proposal may be applied after its client has gone. With an audit log it is therefore followed
//! to its end on a task of its own, so that its line has the real result.

use super::audit_rules::{admin_target, result_of_proposal};
use super::{CallRecord, current_call, write_plan::WritePlan};
use crate::actors::handle::NodeHandle;
use crate::grpc::middleware::observer::Call;
use futures_util::future::BoxFuture;
use rusd_base::error::Result;
use rusd_mvcc::Reader;
use rusd_obs::audit::AuditResult;
use rusd_pb::etcdserverpb::InternalRaftRequest;
use rusd_state::apply::Reply;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Proposals that are followed without a client, each until the request timeout at most. Further
/// ones are audited with an unknown result.
const ORPHANS_MAX: usize = 1024;
static ORPHANS: Semaphore = Semaphore::const_new(ORPHANS_MAX);

/// A proposed write to keys or leases. If it is dropped before its end, its result is unknown.
pub struct PendingWrite(Arc<Call>);

impl PendingWrite {
    /// Records that the current call proposes `entry`. `None` if there is no result to record.
    pub fn begin(node: &NodeHandle, reader: &Reader, entry: &InternalRaftRequest) -> Option<Self> {
        let call = current_call::get()?;
        let (record, leases, is_busy) = (call.record()?, node.lease_reader(), node.is_busy());
        let Some(plan) = WritePlan::of(entry, reader, leases, record.is_audited(), is_busy) else {
            record.set_admin_target(|| admin_target(entry));
            return None;
        };
        record.proposed(plan);
        Some(PendingWrite(call))
    }

    pub fn is_audited(&self) -> bool {
        self.0.record().is_some_and(CallRecord::is_audited)
    }

    fn take_plan(&self) -> Option<(&CallRecord, WritePlan)> {
        let record = self.0.record()?;
        Some((record, record.take_plan()?))
    }

    /// Records `reply`, and returns it.
    pub fn end(self, node: &NodeHandle, reply: Result<Reply>) -> Result<Reply> {
        let Some((record, plan)) = self.take_plan() else { return reply };
        if let (Ok(Reply::LeaseGrant(grant)), Some(leases)) = (&reply, node.lease_reader()) {
            record.activity().lease_granted(grant.id, &record.client(), leases);
        }
        let outcome = plan.outcome(reply.as_ref().ok());
        match reply {
            Ok(_) => record.proposal_ended(outcome, AuditResult::Ok, ""),
            Err(error) => record.proposal_ended(outcome, result_of_proposal(error), error.text()),
        }
        reply
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if let Some((record, plan)) = self.take_plan() {
            record.proposal_ended(plan.outcome(None), AuditResult::Unknown, "context canceled");
        }
    }
}

/// A proposal that goes on as a task if it is dropped before its end.
pub struct FinishOnDrop(pub Option<BoxFuture<'static, Result<Reply>>>);

impl Future for FinishOnDrop {
    type Output = Result<Reply>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<Reply>> {
        let Some(proposal) = &mut self.0 else { return Poll::Pending };
        let reply = ready!(proposal.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(reply)
    }
}

impl Drop for FinishOnDrop {
    fn drop(&mut self) {
        if let Some(proposal) = self.0.take()
            && let (Ok(permit), Ok(runtime)) = (ORPHANS.try_acquire(), Handle::try_current())
        {
            runtime.spawn(async move {
                // The proposal records its own result.
                let _ = proposal.await;
                drop(permit);
            });
        }
    }
}
