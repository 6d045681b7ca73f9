//! The KV service: reads that may be old come from a cache, everything else from the members (etcd
//! v3.5.17 `server/proxy/grpcproxy/kv.go`).

use super::cache::{ANSWER_BYTES_MAX, Cache, CacheLookup, Span};
use super::frame::{self, Read};
use super::latest::Latest;
use super::metadata::Caller;
use super::namespace::Namespace;
use crate::grpc::status;
use bytes::Bytes;
use http::{HeaderMap, Response};
use prost::{DecodeError, Message};
use rpc::kv_client::KvClient;
use rpc::request_op::Request;
use rusd_base::error::Error;
use rusd_client::members::{self, Members, Tried};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::methods::Method;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;

/// Pause before the members are asked again for their newest revision (etcd: the same).
const RECOVERY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Kv {
    pub members: Members,
    pub cache: Arc<Cache>,
    pub namespace: Namespace,
    pub latest: Arc<Latest>,
    /// `--experimental-serializable-ordering`.
    pub is_ordered: bool,
    /// `--max-recv-bytes`.
    pub received_bytes_max: usize,
}

/// What all answers begin with.
#[derive(Clone, PartialEq, Message)]
struct Headed {
    #[prost(message, optional, tag = "1")]
    header: Option<rpc::ResponseHeader>,
}

/// A call on its way to a member.
struct Call {
    method: &'static Method,
    headers: HeaderMap,
    message: Bytes,
}

fn unreadable(error: DecodeError) -> Status {
    Status::internal(format!("grpc: error unmarshalling: {error}"))
}

fn decode<T: Message + Default>(message: &Bytes) -> Result<T, Status> {
    T::decode(message.clone()).map_err(unreadable)
}

fn revision(framed: &Bytes) -> Result<i64, Status> {
    let headed: Headed = decode(&frame::message(framed.clone(), usize::MAX)?)?;
    Ok(headed.header.map_or(0, |header| header.revision))
}

/// The keys that a transaction may look at or change, whichever way it goes.
fn spans(txn: &rpc::TxnRequest, found: &mut Vec<Span>) {
    found.extend(txn.compare.iter().map(|one| Span(one.key.clone(), one.range_end.clone())));
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => found.push(Span(put.key.clone(), Bytes::new())),
            Some(Request::RequestDeleteRange(range)) => {
                found.push(Span(range.key.clone(), range.range_end.clone()));
            }
            Some(Request::RequestTxn(txn)) => spans(txn, found),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}

impl Kv {
    /// With `--experimental-serializable-ordering` the first read that may be old must not be older
    /// than what an earlier proxy has told: waits until a member tells the newest revision.
    pub async fn recover_order(&self) {
        tracing::info!("waiting for linearized read from cluster to recover ordering");
        let question = rpc::RangeRequest { key: "_".into(), keys_only: true, ..Default::default() };
        loop {
            match KvClient::new(self.members.clone()).range(question.clone()).await {
                Ok(answer) => {
                    let header = answer.into_inner().header.unwrap_or_default();
                    self.latest.rise(header.revision);
                    return;
                }
                Err(status) => {
                    let error = status.message();
                    tracing::warn!(error, "ordering recovery failed, retrying in 1s");
                    tokio::time::sleep(RECOVERY_PAUSE).await;
                }
            }
        }
    }

    pub async fn call(
        &self,
        method: &'static Method,
        headers: HeaderMap,
        message: Bytes,
    ) -> Result<Response<Body>, Status> {
        let call = Call { method, headers, message };
        let namespace = &self.namespace;
        match method.name {
            "Range" => self.range(call).await,
            "Put" => {
                let put: rpc::PutRequest = decode(&call.message)?;
                let spans = vec![Span(put.key.clone(), Bytes::new())];
                let enter = |put: &mut rpc::PutRequest| {
                    named(&put.key)?;
                    namespace.enter(&mut put.key, &mut Bytes::new());
                    Ok(())
                };
                self.write(call, spans, put, enter, |answer| namespace.leave_put(answer)).await
            }
            "DeleteRange" => {
                let delete: rpc::DeleteRangeRequest = decode(&call.message)?;
                let spans = vec![Span(delete.key.clone(), delete.range_end.clone())];
                let enter = |delete: &mut rpc::DeleteRangeRequest| {
                    named(&delete.key)?;
                    namespace.enter(&mut delete.key, &mut delete.range_end);
                    Ok(())
                };
                self.write(call, spans, delete, enter, |answer| namespace.leave_delete(answer))
                    .await
            }
            "Txn" => {
                let txn: rpc::TxnRequest = decode(&call.message)?;
                let mut touched = Vec::new();
                spans(&txn, &mut touched);
                let enter = |txn: &mut rpc::TxnRequest| {
                    namespace.enter_txn(txn);
                    Ok(())
                };
                self.write(call, touched, txn, enter, |answer| namespace.leave_txn(answer)).await
            }
            // (etcd v3.7.4 `server/proxy/grpcproxy/kv.go`)
            "RangeStream" => {
                Err(Status::unimplemented("RangeStream is not supported by the gRPC proxy"))
            }
            _ => {
                let compaction: rpc::CompactionRequest = decode(&call.message)?;
                let answer = self.ask(&call, call.message.clone(), &mut Tried::default()).await?;
                if matches!(answer, Read::Message(_)) {
                    self.cache.compact(compaction.revision);
                }
                self.pass_on(answer)
            }
        }
    }

