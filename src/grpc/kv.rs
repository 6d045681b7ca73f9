//! The KV service.

use super::budget::Share;
use super::edge::{Edge, unexpected};
use super::listing::PIECE_BYTES;
use super::reading::{SlowRead, timed};
use super::{listing, range_stream, validate, who, wire, writing};
use crate::actors::handle::AuthHandle;
use crate::apply::{self, Reply, describe};
use crate::auth::{Access, AuthState, Caller};
use crate::base::error::{Error, Result};
use crate::base::fair::Party;
use crate::mvcc::{Listed, Reader, pieces_memory};
use crate::pb::etcdserverpb as rpc;
use futures_util::Stream;
use prost::Message as _;
use std::pin::Pin;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// KV over the node and the reader.
pub struct Service(pub Arc<Edge>);

impl Service {
    fn party_of(&self, call: &Request<rpc::RangeRequest>) -> Option<Party> {
        let range = call.get_ref();
        self.0.party(call, self.0.is_heavy(range).then_some(&range.key))
    }

    /// The answer to a range, by one of the reader's ways, and the memory that it takes: room for
    /// all of it if it will be there as a whole.
    async fn list(
        &self,
        request: Request<rpc::RangeRequest>,
        is_whole: bool,
        list: fn(&Reader, &rpc::RangeRequest) -> Result<Listed>,
    ) -> std::result::Result<(Listed, Share), Status> {
        let credentials = who::calls(&request);
        let party = self.party_of(&request);
        let request = request.into_inner();
        if self.0.node.raft_status().is_learner && !request.serializable {
            return Err(Error::NotSupportedForLearner.into());
        }
        validate::range(&request)?;
        let slow = SlowRead::begin(self.0.options.slow_read);
        if !request.serializable {
            self.0.node.linearizable_read_notify().await?;
        }
        let request = Arc::new(request);
        let asked = request.clone();
        let weighed = request.clone();
        let weigh =
            move |reader: &Reader| reader.weigh(&weighed, is_whole) + pieces_memory(PIECE_BYTES);
        let read = self.0.read(party, weigh, move |reader| timed(|| list(reader, &asked)));
        let check = |_: &AuthHandle, auth: &AuthState, caller: &Caller<'_>| {
            auth.permit(caller, Access::Read, &request.key, &request.range_end)
        };
        let answer = self.0.read_as(&credentials, check, read).await;
        slow.end(
            ("Range", "read-only range "),
            || describe::range(&request),
            &answer,
            |(response, _)| {
                let (rows, size) = match response {
                    Listed::Whole(response) => (response.kvs.len(), response.encoded_len() as u64),
                    Listed::Long(listing) => (listing.len(), listing.bytes()),
                };
                format!("range_response_count:{rows} size:{size}")
            },
        );
        let (mut listed, held) = answer?;
        if let Listed::Whole(response) = &mut listed {
            self.0.fill(&mut response.header);
        }
        Ok((listed, held))
    }

    /// The answer to a range, all of it.
    pub(super) async fn whole_range(
        &self,
        request: Request<rpc::RangeRequest>,
    ) -> std::result::Result<rpc::RangeResponse, Status> {
        let read = |reader: &Reader, asked: &_| reader.range(asked).map(Listed::Whole);
        match self.list(request, true, read).await? {
            (Listed::Whole(response), _) => Ok(response),
            (Listed::Long(_), _) => unreachable!("it was read as a whole"),
        }
    }

    /// The answer to a transaction, and the memory that it takes.
    pub(super) async fn whole_txn(
        &self,
        request: Request<rpc::TxnRequest>,
    ) -> std::result::Result<(rpc::TxnResponse, Share), Status> {
        let credentials = who::calls(&request);
        let party = self.0.party(&request, self.0.heavy_key(request.get_ref()));
        let cost = apply::txn_cost(request.get_ref());
        let _turn = match writing::written_key(request.get_ref()) {
            Some(key) => self.0.turn(&request, key, cost).await,
            None => None,
        };
        let request = request.into_inner();
        self.0.check_quota(cost).await?;
        validate::txn(&request, self.0.options.max_txn_ops)?;
        let _held = self.0.take_memory_to_write(cost).await?;
        let (mut response, held) = if validate::is_readonly(&request) {
            let slow = SlowRead::begin(self.0.options.slow_read);
            if !validate::is_serializable(&request) {
                self.0.node.linearizable_read_notify().await?;
            }
            let request = Arc::new(request);
            let asked = request.clone();
            let weighed = request.clone();
            let weigh = move |reader: &Reader| apply::weigh_txn(reader, &weighed);
            let read = self.0.read(party, weigh, move |reader| apply::txn_readonly(reader, &asked));
            let check = |authority: &AuthHandle, auth: &AuthState, caller: &Caller<'_>| {
                apply::permit_txn(auth, &authority.leases, caller, &request)
            };
            let answer = self.0.read_as(&credentials, check, read).await;
            slow.end(
                ("ReadonlyTxn", "read-only txn "),
                || describe::txn(&request),
                &answer,
                |(response, _)| {
                    format!(
                        "responses:{} size:{}",
                        response.responses.len(),
                        response.encoded_len()
                    )
                },
            );
            answer?
        } else {
            let request =
                Box::new(rpc::InternalRaftRequest { txn: Some(request), ..Default::default() });
            let identity = self.0.permit_txn(&credentials, &request).await?;
            let held = match (&request.txn, party) {
                (Some(txn), Some(party)) => {
                    let txn = txn.clone();
                    self.0.weigh(party, move |reader| apply::weigh_txn(reader, &txn)).await?
                }
                _ => Share::default(),
            };
            match self.0.propose_by(identity, *request).await? {
                Reply::Txn(response) => (response, held),
                other => return Err(unexpected(&other)),
            }
        };
        self.0.fill(&mut response.header);
        Ok((response, held))
    }
}

