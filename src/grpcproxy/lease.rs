//! Joined keep-alives: a lease that many clients keep alive is renewed once for all of them (etcd
//! v3.5.17 `server/proxy/grpcproxy/lease.go`).

use super::metadata::Caller;
use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::{self, BoxStream, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _};
use http::Request;
use parking_lot::Mutex;
use rpc::lease_client::LeaseClient;
use rusd_client::members::Members;
use rusd_pb::codec::Codec;
use rusd_pb::etcdserverpb as rpc;
use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::server::{Grpc, StreamingService};
use tonic::{Code, Response, Status, Streaming};

/// How long a renewal serves others who ask for the same: etcd looks for leases that have ended as
/// often, so that none ends before its time.
const RENEWAL_SERVES: Duration = Duration::from_millis(500);
/// Renewals on their way for one client's stream.
const RENEWALS_MAX: usize = 64;
/// Members asked for one renewal while they cannot be reached, have no leader or are silent.
const ATTEMPTS: usize = 3;

type Renewed = Result<rpc::LeaseKeepAliveResponse, Status>;
/// A lease, and whether its client wants an error when there is no leader.
type RenewalKey = (i64, bool);

/// Those on their way, and those just made.
pub(super) struct Renewals {
    members: Members,
    made: Mutex<HashMap<RenewalKey, Shared<BoxFuture<'static, Renewed>>>>,
}

impl Renewals {
    pub fn new(members: Members) -> Arc<Renewals> {
        Arc::new(Renewals { members, made: Mutex::default() })
    }

    fn renew(self: &Arc<Self>, caller: &Caller, lease: i64) -> Shared<BoxFuture<'static, Renewed>> {
        let asked = (lease, caller.needs_leader());
        let mut made = self.made.lock();
        if let Some(renewal) = made.get(&asked) {
            return renewal.clone();
        }
        let renewal = ask(self.members.clone(), caller.clone(), lease).boxed().shared();
        made.insert(asked, renewal.clone());
        let (this, done) = (self.clone(), renewal.clone());
        // Whoever asked first may go away.
        tokio::spawn(async move {
            // From the start of the renewal: later ones must not wait for one that hangs.
            tokio::select! {
                Err(_) = done => {}
                () = tokio::time::sleep(RENEWAL_SERVES) => {}
            }
            this.made.lock().remove(&asked);
        });
        renewal
    }

    /// Answers a client's stream.
    pub async fn serve<B>(self: &Arc<Self>, request: Request<B>) -> http::Response<Body>
    where
        B: http_body::Body<Error: Into<StdError> + Send> + Send + 'static,
    {
        let codec: Codec<rpc::LeaseKeepAliveResponse, rpc::LeaseKeepAliveRequest> =
            Codec::default();
        Grpc::new(codec).streaming(Service(self.clone()), request).await
    }
}

/// Renews a lease. The next member is asked when one is unavailable, and also when those asked are
/// silent for [`RENEWAL_SERVES`]: a renewal can be repeated, and one that is late costs a session.
async fn ask(members: Members, caller: Caller, id: i64) -> Renewed {
    let mut attempts = members.rotation().take(ATTEMPTS).map(|it| ask_member(it, &caller, id));
    let mut pending = FuturesUnordered::from_iter(attempts.next());
    let mut last = Status::unavailable("there is no connection available");
    loop {
        match tokio::time::timeout(RENEWAL_SERVES, pending.next()).await {
            Ok(Some(Err(status))) if status.code() == Code::Unavailable => last = status,
            Ok(Some(renewed)) => return renewed,
            Ok(None) => return Err(last),
            // A slow member is not helped by a second request.
            Err(_) if pending.len() >= members.endpoints().len() => continue,
            Err(_) => {}
        }
        pending.extend(attempts.next());
    }
}

async fn ask_member(member: Members, caller: &Caller, id: i64) -> Renewed {
    let requests = caller.asks(stream::once(ready(rpc::LeaseKeepAliveRequest { id })));
    let mut responses = LeaseClient::new(member).lease_keep_alive(requests).await?.into_inner();
    responses.message().await?.ok_or_else(|| Status::unavailable("the member has ended the stream"))
}

struct Service(Arc<Renewals>);

impl StreamingService<rpc::LeaseKeepAliveRequest> for Service {
    type Response = rpc::LeaseKeepAliveResponse;
    type ResponseStream = BoxStream<'static, Renewed>;
    type Future = std::future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(
        &mut self,
        request: tonic::Request<Streaming<rpc::LeaseKeepAliveRequest>>,
    ) -> Self::Future {
        let caller = Caller::of(request.metadata().as_ref());
        let renewals = self.0.clone();
        let renewed = request.into_inner().map(move |asked| match asked {
            Ok(asked) => renewals.renew(&caller, asked.id).boxed(),
            Err(status) => ready(Err(status)).boxed(),
        });
        ready(Ok(Response::new(renewed.buffered(RENEWALS_MAX).boxed())))
    }
}
