//! The KV service. Each handler validates, authenticates, is admitted, executes and responds.
//! The order of the checks, with the quota first for a write, is that of etcd's errors.

use super::prefix_quota::{WriteRequest, hold_until_applied};
use super::{RpcResult, RpcStream, unexpected};
use crate::actors::handle::auth::{Credentials, Identity};
use crate::grpc::activity::current_call;
use crate::grpc::activity::slow_read::{SlowRead, timed};
use crate::grpc::admission::{CHUNK_BYTES, Flow, Permit};
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::{availability, credentials};
use crate::grpc::streaming::{large_response, range_stream};
use crate::grpc::{validate, wire};
use prost::Message as _;
use rpc::request_op::Request as Op;
use rusd_base::error::Error;
use rusd_base::{release, threads};
use rusd_mvcc::{Listed, RangeDelivery, ReadCost, Reader};
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{self, Reply, describe, estimate};
use rusd_transport::app::PeerInfo;
use std::pin::pin;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// A transaction that could need more bytes of memory is charged only for the branch that it would
/// take. Finding that out is not worth it for less, such as Kubernetes' read of one object.
const EITHER_BRANCH_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// KV over the node and the reader.
pub struct Service(pub Arc<GrpcContext>);

/// The client of a call.
#[derive(Default)]
pub(super) struct Client {
    pub credentials: Credentials,
    pub peer: Option<PeerInfo>,
    /// The response is to be compressed.
    pub wants_gzip: bool,
}

impl Client {
    fn split<T>(mut request: Request<T>) -> (Client, T) {
        let (credentials, wants_gzip) =
            (credentials::of(&request), wire::compresses(request.metadata()));
        let peer = request.extensions_mut().remove();
        (Client { credentials, peer, wants_gzip }, request.into_inner())
    }

    fn flow(&self, identity: &Option<Identity>, key: &[u8]) -> Flow {
        Flow::new(identity.as_ref().map(|identity| &identity.name), self.peer.as_ref(), key)
    }
}

#[tonic::async_trait]
impl rpc::kv_server::Kv for Service {
    async fn range(&self, request: Request<rpc::RangeRequest>) -> RpcResult<rpc::RangeResponse> {
        if !request.get_ref().serializable {
            availability::require_replicated(&request)?;
        }
        let (client, request) = Client::split(request);
        // The length of a compressed message precedes it, so all of it is in memory.
        let delivery = match client.wants_gzip {
            true => RangeDelivery::Buffered,
            false => RangeDelivery::Streamed { chunk_bytes: CHUNK_BYTES },
        };
        match self.read_range(&client, request, delivery, Reader::list).await? {
            (Listed::Whole(response), permit) => {
                large_response::buffered(response, permit, client.wants_gzip)
            }
            (Listed::Long(cursor), permit) => {
                let mut response = cursor.response().clone();
                self.0.fill(&mut response.header);
                large_response::streamed(response, *cursor, permit, client.wants_gzip)
            }
        }
    }

