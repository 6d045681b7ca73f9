//! The check of a put or a transaction against the prefix quotas, before it is proposed.
//!
//! DEVIATION: etcd has no such quotas. Without the `--prefix-quota-*` flags nothing is checked.

use super::kv::{Client, Service};
use crate::actors::handle::auth::Identity;
use crate::actors::handle::{PrefixQuotas, QuotaAttempt, QuotaPermit};
use crate::grpc::admission::Flow;
use rpc::request_op::Request as Op;
use rusd_client::prefix_end;
use rusd_mvcc::{RangeDelivery, ReadCost, Reader};
use rusd_pb::etcdserverpb as rpc;
use rusd_quota::{OTHER_PREFIXES, Put, Refusal, Write};
use rusd_state::apply::{self, Reply};
use rusd_state::auth::{Access, Caller};
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::task::Poll;
use tonic::{Code, Status};

/// A request that may put keys.
#[derive(Clone, Copy)]
pub(super) enum WriteRequest<'a> {
    Put(&'a rpc::PutRequest),
    Txn(&'a rpc::TxnRequest),
}

impl<'a> WriteRequest<'a> {
    /// What it counts against `--quota-backend-bytes`.
    fn cost(self) -> u64 {
        match self {
            WriteRequest::Put(put) => apply::put_cost(put),
            WriteRequest::Txn(txn) => apply::txn_cost(txn),
        }
    }

    /// The puts of all branches.
    fn puts(self, reader: &Reader) -> Vec<Put<'a>> {
        let of = |put: &'a rpc::PutRequest| Put {
            key: &put.key,
            value_bytes: (!put.ignore_value).then_some(put.value.len()),
            replaced_bytes: reader.row_bytes(&put.key),
        };
        let mut puts = Vec::new();
        match self {
            WriteRequest::Put(put) => puts.push(of(put)),
            WriteRequest::Txn(txn) => visit_operations(txn, &mut |operation| {
                if let Op::RequestPut(put) = operation {
                    puts.push(of(put));
                }
            }),
        }
        puts
    }
}

/// Visits the operations of all branches. Decoding has bounded the depth.
fn visit_operations<'a>(txn: &'a rpc::TxnRequest, visit: &mut impl FnMut(&'a Op)) {
    for operation in txn.success.iter().chain(&txn.failure).filter_map(|it| it.request.as_ref()) {
        match operation {
            Op::RequestTxn(nested) => visit_operations(nested, visit),
            _ => visit(operation),
        }
    }
}

fn deletions(txn: &rpc::TxnRequest) -> Vec<&rpc::DeleteRangeRequest> {
    let mut deletions = Vec::new();
    visit_operations(txn, &mut |operation| {
        if let Op::RequestDeleteRange(delete) = operation {
            deletions.push(delete);
        }
    });
    deletions
}

/// The cost of visiting the keys that `txn` deletes, or `None` beyond `keys_max` of them.
fn deletions_cost(reader: &Reader, txn: &rpc::TxnRequest, keys_max: u64) -> Option<ReadCost> {
    let mut cost = ReadCost::default();
    for delete in deletions(txn) {
        let (key, range_end) = (delete.key.clone(), delete.range_end.clone());
        let range = rpc::RangeRequest { key, range_end, ..Default::default() };
        cost += reader.estimate(&range, RangeDelivery::Buffered, keys_max - cost.keys)?;
    }
    // No row is read.
    Some(ReadCost { memory_bytes: 0, ..cost })
}

/// Waits for `proposal`, and keeps its reservation for as long as its entry may be applied: beyond
/// the call, if that is cancelled or times out.
pub(super) fn hold_until_applied(
    mut permit: Option<QuotaPermit<'_>>,
    mut proposal: Pin<&mut impl Future<Output = Result<Reply, Status>>>,
) -> impl Future<Output = Result<Reply, Status>> {
    poll_fn(move |cx| {
        // IMPORTANT: the first poll queues the entry. No barrier may count it before that.
        let polled = proposal.as_mut().poll(cx);
        match &polled {
            Poll::Pending => permit.iter_mut().for_each(QuotaPermit::record_proposal),
            Poll::Ready(Err(it))
                if matches!(it.code(), Code::Unavailable | Code::DeadlineExceeded) =>
            {
                permit = None;
            }
            Poll::Ready(result) => {
                permit.take().into_iter().for_each(|it| it.finish(result.is_ok()))
            }
        }
        polled
    })
}

impl Service {
    /// Checks a write of this cost against `--quota-backend-bytes`, and raises NOSPACE if it does
    /// not fit. The automatic mode refuses such a write later instead, unless no write fits at all.
    pub(super) async fn check_space(
        &self,
        request: WriteRequest<'_>,
        cost: u64,
    ) -> Result<(), Status> {
        let is_refused_later = self.would_raise_alarm(cost)
            && !self.0.is_full()
            && request.puts(&self.0.reads.reader).iter().any(Put::is_covered);
        self.0.check_quota(if is_refused_later { 1 } else { cost }).await
    }

    /// Whether a write of this cost does not fit, in the automatic mode.
    fn would_raise_alarm(&self, cost: u64) -> bool {
        self.0.node.prefix_quotas().is_some_and(PrefixQuotas::is_automatic)
            && !self.0.reads.quota.fits_estimate(cost)
    }

