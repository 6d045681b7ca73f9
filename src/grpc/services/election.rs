//! The Election service: a key with a proposal for each candidate, the oldest one leads (etcd
//! v3.5.17 `server/etcdserver/api/v3election`, `client/v3/concurrency/election.go`).

use super::local_client::{
    Caller, Gone, by_creation, cancelled, end_of, key_of, outliving, prefix_of, row,
};
use super::{RpcResult, RpcStream};
use crate::actors::handle::watch::{Notice, Watching};
use crate::grpc::context::GrpcContext;
use bytes::Bytes;
use futures_util::stream;
use prost::Message as _;
use rpc::range_request::SortOrder;
use rpc::request_op::Request as Op;
use rusd_mvcc::watch::Event;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::mvccpb::{self, KeyValue};
use rusd_pb::v3electionpb as electionpb;
use std::collections::VecDeque;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Texts of etcd's services and of its client.
const MISSING_LEADER_KEY: &str = "\"leader\" field must be provided";
const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";

/// Election over the other services.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl electionpb::election_server::Election for Service {
    async fn campaign(
        &self,
        request: Request<electionpb::CampaignRequest>,
    ) -> RpcResult<electionpb::CampaignResponse> {
        let (caller, request) = Caller::of(&self.0, request);
        outliving(|gone| campaign(caller, request, gone)).await.map(Response::new)
    }

    async fn proclaim(
        &self,
        request: Request<electionpb::ProclaimRequest>,
    ) -> RpcResult<electionpb::ProclaimResponse> {
        let (caller, request) = Caller::of(&self.0, request);
        let leader = request.leader.ok_or_else(|| Status::unknown(MISSING_LEADER_KEY))?;
        let lease = caller.session(leader.lease).await?;
        let header = proclaim(&caller, &leader.key, leader.rev, request.value, lease).await?;
        Ok(Response::new(electionpb::ProclaimResponse { header }))
    }

    async fn leader(
        &self,
        request: Request<electionpb::LeaderRequest>,
    ) -> RpcResult<electionpb::LeaderResponse> {
        let (caller, request) = Caller::of(&self.0, request);
        let oldest = by_creation(&prefix_of(&request.name), SortOrder::Ascend);
        let (header, kv) = caller.first(oldest).await?;
        let kv = Some(kv.ok_or_else(|| Status::unknown(NO_LEADER))?);
        Ok(Response::new(electionpb::LeaderResponse { header: Some(header), kv }))
    }

    type ObserveStream = RpcStream<electionpb::LeaderResponse>;

    async fn observe(
        &self,
        request: Request<electionpb::LeaderRequest>,
    ) -> RpcResult<Self::ObserveStream> {
        let (caller, request) = Caller::of(&self.0, request);
        let observer = Observer {
            caller,
            prefix: prefix_of(&request.name),
            follows: None,
            news: <_>::default(),
        };
        let news = stream::unfold(observer, async |mut observer| {
            let news = observer.next().await?;
            Some((Ok(news), observer))
        });
        Ok(Response::new(Box::pin(news)))
    }

    async fn resign(
        &self,
        request: Request<electionpb::ResignRequest>,
    ) -> RpcResult<electionpb::ResignResponse> {
        let (caller, request) = Caller::of(&self.0, request);
        let leader = request.leader.ok_or_else(|| Status::unknown(MISSING_LEADER_KEY))?;
        caller.session(leader.lease).await?;
        // One who is not the leader has resigned, as in etcd.
        let header = caller.release(&leader.key, leader.rev).await?;
        Ok(Response::new(electionpb::ResignResponse { header }))
    }
}

/// Queues the candidate's key, and waits until it is the oldest. A caller that goes away resigns
/// under the same conditions under which a Lock gives up its key.
async fn campaign(
    caller: Caller,
    request: electionpb::CampaignRequest,
    mut gone: Gone,
) -> Result<electionpb::CampaignResponse, Status> {
    caller.await_disk().await?;
    let lease = caller.session(request.lease).await?;
    let prefix = prefix_of(&request.name);
    let key = key_of(&prefix, lease);
    let (header, rev) = tokio::select! {
        biased;
        () = gone.wait(), if request.lease != 0 => return Err(cancelled()),
        queued = queue_candidate(&caller, &key, &request.value, lease) => queued?,
    };
    let wait = caller.through_stalls(|| caller.wait_deletes(&prefix, rev - 1));
    // One whose wait has failed stays a candidate, as in etcd.
    caller.wait_in_queue((&key, rev), &mut gone, wait).await??;
    // etcd's header is that of the candidature, not of the election.
    let leader = electionpb::LeaderKey { name: request.name, key, rev, lease };
    Ok(electionpb::CampaignResponse { header: Some(header), leader: Some(leader) })
}