    async fn ask(&self, call: &Call, message: Bytes, tried: &mut Tried) -> Result<Read, Status> {
        let asked = members::CallBody::Message(frame::framed(&message));
        let headers = call.headers.clone();
        let answer = self.members.call_others(call.method, headers, asked, tried).await?;
        let read_max = if self.namespace.is_none() { ANSWER_BYTES_MAX } else { usize::MAX };
        let read = frame::read(answer, read_max.min(self.received_bytes_max)).await?;
        if let Read::Message(framed) = &read {
            self.latest.rise(revision(framed)?);
        }
        Ok(read)
    }

    fn pass_on(&self, read: Read) -> Result<Response<Body>, Status> {
        match read {
            Read::Message(framed) => Ok(frame::answer_framed(framed)),
            Read::Long(_, length) if length > self.received_bytes_max => {
                Err(status::too_large(length, self.received_bytes_max))
            }
            Read::Long(answer, _) | Read::Error(answer) => Ok(answer.map(Body::new)),
        }
    }

    /// Sends what may change `spans`. Reads that began before the answer are not kept.
    async fn write<Q: Message, A: Message + Default>(
        &self,
        call: Call,
        spans: Vec<Span>,
        mut question: Q,
        enter: impl FnOnce(&mut Q) -> Result<(), Status>,
        leave: impl FnOnce(&mut A) -> Result<(), DecodeError>,
    ) -> Result<Response<Body>, Status> {
        let mut message = call.message.clone();
        if !self.namespace.is_none() {
            enter(&mut question)?;
            message = question.encode_to_vec().into();
        }
        drop(question);
        spans.iter().for_each(|span| self.cache.write(span.clone()));
        let answer = self.ask(&call, message, &mut Tried::default()).await;
        spans.into_iter().for_each(|span| self.cache.write(span));
        match answer? {
            Read::Message(framed) if !self.namespace.is_none() => {
                let mut answer: A = decode(&frame::message(framed, usize::MAX)?)?;
                leave(&mut answer).map_err(unreadable)?;
                Ok(frame::answer(&answer))
            }
            answer => self.pass_on(answer),
        }
    }

    async fn range(&self, call: Call) -> Result<Response<Body>, Status> {
        let mut range: rpc::RangeRequest = decode(&call.message)?;
        // Whoever shows a token is to be asked for it each time.
        let is_cached = Caller::of(&call.headers).token().is_empty();
        let question = rpc::RangeRequest { serializable: true, ..range.clone() };
        let question = Bytes::from(question.encode_to_vec());
        let mut asked = self.cache.now();
        if range.serializable && is_cached {
            match self.cache.find(&question, range.revision) {
                CacheLookup::Answer(framed) => {
                    metrics().grpc_proxy_cache_hits.inc();
                    return Ok(frame::answer_framed(framed));
                }
                CacheLookup::Compacted => {
                    metrics().grpc_proxy_cache_hits.inc();
                    return Err(Error::Compacted.into());
                }
                CacheLookup::Nothing(now) => asked = now,
            }
            metrics().grpc_proxy_cache_misses.inc();
        }
        let span = Span(range.key.clone(), range.range_end.clone());
        let span = (range.revision == 0).then_some(span);
        let mut message = call.message.clone();
        if !self.namespace.is_none() {
            named(&range.key)?;
            self.namespace.enter(&mut range.key, &mut range.range_end);
            message = range.encode_to_vec().into();
        }
        let answer = self.ask_in_order(&call, message, range.serializable).await?;
        let Read::Message(mut framed) = answer else { return self.pass_on(answer) };
        if !self.namespace.is_none() {
            let mut answer: rpc::RangeResponse = decode(&frame::message(framed, usize::MAX)?)?;
            self.namespace.leave_range(&mut answer).map_err(unreadable)?;
            framed = frame::framed(&answer.encode_to_vec());
        }
        if is_cached && framed.len() <= ANSWER_BYTES_MAX {
            self.cache.keep(question, framed.clone(), span, asked);
        }
        Ok(frame::answer_framed(framed))
    }

    /// With `--experimental-serializable-ordering` another member is asked if one is behind what
    /// the proxy has told already.
    async fn ask_in_order(
        &self,
        call: &Call,
        message: Bytes,
        is_serializable: bool,
    ) -> Result<Read, Status> {
        let told = if self.is_ordered && is_serializable { self.latest.get() } else { 0 };
        let mut tried = Tried::default();
        for _ in self.members.endpoints() {
            let answer = self.ask(call, message.clone(), &mut tried).await?;
            match &answer {
                Read::Message(framed) if revision(framed)? < told => {}
                _ => return Ok(answer),
            }
        }
        Err(Status::unknown(
            "etcdclient: no cluster members have a revision higher than the previously received \
             revision",
        ))
    }
}

/// A prefix would make a key of none.
fn named(key: &Bytes) -> Result<(), Status> {
    if key.is_empty() { Err(Error::EmptyKey.into()) } else { Ok(()) }
}