    type RangeStreamStream = RpcStream<rpc::RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<rpc::RangeRequest>,
    ) -> RpcResult<Self::RangeStreamStream> {
        if !request.get_ref().serializable {
            availability::require_replicated(&request)?;
        }
        let (client, request) = Client::split(request);
        let call = |request| self.range_stream_once(&client, request);
        self.0.repeat_on_auth_change(&client.credentials, request, call).await
    }

    async fn put(&self, request: Request<rpc::PutRequest>) -> RpcResult<rpc::PutResponse> {
        let (client, request) = Client::split(request);
        let call = |request| self.put_once(&client, request);
        self.0.repeat_on_auth_change(&client.credentials, request, call).await
    }

    async fn delete_range(
        &self,
        request: Request<rpc::DeleteRangeRequest>,
    ) -> RpcResult<rpc::DeleteRangeResponse> {
        let (client, request) = Client::split(request);
        let call = |request| self.delete_range_once(&client, request);
        self.0.repeat_on_auth_change(&client.credentials, request, call).await
    }

    async fn txn(&self, request: Request<rpc::TxnRequest>) -> RpcResult<rpc::TxnResponse> {
        if !validate::is_serializable(request.get_ref()) {
            availability::require_replicated(&request)?;
        }
        let (client, request) = Client::split(request);
        let (response, permit) = self.execute_txn(&client, request).await?;
        large_response::buffered(response, permit, client.wants_gzip)
    }

    async fn compact(
        &self,
        request: Request<rpc::CompactionRequest>,
    ) -> RpcResult<rpc::CompactionResponse> {
        current_call::admin_target(|| format!("revision {}", request.get_ref().revision));
        let identity = self.0.permit_admin(&credentials::of(&request)).await?;
        let compaction = Some(request.into_inner());
        let entry = rpc::InternalRaftRequest { compaction, ..Default::default() };
        let reply = self.0.propose_by(identity, entry).await?;
        let Reply::Compaction(_) = reply else { return Err(unexpected(&reply)) };
        // etcd responds with the revision after the compaction, not with the entry's.
        Ok(Response::new(rpc::CompactionResponse { header: self.0.header() }))
    }
}

impl Service {
    async fn put_once(
        &self,
        client: &Client,
        request: rpc::PutRequest,
    ) -> RpcResult<rpc::PutResponse> {
        record_key("put", &request.key, b"");
        let bytes = apply::put_cost(&request);
        self.check_space(WriteRequest::Put(&request), bytes).await?;
        validate::put(&request)?;
        let identity = self.0.identify(&client.credentials).await?;
        if self.0.is_full() {
            Box::pin(self.reject_if_full(request.clone())).await?;
        }

        let flow = client.flow(&identity, &request.key);
        let reserved = self.reserve((client, &flow), WriteRequest::Put(&request)).await?;
        let previous = estimate::put(&self.0.reads.reader, &request, u64::MAX).unwrap_or_default();
        let permit = self.0.admission().admit_write(flow, bytes, previous).await?;

        let entry = rpc::InternalRaftRequest { put: Some(request), ..Default::default() };
        let reply = hold_until_applied(reserved, pin!(self.0.propose_by(identity, entry))).await?;
        let Reply::Put(mut response) = reply else { return Err(unexpected(&reply)) };

        self.0.fill(&mut response.header);
        large_response::buffered(response, permit, client.wants_gzip)
    }

    async fn delete_range_once(
        &self,
        client: &Client,
        request: rpc::DeleteRangeRequest,
    ) -> RpcResult<rpc::DeleteRangeResponse> {
        record_key("delete", &request.key, &request.range_end);
        validate::delete_range(&request)?;
        let identity = self.0.identify(&client.credentials).await?;

        let flow = client.flow(&identity, &request.key);
        let deleted = self.estimate(&flow, &request, estimate::delete_range).await?;
        let permit = self.0.admission().admit_write(flow, 0, deleted).await?;

        let entry = rpc::InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        let reply = self.0.propose_by(identity, entry).await?;
        let Reply::DeleteRange(mut response) = reply else { return Err(unexpected(&reply)) };

        self.0.fill(&mut response.header);
        large_response::buffered(response, permit, client.wants_gzip)
    }

