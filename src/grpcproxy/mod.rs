//! `grpc-proxy start`: a proxy that speaks etcd's API before the members, and spares them what many
//! clients ask for alike: watches of one range, keep-alives of one lease, reads that may be old
//! (etcd v3.5.17 `server/proxy/grpcproxy`). It keeps nothing that a restart would miss.

mod cache;
mod cluster;
pub mod command;
mod frame;
mod kv;
mod latest;
mod lease;
mod metadata;
mod namespace;
mod pages;
mod sync;
mod watch;

pub use cluster::Registration;
pub use rusd_client::{Client, Dialer, Members, Stored};

use crate::grpc::middleware::bodies::{RequestBody, ResponseBody};
use crate::grpc::middleware::{read_head, run_call};
use crate::grpc::port::Calls;
use crate::grpc::streaming::large_response::{TakesDeferredBody, take_deferred_body};
use crate::grpc::{self, status};
use axum::http::header::{CONTENT_LENGTH, HOST};
use bytes::Bytes;
use cache::Cache;
use cluster::Proxies;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kv::Kv;
use latest::Latest;
use lease::Renewals;
use namespace::Namespace;
use pages::Pages;
use prost::Message as _;
use rpc::watch_server::WatchServer;
use rusd_client::members::CallBody;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::methods::{Kind, Method};
use rusd_transport::web::Web;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tower::Service as _;

/// Bytes of a message that a client may send (grpc-go's default).
const RECEIVED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What a proxy is told.
pub struct Options {
    pub endpoints: Vec<String>,
    /// How members are connected to.
    pub dialer: Dialer,
    /// `--endpoints-auto-sync-interval`, if it is on.
    pub sync_interval: Option<Duration>,
    pub namespace: String,
    /// What clients are told of the proxies.
    pub registration: Registration,
    /// How the proxy connects to itself, to see whether it can be reached.
    pub own_dialer: Dialer,
    /// For members' own pages.
    pub web: Web,
    /// `--max-send-bytes`: largest message to a member.
    pub sent_bytes_max: usize,
    /// `--max-recv-bytes`: largest message from a member.
    pub received_bytes_max: usize,
    /// `--experimental-serializable-ordering`.
    pub is_ordered: bool,
}

/// A proxy that runs. Clones are the same one.
#[derive(Clone)]
pub struct Proxy(Arc<Parts>);

struct Parts {
    members: Members,
    kv: Kv,
    cache: Arc<Cache>,
    watch: WatchServer<watch::Service>,
    renewals: Arc<Renewals>,
    proxies: Arc<Proxies>,
    observer: Arc<grpc::CallMetrics>,
    sent_bytes_max: usize,
}

impl Proxy {
    /// Connects to the members, and gives the proxy's web pages too. It may wait until a member
    /// answers, if reads are to be in order. Should the task end, watchers hear nothing any more: a
    /// new process is the way out.
    pub async fn start(options: Options) -> (Proxy, axum::Router, JoinHandle<()>) {
        let members = Members::new(&options.endpoints, options.dialer);
        if let Some(interval) = options.sync_interval {
            tokio::spawn(sync::run(members.clone(), interval));
        }
        let namespace = Namespace::new(&options.namespace);
        let (latest, cache) = (Arc::new(Latest::default()), Arc::new(Cache::default()));
        let (watch, watching) =
            watch::Service::new(members.clone(), namespace.clone(), latest.clone());
        let kv = Kv {
            members: members.clone(),
            cache: cache.clone(),
            namespace: namespace.clone(),
            latest,
            is_ordered: options.is_ordered,
            received_bytes_max: options.received_bytes_max,
        };
        if options.is_ordered {
            kv.recover_order().await;
        }
        let advertised = options.registration.advertised.clone();
        let registration = options.registration;
        let registers = !registration.prefix.is_empty();
        let proxies = Arc::new(Proxies { members: members.clone(), namespace, registration });
        if registers {
            let proxies = proxies.clone();
            tokio::spawn(async move { proxies.register().await });
        }
        let pages = Pages {
            members: members.clone(),
            web: options.web,
            advertised: (!advertised.is_empty()).then_some((advertised, options.own_dialer)),
            own: OnceLock::new(),
        };
        let parts = Parts {
            kv,
            cache,
            watch: WatchServer::new(watch)
                .accept_compressed(CompressionEncoding::Gzip)
                .send_compressed(CompressionEncoding::Gzip)
                .max_encoding_message_size(usize::MAX),
            renewals: Renewals::new(members.clone()),
            proxies,
            observer: Arc::new(grpc::CallMetrics::at_zero(false, None)),
            sent_bytes_max: options.sent_bytes_max,
            members,
        };
        (Proxy(Arc::new(parts)), pages.router(), watching)
    }
}

