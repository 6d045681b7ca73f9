//! Joined watches: however many clients watch a range, the members have one watch of it (etcd
//! v3.5.17 `server/proxy/grpcproxy/watch.go`).

mod client;
mod event;
mod hub;
mod links;
mod outlet;
mod table;

use super::latest::Latest;
use super::metadata::Caller;
use super::namespace::Namespace;
use crate::grpc::streaming::watch_body;
use bytes::Bytes;
use client::{Client, ClientId};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesOrdered};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use hub::Tell;
use outlet::Inlet;
use rpc::kv_client::KvClient;
use rpc::watch_request::RequestUnion;
use rusd_base::limits::WATCH_REQUESTS_MAX;
use rusd_client::members::Members;
use rusd_pb::etcdserverpb as rpc;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Response, Status, Streaming};

/// The first key, which an empty one stands for.
const FIRST_KEY: Bytes = Bytes::from_static(b"\0");

pub(super) struct Service {
    asker: Asker,
    hub: mpsc::UnboundedSender<Tell>,
    clients: AtomicU64,
}

impl Service {
    /// Watches by `members`. The task ends before the service only if it panics.
    pub fn new(
        members: Members,
        namespace: Namespace,
        latest: Arc<Latest>,
    ) -> (Service, JoinHandle<()>) {
        let (hub, told) = mpsc::unbounded_channel();
        let task = tokio::spawn(hub::run(members.clone(), namespace.clone(), told));
        let asker = Asker { members, namespace, latest };
        (Service { asker, hub, clients: AtomicU64::default() }, task)
    }
}

/// Asks members whether a range may be read.
#[derive(Clone)]
struct Asker {
    members: Members,
    namespace: Namespace,
    latest: Arc<Latest>,
}

/// The store's header, or the reason against it.
type Checked = Result<rpc::ResponseHeader, String>;

impl Asker {
    /// An error ends the stream: the client may do better with another.
    async fn check(
        self,
        caller: Caller,
        mut key: Bytes,
        mut range_end: Bytes,
    ) -> Result<Checked, Status> {
        if key.is_empty() {
            (key, range_end) = (FIRST_KEY, FIRST_KEY);
        }
        self.namespace.enter(&mut key, &mut range_end);
        let question = rpc::RangeRequest {
            key,
            range_end,
            serializable: true,
            count_only: true,
            limit: 1,
            ..Default::default()
        };
        match KvClient::new(self.members).range(caller.asks(question)).await {
            Ok(answer) => {
                let mut header = answer.into_inner().header.unwrap_or_default();
                // Another member may have been told of more.
                header.revision = self.latest.rise(header.revision);
                Ok(Ok(header))
            }
            Err(status) if status.code() == Code::Unavailable => Err(status),
            Err(status) => Ok(Err(status.message().to_owned())),
        }
    }
}

#[tonic::async_trait]
impl rpc::watch_server::Watch for Service {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<rpc::WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<rpc::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let respond = watch_body::responder(&request);
        let caller = Caller::of(request.metadata().as_ref());
        let id = self.clients.fetch_add(1, Ordering::Relaxed);
        let (outlet, inlet) = outlet::queue();
        let client = Client::new(outlet, caller.token(), caller.needs_leader());
        let session = Session {
            id,
            caller,
            asker: self.asker.clone(),
            hub: self.hub.clone(),
            requests: Some(request.into_inner()),
            asked: FuturesOrdered::new(),
            inlet,
        };
        session.tell(Tell::Open(id, client));
        let responses = stream::try_unfold(session, async |mut session| {
            Ok(session.next().await?.map(|response| (response, session)))
        });
        Ok(respond(Box::pin(responses)))
    }
}

/// One client's stream.
struct Session {
    id: ClientId,
    caller: Caller,
    asker: Asker,
    hub: mpsc::UnboundedSender<Tell>,
    /// Ends when the client has nothing more to ask; its watchers go on.
    requests: Option<Streaming<rpc::WatchRequest>>,
    /// On their way to the hub, in order.
    asked: FuturesOrdered<BoxFuture<'static, Result<Tell, Status>>>,
    inlet: Inlet,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.tell(Tell::Gone(self.id));
    }
}

impl Session {
    fn tell(&self, what: Tell) {
        // The hub ends with the proxy.
        let _ = self.hub.send(what);
    }

    async fn next(&mut self) -> Result<Option<rpc::WatchResponse>, Status> {
        loop {
            let may_ask = self.asked.len() < WATCH_REQUESTS_MAX && !self.inlet.is_full();
            tokio::select! {
                response = self.inlet.next() => {
                    let Some((response, can_go_on)) = response else { return Ok(None) };
                    if can_go_on {
                        self.tell(Tell::GoOn(self.id));
                    }
                    return response.map(Some);
                }
                Some(told) = self.asked.next(), if !self.asked.is_empty() => self.tell(told?),
                request = asked(&mut self.requests), if may_ask && self.requests.is_some() => {
                    match request? {
                        Some(request) => self.ask(request),
                        None => self.requests = None,
                    }
                }
            }
        }
    }

    fn ask(&mut self, request: rpc::WatchRequest) {
        let id = self.id;
        let told = match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let (key, end) = (create.key.clone(), create.range_end.clone());
                let checking = self.asker.clone().check(self.caller.clone(), key, end);
                let told = checking.map(move |checked| Ok(Tell::Watch(id, create, checked?)));
                return self.asked.push_back(told.boxed());
            }
            Some(RequestUnion::CancelRequest(cancel)) => Tell::Cancel(id, cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => Tell::Progress(id),
            // Like etcd: what is not known is not answered.
            None => return,
        };
        self.asked.push_back(async { Ok(told) }.boxed());
    }
}

async fn asked(
    requests: &mut Option<Streaming<rpc::WatchRequest>>,
) -> Result<Option<rpc::WatchRequest>, Status> {
    match requests {
        Some(requests) => requests.message().await,
        None => Ok(None),
    }
}