    async fn range_stream_once(
        &self,
        client: &Client,
        request: rpc::RangeRequest,
    ) -> RpcResult<RpcStream<rpc::RangeStreamResponse>> {
        record_key("range", &request.key, &request.range_end);
        validate::range_stream(&request)?;
        if !request.serializable {
            self.0.wait_linearizable().await?;
        }
        let identity = self.0.permit_range(&client.credentials, &request).await?;

        // Chunks are to be as large as a request may be (etcd v3.7.4 `v3_server.go` rangeStream).
        let chunk_bytes = self.0.options.max_request_bytes as u64;
        let flow = client.flow(&identity, &request.key);
        let delivery = match validate::is_sorted(&request) {
            true => RangeDelivery::Buffered,
            false => RangeDelivery::Streamed { chunk_bytes },
        };
        let mut cost = self.estimate(&flow, &request, range_cost(delivery)).await?;
        let (first, rest, permit) = loop {
            let permit = self.0.admission().admit_read(flow.clone(), cost).await?;
            let ahead_bytes = if permit.is_small_read() { CHUNK_BYTES } else { 0 };
            let (reader, request) = (self.0.reads.reader.clone(), request.clone());
            let begin = move || range_stream::begin(&reader, &request, chunk_bytes, ahead_bytes);
            let (first, rest) = permit.read(move || timed(begin)).await??;
            if rest.is_none() || !permit.is_small_read() {
                break (first, rest, permit);
            }
            // It is larger than was estimated. A cursor pins storage, which only a reservation
            // bounds, so the second attempt has one.
            cost.memory_bytes = CHUNK_BYTES + 1;
        };
        self.0.require_unchanged_auth(&identity)?;

        let messages = range_stream::messages(self.0.clone(), first, rest, chunk_bytes, &permit);
        let mut response = Response::new(Box::pin(messages) as RpcStream<_>);
        response.extensions_mut().insert(permit);
        Ok(response)
    }

    /// Range up to its response, which the permit covers.
    pub(super) async fn read_range(
        &self,
        client: &Client,
        request: rpc::RangeRequest,
        delivery: RangeDelivery,
        read: fn(&Reader, &rpc::RangeRequest) -> Result<Listed, Error>,
    ) -> Result<(Listed, Permit), Status> {
        let call = |request| self.read_range_once(client, request, delivery, read);
        self.0.repeat_on_auth_change(&client.credentials, request, call).await
    }

    async fn read_range_once(
        &self,
        client: &Client,
        request: rpc::RangeRequest,
        delivery: RangeDelivery,
        read: fn(&Reader, &rpc::RangeRequest) -> Result<Listed, Error>,
    ) -> Result<(Listed, Permit), Status> {
        record_key("range", &request.key, &request.range_end);
        if self.0.node.raft_status().is_learner && !request.serializable {
            return Err(Error::NotSupportedForLearner.into());
        }
        validate::range(&request)?;
        let slow = SlowRead::begin(self.0.options.slow_read);
        if !request.serializable {
            self.0.wait_linearizable().await?;
        }
        let request = Arc::new(request);
        let result = async {
            let identity = self.0.permit_range(&client.credentials, &request).await?;

            let flow = client.flow(&identity, &request.key);
            let cost = self.estimate(&flow, &*request, range_cost(delivery)).await?;
            let permit = self.0.admission().admit_read(flow, cost).await?;

            let (reader, request) = (self.0.reads.reader.clone(), request.clone());
            let mut range = permit.read(move || timed(|| read(&reader, &request))).await??;
            self.0.require_unchanged_auth(&identity)?;
            if let Listed::Whole(response) = &mut range {
                self.0.fill(&mut response.header);
            }
            Ok((range, permit))
        }
        .await;
        let summary = |(range, _): &(Listed, Permit)| {
            let (count, size) = match range {
                Listed::Whole(response) => (response.kvs.len(), response.encoded_len() as u64),
                Listed::Long(cursor) => (cursor.len(), cursor.bytes()),
            };
            format!("range_response_count:{count} size:{size}")
        };
        slow.end(("Range", "read-only range "), || describe::range(&request), &result, summary);
        result
    }

    /// Txn up to its response, which the permit covers.
    pub(super) async fn execute_txn(
        &self,
        client: &Client,
        request: rpc::TxnRequest,
    ) -> Result<(rpc::TxnResponse, Permit), Status> {
        let call = |request| self.execute_txn_once(client, request);
        self.0.repeat_on_auth_change(&client.credentials, request, call).await
    }

    async fn execute_txn_once(
        &self,
        client: &Client,
        request: rpc::TxnRequest,
    ) -> Result<(rpc::TxnResponse, Permit), Status> {
        let is_readonly = validate::is_readonly(&request);
        let first = first_range(&request);
        current_call::record(|record| record.set_txn(&request, first, !is_readonly));
        let bytes = apply::txn_cost(&request);
        self.check_space(WriteRequest::Txn(&request), bytes).await?;
        validate::txn(&request, self.0.options.max_txn_ops)?;
        let (mut response, permit) = match is_readonly {
            true => self.read_txn(client, request).await?,
            false => self.write_txn(client, request, bytes).await?,
        };
        self.0.fill(&mut response.header);
        Ok((response, permit))
    }