    /// Reserves space for a write. A transaction is refused only for the branch that it would take,
    /// since Kubernetes' conflicts must not fail.
    ///
    /// # Errors
    /// `ResourceExhausted` if it exceeds a limit, and those of a linearizable read.
    pub(super) async fn reserve(
        &self,
        (client, flow): (&Client, &Flow),
        request: WriteRequest<'_>,
    ) -> Result<Option<QuotaPermit<'_>>, Status> {
        let Some(quotas) = self.0.node.prefix_quotas() else { return Ok(None) };
        let attempt = || ready(Ok::<_, Status>(quotas.try_reserve(&self.worst_case(request))));
        let Ok(mut permit) = quotas.reserve(attempt).await? else {
            return Box::pin(self.reserve_exactly(quotas, (client, flow), request)).await.map(Some);
        };
        if let WriteRequest::Txn(txn) = request
            && !permit.warnings.is_empty()
        {
            let exact = self.with_taken_branches(quotas, flow, txn, |write| quotas.warnings(write));
            // A rule that only warns must not fail a write.
            permit.warnings = Box::pin(exact).await.unwrap_or_default();
        }
        Ok(Some(permit))
    }

    /// The puts of all branches, without the deletions that make up for them.
    fn worst_case<'a>(&self, request: WriteRequest<'a>) -> Write<'a> {
        let (puts, deleted) = (request.puts(&self.0.reads.reader), Vec::new());
        Write { puts, deleted, raises_alarm: self.would_raise_alarm(request.cost()) }
    }

    /// Calls `decide` with what `txn` would put and delete now.
    async fn with_taken_branches<T>(
        &self,
        quotas: &PrefixQuotas,
        flow: &Flow,
        txn: &rpc::TxnRequest,
        decide: impl FnOnce(&Write<'_>) -> T,
    ) -> Result<T, Status> {
        let taken = self.taken_branches(flow, txn).await?;
        let mut write = self.worst_case(WriteRequest::Txn(&taken));
        if write.puts.iter().any(|put| put.replaced_bytes.is_none())
            && !deletions(&taken).is_empty()
        {
            let cost = self.estimate(flow, &taken, deletions_cost).await?;
            let permit = self.0.admission().admit_read(flow.clone(), cost).await?;
            let (reader, rules, txn) = (self.0.reads.reader.clone(), quotas.rules(), taken.clone());
            let find = move || {
                let write =
                    Write { puts: WriteRequest::Txn(&txn).puts(&reader), ..Write::default() };
                let ranges = deletions(&txn).into_iter().map(|it| (&it.key[..], &it.range_end[..]));
                write.find_deleted(&Vec::from_iter(ranges), &rules, &reader)
            };
            write.deleted = permit.read(find).await?;
        }
        Ok(decide(&write))
    }

    /// Decides by the current state, since a refusal must not be stale. A member without a quorum
    /// is therefore slow, as for any other write.
    async fn reserve_exactly<'a>(
        &self,
        quotas: &'a PrefixQuotas,
        (client, flow): (&Client, &Flow),
        request: WriteRequest<'_>,
    ) -> Result<QuotaPermit<'a>, Status> {
        let of_put;
        let txn = match request {
            WriteRequest::Txn(txn) => txn,
            WriteRequest::Put(put) => {
                let entry =
                    || rpc::InternalRaftRequest { put: Some(put.clone()), ..Default::default() };
                self.0.check_size(&entry())?;
                let success = vec![rpc::RequestOp { request: Some(Op::RequestPut(put.clone())) }];
                of_put = rpc::TxnRequest { success, ..Default::default() };
                &of_put
            }
        };
        self.0.wait_linearizable().await?;
        // The error would reveal the result of the compares.
        let identity = self.0.permit_operations(&client.credentials, txn).await?;
        quotas.wait_for_count().await;
        let attempt = || async {
            // NOSPACE goes by the more expensive branch, whichever is taken.
            if self.would_raise_alarm(request.cost()) {
                return Ok::<QuotaAttempt<'a>, Status>(
                    quotas.try_reserve(&self.worst_case(request)),
                );
            }
            self.with_taken_branches(quotas, flow, txn, |write| quotas.try_reserve(write)).await
        };
        quotas.reserve(attempt).await?.map_err(|refusal| {
            quotas.report_refusal(&refusal);
            Status::resource_exhausted(self.refusal_text(&refusal, identity.as_ref()))
        })
    }

    /// The text of a refusal, without the usage of prefixes that the caller may not read.
    fn refusal_text(&self, refusal: &Refusal, identity: Option<&Identity>) -> String {
        let Some(auth) = self.0.enabled_auth() else { return refusal.to_string() };
        let (state, caller) =
            (auth.view.state(), identity.map_or(Caller::default(), Identity::caller));
        refusal.text(|prefix| {
            // The keys of these two may be anywhere.
            let (key, range_end) = match prefix {
                b"" | OTHER_PREFIXES => (&b"\0"[..], vec![0]),
                _ => (prefix, prefix_end(prefix)),
            };
            state.permit(&caller, Access::Read, key, &range_end).is_ok()
        })
    }
}
