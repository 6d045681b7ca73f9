//! The KV service. Each handler validates, authenticates, is admitted, executes and responds.
//! Validation comes first because clients see etcd's errors in that order.

use crate::actors::handle::auth::{Credentials, Identity};
use crate::grpc::activity::current_call;
use crate::grpc::activity::slow_read::{SlowRead, timed};
use crate::grpc::admission::{CHUNK_BYTES, Flow, Permit};
use crate::grpc::context::{GrpcContext, unexpected};
use crate::grpc::middleware::credentials;
use crate::grpc::streaming::{large_response, range_stream};
use crate::grpc::{validate, wire};
use futures_util::Stream;
use prost::Message as _;
use rpc::request_op::Request as Op;
use rusd_base::error::{Error, Result};
use rusd_mvcc::{Listed, RangeDelivery, ReadCost, Reader};
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{self, Reply, describe, estimate};
use rusd_transport::app::PeerInfo;
use std::pin::Pin;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// KV over the node and the reader.
pub struct Service(pub Arc<GrpcContext>);

/// What the head of a call says about its client.
struct Client {
    credentials: Credentials,
    peer: Option<PeerInfo>,
    /// The response is to be compressed.
    wants_gzip: bool,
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
    async fn range(
        &self,
        request: Request<rpc::RangeRequest>,
    ) -> std::result::Result<Response<rpc::RangeResponse>, Status> {
        let (client, request) = Client::split(request);
        // The length of a compressed message precedes it, so all of it is in memory.
        let delivery = match client.wants_gzip {
            true => RangeDelivery::Buffered,
            false => RangeDelivery::Streamed { chunk_bytes: CHUNK_BYTES },
        };
        match self.read_range(&client, request, delivery, Reader::list).await? {
            (Listed::Whole(response), permit) => {
                large_response::whole(response, permit, client.wants_gzip)
            }
            (Listed::Long(listing), permit) => {
                let mut response = listing.response().clone();
                self.0.fill(&mut response.header);
                large_response::listed(response, listing, permit, client.wants_gzip)
            }
        }
    }

    type RangeStreamStream =
        Pin<Box<dyn Stream<Item = std::result::Result<rpc::RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(
        &self,
        request: Request<rpc::RangeRequest>,
    ) -> std::result::Result<Response<Self::RangeStreamStream>, Status> {
        let (client, request) = Client::split(request);
        record_key("range", &request.key, &request.range_end);
        validate::range_stream(&request)?;
        if !request.serializable {
            self.0.read_index().await?;
        }
        let identity = self.0.permit_range(&client.credentials, &request).await?;

        // Chunks are to be as large as a request may be (etcd v3.7.4 `v3_server.go` rangeStream).
        let chunk_bytes = self.0.options.max_request_bytes as u64;
        let flow = client.flow(&identity, &request.key);
        let delivery = RangeDelivery::Streamed { chunk_bytes };
        let mut cost = self.estimate_range(&flow, &request, delivery).await?;
        // Never small: even a short stream pins storage between its messages.
        cost.memory_bytes = cost.memory_bytes.max(CHUNK_BYTES + 1);
        let permit = self.0.admission().admit_read(flow, cost).await?;

        let reader = self.0.reads.reader.clone();
        let begin = move || timed(|| range_stream::begin(&reader, &request, chunk_bytes));
        let (first, rest) = permit.read(begin).await??;
        self.0.require_unchanged_auth(&identity)?;

        let messages = range_stream::messages(self.0.clone(), first, rest, chunk_bytes, &permit);
        let mut response = Response::new(Box::pin(messages) as Self::RangeStreamStream);
        response.extensions_mut().insert(permit);
        Ok(response)
    }

    async fn put(
        &self,
        request: Request<rpc::PutRequest>,
    ) -> std::result::Result<Response<rpc::PutResponse>, Status> {
        let (client, request) = Client::split(request);
        record_key("put", &request.key, b"");
        let bytes = apply::put_cost(&request);
        self.0.check_quota(bytes).await?;
        validate::put(&request)?;
        let identity = self.0.identify(&client.credentials).await?;
        if self.0.is_full() {
            Box::pin(self.0.refuse_if_full(request.clone())).await?;
        }

        let flow = client.flow(&identity, &request.key);
        let previous = estimate::put(&self.0.reads.reader, &request, u64::MAX).unwrap_or_default();
        let permit = self.0.admission().admit_write(flow, bytes, previous).await?;

        let entry = rpc::InternalRaftRequest { put: Some(request), ..Default::default() };
        let mut response = match self.0.propose_by(identity, entry).await? {
            Reply::Put(response) => response,
            other => return Err(unexpected(&other)),
        };

        self.0.fill(&mut response.header);
        large_response::whole(response, permit, client.wants_gzip)
    }

