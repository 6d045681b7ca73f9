//! Keeps a write transaction out of the log if one of its ranges would make it fail.
//!
//! Before 3.7, etcd drops the ranges of a transaction that no local caller waits for (v3.5.36
//! `server/etcdserver/server.go` removeNeedlessRangeReqs). An etcd member would therefore apply the
//! writes of a transaction that has failed here, and the stores would differ.

use super::context::GrpcContext;
use crate::actors::handle::auth::Credentials;
use rusd_base::error::{Error, Result};
use rusd_base::{release, threads};
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply;

impl GrpcContext {
    /// Rejects a write transaction whose branch has a range at a compacted or future revision. It
    /// costs a linearizable read, and only for a transaction with a range at an explicit revision.
    pub(super) async fn precheck_txn(
        &self,
        credentials: &Credentials,
        txn: &rpc::TxnRequest,
    ) -> Result<()> {
        if release::minor().checks_txn_ranges_everywhere || !apply::reads_at_revision(txn) {
            return Ok(());
        }
        let Some(leases) = self.node.lease_reader() else { return Ok(()) };
        self.read_index().await?;
        if self.node.alarms().iter().any(|raised| raised.alarm() == rpc::AlarmType::Corrupt) {
            return Err(Error::Corrupt);
        }
        // The error would reveal the result of the compares.
        self.may_txn(credentials, txn).await?;
        let (reader, leases, txn) = (self.reads.reader.clone(), leases.clone(), txn.clone());
        let checked = threads::blocking(move || apply::precheck_txn(&reader, &leases, &txn));
        checked.await.unwrap_or(Err(Error::Stopped))
    }
}