    async fn read_txn(
        &self,
        client: &Client,
        request: rpc::TxnRequest,
    ) -> Result<(rpc::TxnResponse, Permit), Status> {
        let slow = SlowRead::begin(self.0.options.slow_read);
        if !validate::is_serializable(&request) {
            self.0.wait_linearizable().await?;
        }
        let request = Arc::new(request);
        let result = async {
            let identity = self.0.permit_operations(&client.credentials, &request).await?;

            let flow = client.flow(&identity, first_range(&request).unwrap_or_default().0);
            let mut cost = self.estimate(&flow, &*request, estimate::read_txn).await?;
            if cost.memory_bytes > EITHER_BRANCH_BYTES_MAX {
                let taken = Box::pin(self.taken_branches(&flow, &request)).await?;
                cost = self.estimate(&flow, &taken, estimate::read_txn).await?;
            }
            let permit = self.0.admission().admit_read(flow, cost).await?;

            let (reader, request) = (self.0.reads.reader.clone(), request.clone());
            let response = permit.read(move || apply::txn_readonly(&reader, &request)).await??;
            self.0.require_unchanged_auth(&identity)?;
            Ok((response, permit))
        }
        .await;
        let summary = |(response, _): &(rpc::TxnResponse, Permit)| {
            format!("responses:{} size:{}", response.responses.len(), response.encoded_len())
        };
        slow.end(("ReadonlyTxn", "read-only txn "), || describe::txn(&request), &result, summary);
        result
    }

    async fn write_txn(
        &self,
        client: &Client,
        request: rpc::TxnRequest,
        bytes: u64,
    ) -> Result<(rpc::TxnResponse, Permit), Status> {
        // Boxed, since an entry would add 1.4 KB to this future.
        let entry = Box::new(rpc::InternalRaftRequest { txn: Some(request), ..Default::default() });
        let request = entry.txn.as_ref().expect("it was just put there");
        let identity = self.0.permit_txn(&client.credentials, &entry).await?;

        let flow = client.flow(&identity, first_range(request).unwrap_or_default().0);
        let reserved = self.reserve((client, &flow), WriteRequest::Txn(request)).await?;
        // The precheck evaluates the compares as a read-only transaction does.
        let reads_at_revision = apply::reads_at_revision(request);
        let cost = if reads_at_revision { estimate::read_txn } else { estimate::write_txn };
        let mut reads = self.estimate(&flow, request, cost).await?;
        if reads.memory_bytes > EITHER_BRANCH_BYTES_MAX {
            // A rejection must not rest on stale data, nor reveal a forbidden compare's result.
            Box::pin(self.0.wait_linearizable()).await?;
            Box::pin(self.0.permit_operations(&client.credentials, request)).await?;
            let taken = Box::pin(self.taken_branches(&flow, request)).await?;
            reads = self.estimate(&flow, &taken, cost).await?;
        }
        let permit = self.0.admission().admit_write(flow, bytes, reads).await?;

        if reads_at_revision && !release::minor().checks_txn_ranges_everywhere {
            Box::pin(self.precheck_txn(&client.credentials, request)).await?;
        }
        let reply = hold_until_applied(reserved, pin!(self.0.propose_by(identity, *entry))).await?;
        let Reply::Txn(response) = reply else { return Err(unexpected(&reply)) };
        Ok((response, permit))
    }