    async fn delete_range(
        &self,
        request: Request<rpc::DeleteRangeRequest>,
    ) -> std::result::Result<Response<rpc::DeleteRangeResponse>, Status> {
        let (client, request) = Client::split(request);
        record_key("delete", &request.key, &request.range_end);
        validate::delete_range(&request)?;
        let identity = self.0.identify(&client.credentials).await?;

        let flow = client.flow(&identity, &request.key);
        let deleted = self.estimate(&flow, &request, estimate::delete_range).await?;
        let permit = self.0.admission().admit_write(flow, 0, deleted).await?;

        let entry = rpc::InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        let mut response = match self.0.propose_by(identity, entry).await? {
            Reply::DeleteRange(response) => response,
            other => return Err(unexpected(&other)),
        };

        self.0.fill(&mut response.header);
        large_response::whole(response, permit, client.wants_gzip)
    }

    async fn txn(
        &self,
        request: Request<rpc::TxnRequest>,
    ) -> std::result::Result<Response<rpc::TxnResponse>, Status> {
        let wants_gzip = wire::compresses(request.metadata());
        let (response, permit) = self.whole_txn(request).await?;
        large_response::whole(response, permit, wants_gzip)
    }

    async fn compact(
        &self,
        request: Request<rpc::CompactionRequest>,
    ) -> std::result::Result<Response<rpc::CompactionResponse>, Status> {
        let credentials = credentials::of(&request);
        current_call::admin_target(|| format!("revision {}", request.get_ref().revision));
        self.0.require_admin(&credentials).await?;
        let request = request.into_inner();
        let request = rpc::InternalRaftRequest { compaction: Some(request), ..Default::default() };
        match self.0.propose_as(&credentials, request).await? {
            // etcd answers with the revision after the compaction, not with the entry's.
            Reply::Compaction(_) => {
                Ok(Response::new(rpc::CompactionResponse { header: self.0.header() }))
            }
            other => Err(unexpected(&other)),
        }
    }
}

impl Service {
    /// Range for callers in this process, who need the whole response in memory.
    pub(crate) async fn whole_range(
        &self,
        request: Request<rpc::RangeRequest>,
    ) -> std::result::Result<rpc::RangeResponse, Status> {
        let (client, request) = Client::split(request);
        let read = |reader: &Reader, request: &_| reader.range(request).map(Listed::Whole);
        match self.read_range(&client, request, RangeDelivery::Buffered, read).await? {
            (Listed::Whole(response), _) => Ok(response),
            (Listed::Long(_), _) => unreachable!("it was read as a whole"),
        }
    }

    /// Txn up to its response, which the permit covers.
    pub(crate) async fn whole_txn(
        &self,
        request: Request<rpc::TxnRequest>,
    ) -> std::result::Result<(rpc::TxnResponse, Permit), Status> {
        let (client, request) = Client::split(request);
        let is_readonly = validate::is_readonly(&request);
        current_call::record(|record| {
            record.set_txn(&request, first_range(&request), !is_readonly)
        });
        let bytes = apply::txn_cost(&request);
        self.0.check_quota(bytes).await?;
        validate::txn(&request, self.0.options.max_txn_ops)?;
        let (mut response, permit) = match is_readonly {
            true => self.read_txn(&client, request).await?,
            false => self.write_txn(&client, request, bytes).await?,
        };
        self.0.fill(&mut response.header);
        Ok((response, permit))
    }