impl Calls for Proxy {
    async fn answer(&self, mut request: Request<Incoming>) -> Response<ResponseBody> {
        let head = match read_head(&mut request) {
            Ok(head) => head,
            Err(refusal) => return *refusal,
        };
        let (parts, observer) = (self.0.clone(), self.0.observer.clone());
        let serve = |method, request| async move { parts.serve(method, request).await };
        run_call(head, observer, RECEIVED_BYTES_MAX, Vec::new(), request, serve).await
    }
}

impl Parts {
    async fn serve(
        &self,
        method: &'static Method,
        mut request: Request<RequestBody<Incoming>>,
    ) -> Response<Body> {
        let answer = match (method.service, method.name) {
            ("etcdserverpb.Watch", _) => {
                request.extensions_mut().insert(TakesDeferredBody);
                let Ok(response) = self.watch.clone().call(request).await;
                Ok(take_deferred_body(response))
            }
            ("etcdserverpb.Lease", "LeaseKeepAlive") => Ok(self.renewals.serve(request).await),
            // etcd's proxy has none.
            (service @ "grpc.health.v1.Health", _) => Err(status::unknown_service(service)),
            _ => self.pass_on(method, request).await,
        };
        answer.unwrap_or_else(Status::into_http)
    }

    /// A call with one message, which the members answer, mostly.
    async fn pass_on(
        &self,
        method: &'static Method,
        request: Request<RequestBody<Incoming>>,
    ) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let framed = body.collect().await.map_err(Status::from_error)?.to_bytes();
        let message = frame::message(framed, RECEIVED_BYTES_MAX)?;
        if message.len() > self.sent_bytes_max {
            return Err(Status::resource_exhausted(format!(
                "trying to send message larger than max ({} vs. {})",
                message.len(),
                self.sent_bytes_max
            )));
        }
        let mut headers = head.headers;
        // The message goes on in a frame of its own, uncompressed.
        for name in [HOST.as_str(), CONTENT_LENGTH.as_str(), "grpc-encoding"] {
            headers.remove(name);
        }
        match (method.service, method.name) {
            ("etcdserverpb.KV", _) => return self.kv.call(method, headers, message).await,
            ("etcdserverpb.Cluster", "MemberList") => {
                if let Some(list) = self.proxies.list().await {
                    return Ok(frame::answer(&list));
                }
            }
            ("etcdserverpb.Lease", "LeaseTimeToLive") => {
                return self.time_to_live(method, headers, message).await;
            }
            // Who may read what is about to change, or has changed already.
            ("etcdserverpb.Auth", "AuthEnable" | "Authenticate") => self.cache.clear(),
            _ => {}
        }
        let asked = CallBody::Message(frame::framed(&message));
        debug_assert_ne!(method.kind, Kind::BidiStream, "it has more than one message");
        Ok(self.members.call(method, headers, asked).await?.map(Body::new))
    }

    /// Of a lease's keys clients see those of the namespace.
    async fn time_to_live(
        &self,
        method: &'static Method,
        headers: http::HeaderMap,
        message: Bytes,
    ) -> Result<Response<Body>, Status> {
        let asked = CallBody::Message(frame::framed(&message));
        let answer = self.members.call(method, headers, asked).await?;
        if self.kv.namespace.is_none() {
            return Ok(answer.map(Body::new));
        }
        match frame::read(answer, usize::MAX).await? {
            frame::Read::Message(framed) => {
                let message = frame::message(framed, usize::MAX)?;
                let answer = rpc::LeaseTimeToLiveResponse::decode(message);
                let mut answer = answer.map_err(|error| Status::internal(error.to_string()))?;
                let keys = answer.keys.iter().filter_map(|key| self.kv.namespace.outside(key));
                answer.keys = keys.collect();
                Ok(frame::answer(&answer))
            }
            frame::Read::Long(answer, _) | frame::Read::Error(answer) => Ok(answer.map(Body::new)),
        }
    }
}
