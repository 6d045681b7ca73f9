//! The check of a put or a transaction against the prefix quotas, before it is proposed.
//!
//! DEVIATION: etcd has no such quotas. Without the `--prefix-quota-*` flags nothing is checked.

use super::kv::{Client, Service};
use crate::actors::handle::{PrefixQuotas, QuotaPermit};
use crate::grpc::admission::Flow;
use rpc::request_op::Request as Op;
use rusd_pb::etcdserverpb as rpc;
use tonic::Status;

/// A key, and the length of its value unless the put keeps that.
type PutSize<'a> = (&'a [u8], Option<usize>);

fn put_size(put: &rpc::PutRequest) -> PutSize<'_> {
    (&put.key, (!put.ignore_value).then_some(put.value.len()))
}

/// Collects the puts of all branches. Decoding has bounded the depth.
fn collect_puts<'a>(txn: &'a rpc::TxnRequest, puts: &mut Vec<PutSize<'a>>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(Op::RequestPut(put)) => puts.push(put_size(put)),
            Some(Op::RequestTxn(nested)) => collect_puts(nested, puts),
            _ => {}
        }
    }
}

impl Service {
    /// Reserves space for a put, until the permit is dropped.
    ///
    /// # Errors
    /// `ResourceExhausted` if it exceeds a limit, and those of a linearizable read.
    pub(super) async fn reserve_put(
        &self,
        (client, flow): (&Client, &Flow),
        put: &rpc::PutRequest,
    ) -> Result<Option<QuotaPermit<'_>>, Status> {
        let Some(quotas) = self.0.node.prefix_quotas() else { return Ok(None) };
        if let Ok(permit) = quotas.reserve(&[put_size(put)]).await? {
            return Ok(Some(permit));
        }
        let entry = || rpc::InternalRaftRequest { put: Some(put.clone()), ..Default::default() };
        self.0.check_size(&entry())?;
        let success = vec![rpc::RequestOp { request: Some(Op::RequestPut(put.clone())) }];
        let txn = rpc::TxnRequest { success, ..Default::default() };
        Box::pin(self.reserve_exactly(quotas, (client, flow), &txn)).await.map(Some)
    }

    /// As [`Service::reserve_put`]. A transaction is refused only for the branch that it would
    /// take, since Kubernetes' conflicts must not fail.
    pub(super) async fn reserve_txn(
        &self,
        caller: (&Client, &Flow),
        txn: &rpc::TxnRequest,
    ) -> Result<Option<QuotaPermit<'_>>, Status> {
        let Some(quotas) = self.0.node.prefix_quotas() else { return Ok(None) };
        let mut puts = Vec::new();
        collect_puts(txn, &mut puts);
        match quotas.reserve(&puts).await? {
            Ok(permit) => Ok(Some(permit)),
            Err(_) => Box::pin(self.reserve_exactly(quotas, caller, txn)).await.map(Some),
        }
    }

    /// Decides by the current state, since a refusal must not be stale. A member without a quorum
    /// is therefore slow, as for any other write.
    async fn reserve_exactly<'a>(
        &self,
        quotas: &'a PrefixQuotas,
        (client, flow): (&Client, &Flow),
        txn: &rpc::TxnRequest,
    ) -> Result<QuotaPermit<'a>, Status> {
        self.0.wait_linearizable().await?;
        // The error would reveal the usage, and the result of the compares.
        self.0.permit_operations(&client.credentials, txn).await?;
        quotas.wait_for_count().await;
        let (taken, mut puts) = (self.taken_branches(flow, txn).await?, Vec::new());
        collect_puts(&taken, &mut puts);
        quotas.reserve(&puts).await?.map_err(|refusal| {
            quotas.report_refusal(&refusal);
            Status::resource_exhausted(refusal.to_string())
        })
    }
}