#[tonic::async_trait]
impl rpc::kv_server::Kv for Service {
    async fn range(
        &self,
        request: Request<rpc::RangeRequest>,
    ) -> std::result::Result<Response<rpc::RangeResponse>, Status> {
        let is_compressed = wire::compresses(request.metadata());
        match self.list(request, is_compressed, Reader::list).await? {
            (Listed::Whole(response), held) => listing::whole(response, held, is_compressed),
            (Listed::Long(listing), held) => {
                // For rows that are longer than a piece usually is.
                let more = listing.memory(PIECE_BYTES) - pieces_memory(PIECE_BYTES);
                let held = held.with(self.0.take_memory(more).await?);
                let mut response = listing.response().clone();
                self.0.fill(&mut response.header);
                listing::listed(response, listing, held, is_compressed)
            }
        }
    }

    type RangeStreamStream =
        Pin<Box<dyn Stream<Item = std::result::Result<rpc::RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(
        &self,
        request: Request<rpc::RangeRequest>,
    ) -> std::result::Result<Response<Self::RangeStreamStream>, Status> {
        let credentials = who::calls(&request);
        let party = self.party_of(&request);
        let request = request.into_inner();
        validate::range_stream(&request)?;
        if !request.serializable {
            self.0.node.linearizable_read_notify().await?;
        }
        // Chunks are to be as large as a request may be (etcd v3.7.4 `v3_server.go` rangeStream).
        let bytes = self.0.options.max_request_bytes as u64;
        let request = Arc::new(request);
        let asked = request.clone();
        let is_sorted = validate::is_sorted(&request);
        let weighed = request.clone();
        let weigh = move |reader: &Reader| reader.weigh(&weighed, is_sorted);
        let read = self.0.read(party, weigh, move |reader| {
            timed(|| {
                if is_sorted {
                    return Ok(((reader.range(&asked)?, true), None));
                }
                let mut chunks = reader.chunks(&asked)?;
                let first = chunks.next(bytes).map_err(|_| Error::Corrupt)?;
                Ok((first, Some(chunks)))
            })
        });
        let check = |_: &AuthHandle, auth: &AuthState, caller: &Caller<'_>| {
            auth.permit(caller, Access::Read, &request.key, &request.range_end)
        };
        let ((first, chunks), mut held) = self.0.read_as(&credentials, check, read).await?;
        let (_, is_last) = first;
        if !is_last {
            held = held.with(self.0.take_memory(range_stream::MEMORY_PER_CHUNK * bytes).await?);
        }
        let messages = range_stream::messages(self.0.clone(), first, chunks, bytes, held);
        Ok(Response::new(Box::pin(messages)))
    }

    async fn put(
        &self,
        request: Request<rpc::PutRequest>,
    ) -> std::result::Result<Response<rpc::PutResponse>, Status> {
        let credentials = who::calls(&request);
        let cost = apply::put_cost(request.get_ref());
        let _turn = self.0.turn(&request, &request.get_ref().key, cost).await;
        let request = request.into_inner();
        self.0.check_quota(cost).await?;
        validate::put(&request)?;
        let _held = self.0.take_memory_to_write(cost).await?;
        if self.0.is_full() {
            Box::pin(self.0.refuse_if_full(&credentials, request.clone())).await?;
        }
        let request = rpc::InternalRaftRequest { put: Some(request), ..Default::default() };
        match self.0.propose_as(&credentials, request).await? {
            Reply::Put(mut response) => {
                self.0.fill(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn delete_range(
        &self,
        request: Request<rpc::DeleteRangeRequest>,
    ) -> std::result::Result<Response<rpc::DeleteRangeResponse>, Status> {
        let is_compressed = wire::compresses(request.metadata());
        let credentials = who::calls(&request);
        let asked = request.get_ref();
        let lists = asked.prev_kv && !asked.range_end.is_empty();
        let party = self.0.party(&request, lists.then_some(&asked.key));
        let _turn = self.0.turn(&request, &asked.key, 0).await;
        let request = request.into_inner();
        validate::delete_range(&request)?;
        let held = if let Some(party) = party {
            let (key, range_end) = (request.key.clone(), request.range_end.clone());
            let deleted = rpc::RangeRequest { key, range_end, ..Default::default() };
            self.0.weigh(party, move |reader| reader.weigh(&deleted, true)).await?
        } else {
            Share::default()
        };
        let request =
            rpc::InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        match self.0.propose_as(&credentials, request).await? {
            Reply::DeleteRange(mut response) => {
                self.0.fill(&mut response.header);
                listing::whole(response, held, is_compressed)
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn txn(
        &self,
        request: Request<rpc::TxnRequest>,
    ) -> std::result::Result<Response<rpc::TxnResponse>, Status> {
        let is_compressed = wire::compresses(request.metadata());
        let (response, held) = self.whole_txn(request).await?;
        listing::whole(response, held, is_compressed)
    }

    async fn compact(
        &self,
        request: Request<rpc::CompactionRequest>,
    ) -> std::result::Result<Response<rpc::CompactionResponse>, Status> {
        let credentials = who::calls(&request);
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