/// Creates the candidate's key or updates its value. Returns a header and its create revision.
async fn queue_candidate(
    caller: &Caller,
    key: &Bytes,
    value: &Bytes,
    lease: i64,
) -> Result<(rpc::ResponseHeader, i64), Status> {
    let put = rpc::PutRequest { key: key.clone(), value: value.clone(), lease, ..<_>::default() };
    let own = rpc::RangeRequest { key: key.clone(), ..Default::default() };
    let (create, get) = (vec![Op::RequestPut(put)], vec![Op::RequestRange(own)]);
    let response = caller.txn_if_created(key, 0, create, get).await?;
    let header = response.header.unwrap_or_default();
    let Some(own) = row(&response, 0)? else { return Ok((header, header.revision)) };
    let update = || proclaim(caller, key, own.create_revision, value.clone(), lease);
    if own.value != value
        && let Err(status) = caller.through_stalls(update).await
    {
        let _ = caller.release(key, own.create_revision).await;
        return Err(status);
    }
    Ok((header, own.create_revision))
}

/// A new value for the leader that `rev` created.
async fn proclaim(
    caller: &Caller,
    key: &Bytes,
    rev: i64,
    value: Bytes,
    lease: i64,
) -> Result<Option<rpc::ResponseHeader>, Status> {
    let put = rpc::PutRequest { key: key.clone(), value, lease, ..Default::default() };
    let response = caller.txn_if_created(key, rev, vec![Op::RequestPut(put)], Vec::new()).await?;
    if !response.succeeded {
        return Err(Status::unknown(NOT_LEADER));
    }
    Ok(response.header)
}

/// Follows one leader after the other. As in etcd, its stream ends without an error when it can no
/// longer read or watch.
struct Observer {
    caller: Caller,
    prefix: Vec<u8>,
    /// The watch of the leader's key; none while the leader is looked for.
    follows: Option<Watching>,
    /// Events of that key which are not told yet, and the revision of their delivery.
    news: (i64, VecDeque<Arc<Event>>),
}

impl Observer {
    async fn next(&mut self) -> Option<electionpb::LeaderResponse> {
        loop {
            let Some(watching) = &mut self.follows else {
                let (header, kv) = self.find().await?;
                let watch = self.caller.watch(&kv.key, &[], header.revision + 1);
                self.follows = Some(watch);
                return Some(told(header, kv));
            };
            let (revision, events) = &mut self.news;
            match events.pop_front() {
                Some(event) if event.delete => {
                    events.clear();
                    self.follows = None;
                }
                Some(event) => {
                    if !self.caller.may_read(&event.key).await {
                        return None;
                    }
                    return Some(told(self.caller.context.header_at(*revision), kv_of(&event)?));
                }
                None => self.news = events_of(watching).await?,
            }
        }
    }

    /// The leader, once there is one. Of a leader that was waited for, the header is at its
    /// proposal.
    async fn find(&self) -> Option<(rpc::ResponseHeader, KeyValue)> {
        let oldest = by_creation(&self.prefix, SortOrder::Ascend);
        let (header, kv) = self.caller.first(oldest).await.ok()?;
        if let Some(kv) = kv {
            return Some((header, kv));
        }
        let mut candidates =
            self.caller.watch(&self.prefix, &end_of(&self.prefix), header.revision);
        loop {
            let (_, events) = events_of(&mut candidates).await?;
            if let Some(event) = events.iter().find(|event| !event.delete) {
                if !self.caller.may_read(&event.key).await {
                    return None;
                }
                return Some((self.caller.context.header_at(event.mod_revision), kv_of(event)?));
            }
        }
    }
}

fn told(header: rpc::ResponseHeader, kv: KeyValue) -> electionpb::LeaderResponse {
    electionpb::LeaderResponse { header: Some(header), kv: Some(kv) }
}

fn kv_of(event: &Event) -> Option<KeyValue> {
    mvccpb::Event::decode(event.encoded().clone()).ok()?.kv
}

/// The next events of a watch with one watcher; `None` when it has ended.
async fn events_of(watching: &mut Watching) -> Option<(i64, VecDeque<Arc<Event>>)> {
    loop {
        match watching.next().await? {
            Notice::Events(delivery) => {
                let revision = delivery.items.last()?.revision;
                let events = delivery.items.into_iter().flat_map(|item| item.events).collect();
                return Some((revision, events));
            }
            Notice::Compacted { .. } => return None,
            _ => {}
        }
    }
}