    async fn read_range(
        &self,
        client: &Client,
        request: rpc::RangeRequest,
        delivery: RangeDelivery,
        read: fn(&Reader, &rpc::RangeRequest) -> Result<Listed>,
    ) -> std::result::Result<(Listed, Permit), Status> {
        record_key("range", &request.key, &request.range_end);
        if self.0.node.raft_status().is_learner && !request.serializable {
            return Err(Error::NotSupportedForLearner.into());
        }
        validate::range(&request)?;
        let slow = SlowRead::begin(self.0.options.slow_read);
        if !request.serializable {
            self.0.read_index().await?;
        }
        let request = Arc::new(request);
        let result = async {
            let identity = self.0.permit_range(&client.credentials, &request).await?;

            let flow = client.flow(&identity, &request.key);
            let cost = self.estimate_range(&flow, &request, delivery).await?;
            let permit = self.0.admission().admit_read(flow, cost).await?;

            let (reader, request) = (self.0.reads.reader.clone(), request.clone());
            let mut listed = permit.read(move || timed(|| read(&reader, &request))).await??;
            self.0.require_unchanged_auth(&identity)?;
            if let Listed::Whole(response) = &mut listed {
                self.0.fill(&mut response.header);
            }
            Ok((listed, permit))
        }
        .await;
        let summary = |(listed, _): &(Listed, Permit)| {
            let (rows, size) = match listed {
                Listed::Whole(response) => (response.kvs.len(), response.encoded_len() as u64),
                Listed::Long(listing) => (listing.len(), listing.bytes()),
            };
            format!("range_response_count:{rows} size:{size}")
        };
        slow.end(("Range", "read-only range "), || describe::range(&request), &result, summary);
        result
    }

    async fn read_txn(
        &self,
        client: &Client,
        request: rpc::TxnRequest,
    ) -> std::result::Result<(rpc::TxnResponse, Permit), Status> {
        let slow = SlowRead::begin(self.0.options.slow_read);
        if !validate::is_serializable(&request) {
            self.0.read_index().await?;
        }
        let request = Arc::new(request);
        let result = async {
            let identity = self.0.may_txn(&client.credentials, &request).await?;

            let flow = client.flow(&identity, first_key(&request).unwrap_or_default());
            let cost = self.estimate(&flow, &*request, estimate::read_txn).await?;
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
    ) -> std::result::Result<(rpc::TxnResponse, Permit), Status> {
        // Boxed, since an entry would add 1.4 KB to this future.
        let entry = Box::new(rpc::InternalRaftRequest { txn: Some(request), ..Default::default() });
        let request = entry.txn.as_ref().expect("it was just put there");
        let identity = self.0.permit_txn(&client.credentials, &entry).await?;

        let flow = client.flow(&identity, first_key(request).unwrap_or_default());
        // The precheck evaluates the compares as a read-only transaction does.
        let reads = match apply::reads_at_revision(request) {
            true => self.estimate(&flow, request, estimate::read_txn).await?,
            false => self.estimate(&flow, request, estimate::write_txn).await?,
        };
        let permit = self.0.admission().admit_write(flow, bytes, reads).await?;

        Box::pin(self.0.precheck_txn(&client.credentials, request)).await?;
        match self.0.propose_by(identity, *entry).await? {
            Reply::Txn(response) => Ok((response, permit)),
            other => Err(unexpected(&other)),
        }
    }

    async fn estimate_range(
        &self,
        flow: &Flow,
        request: &rpc::RangeRequest,
        delivery: RangeDelivery,
    ) -> std::result::Result<ReadCost, Status> {
        let estimate = move |reader: &Reader, request: &rpc::RangeRequest, keys_max| {
            reader.estimate(request, delivery, keys_max)
        };
        self.estimate(flow, request, estimate).await
    }

    async fn estimate<T: Clone + Send + Sync + 'static>(
        &self,
        flow: &Flow,
        request: &T,
        estimate: impl Fn(&Reader, &T, u64) -> Option<ReadCost> + Send + 'static,
    ) -> std::result::Result<ReadCost, Status> {
        let reader = self.0.reads.reader.clone();
        let estimate = move |request: &T, keys_max| estimate(&reader, request, keys_max);
        Ok(self.0.admission().estimate(flow, request, estimate).await?)
    }
}

fn record_key(op: &'static str, key: &[u8], range_end: &[u8]) {
    current_call::record(|record| record.set_key(op, key, range_end));
}

/// The key that decides the flow of a transaction: that of its first operation, or else compare.
fn first_key(txn: &rpc::TxnRequest) -> Option<&[u8]> {
    first_range(txn).map(|(key, _)| key)
}

/// [`first_key`] with its range end.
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