    /// Returns `txn` without the branches that it would not take now, for an estimate. If it takes
    /// another when it runs, its pool is overdrawn, as by a range that has grown meanwhile.
    pub(super) async fn taken_branches(
        &self,
        flow: &Flow,
        txn: &rpc::TxnRequest,
    ) -> Result<rpc::TxnRequest, Status> {
        let cost = self.estimate(flow, txn, estimate::compares).await?;
        let permit = self.0.admission().admit_read(flow.clone(), cost).await?;
        let (reader, mut txn) = (self.0.reads.reader.clone(), txn.clone());
        let narrow = move || {
            // After an error both branches are charged. Execution reports an error that lasts.
            let _ = apply::drop_untaken_branches(&reader, &mut txn);
            txn
        };
        Ok(permit.read(narrow).await?)
    }

    /// Rejects a write transaction whose branch has a range at a compacted or future revision, at
    /// the cost of a linearizable read.
    ///
    /// Before 3.7, etcd drops the ranges of a transaction that no local caller waits for (v3.5.36
    /// `server/etcdserver/server.go` removeNeedlessRangeReqs). An etcd member would therefore apply
    /// the writes of a transaction that has failed here, and the stores would differ.
    async fn precheck_txn(
        &self,
        credentials: &Credentials,
        txn: &rpc::TxnRequest,
    ) -> Result<(), Error> {
        let Some(leases) = self.0.node.lease_reader() else { return Ok(()) };
        self.0.wait_linearizable().await?;
        if self.0.node.alarms().iter().any(|raised| raised.alarm() == rpc::AlarmType::Corrupt) {
            return Err(Error::Corrupt);
        }
        // The error would reveal the result of the compares.
        self.0.permit_operations(credentials, txn).await?;
        let (reader, leases, txn) = (self.0.reads.reader.clone(), leases.clone(), txn.clone());
        let checked = threads::blocking(move || apply::precheck_txn(&reader, &leases, &txn));
        checked.await.unwrap_or(Err(Error::Stopped))
    }

    /// Rejects a put under the NOSPACE alarm as apply would, but before it takes space in the log
    /// of a member whose disk is full.
    async fn reject_if_full(&self, put: rpc::PutRequest) -> Result<(), Error> {
        self.0.check_size(&rpc::InternalRaftRequest { put: Some(put), ..Default::default() })?;
        // This member's alarms may be stale; a rejection must not be.
        self.0.wait_linearizable().await?;
        let kinds = self.0.node.alarms().into_iter().map(|raised| raised.alarm());
        // CORRUPT takes precedence, and apply reports it.
        if kinds.max() == Some(rpc::AlarmType::Nospace) { Err(Error::NoSpace) } else { Ok(()) }
    }

    pub(super) async fn estimate<T: Clone + Send + Sync + 'static>(
        &self,
        flow: &Flow,
        request: &T,
        estimate: impl Fn(&Reader, &T, u64) -> Option<ReadCost> + Send + 'static,
    ) -> Result<ReadCost, Status> {
        let reader = self.0.reads.reader.clone();
        let estimate = move |request: &T, keys_max| estimate(&reader, request, keys_max);
        Ok(self.0.admission().estimate(flow, request, estimate).await?)
    }
}

fn range_cost(
    delivery: RangeDelivery,
) -> impl Fn(&Reader, &rpc::RangeRequest, u64) -> Option<ReadCost> {
    move |reader, request, keys_max| reader.estimate(request, delivery, keys_max)
}

fn record_key(op: &'static str, key: &[u8], range_end: &[u8]) {
    current_call::record(|record| record.set_key(op, key, range_end));
}

/// The range that decides the flow of a transaction: that of its first operation, or else compare.
fn first_range(txn: &rpc::TxnRequest) -> Option<(&[u8], &[u8])> {
    let mut operations = txn.success.iter().chain(&txn.failure);
    let of_operation = operations.find_map(|op| match op.request.as_ref()? {
        Op::RequestRange(range) => Some((&range.key[..], &range.range_end[..])),
        Op::RequestPut(put) => Some((&put.key[..], &[][..])),
        Op::RequestDeleteRange(delete) => Some((&delete.key[..], &delete.range_end[..])),
        Op::RequestTxn(nested) => first_range(nested),
    });
    of_operation.or_else(|| txn.compare.first().map(|c| (&c.key[..], &c.range_end[..])))
}
