//! One LeaseKeepAlive stream.
//!
//! clientv3 renews all its leases on one stream. A renewal may wait for the leader, or for a write
//! that clears its lease's checkpoint, and the leases behind it must not expire meanwhile. So
//! renewals overlap, and only their responses keep the order of the requests.
//!
//! DEVIATION: etcd handles one renewal of a stream at a time. Here the further ones have low
//! priority, so that they do not crowd out other clients at a follower's connections to the leader.

use super::{RpcStream, next_request};
use crate::actors::handle::auth::{Credentials, Identity};
use crate::grpc::context::GrpcContext;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use rusd_base::error::Error;
use rusd_base::ids::LeaseId;
use rusd_pb::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use rusd_state::apply;
use rusd_state::auth::Caller;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::{Status, Streaming};

/// Renewals of one stream whose responses are not sent yet. Further requests are not read.
const RENEWALS_PER_STREAM_MAX: usize = 256;

/// The responses to `requests`. An unknown lease has TTL 0. The first error ends the stream.
pub(super) fn responses(
    context: Arc<GrpcContext>,
    credentials: Credentials,
    requests: Streaming<LeaseKeepAliveRequest>,
) -> RpcStream<LeaseKeepAliveResponse> {
    let reader = RequestReader { context: context.clone(), credentials, identity: None, requests };
    let normal_priority = Arc::new(Semaphore::new(1));
    let renewals = stream::try_unfold(reader, RequestReader::next).map(move |id| {
        let (context, normal_priority) = (context.clone(), normal_priority.clone());
        async move { run_independently(renew(context, normal_priority, id?)).await }
    });
    Box::pin(renewals.buffered(RENEWALS_PER_STREAM_MAX))
}

/// Runs a renewal, in a task of its own if it has to wait. The stream is not polled while its
/// client reads nothing, and a renewal must not keep a connection to the leader for that long.
async fn run_independently(
    renewal: impl Future<Output = Result<LeaseKeepAliveResponse, Status>> + Send + 'static,
) -> Result<LeaseKeepAliveResponse, Status> {
    let mut renewal = Box::pin(renewal);
    if let Some(response) = renewal.as_mut().now_or_never() {
        return response;
    }
    // The set aborts the task if the stream ends first.
    let mut task = JoinSet::new();
    task.spawn(renewal);
    task.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(Error::Stopped.into()))
}

/// Renews a lease, with low priority unless it gets the stream's one permit.
async fn renew(
    context: Arc<GrpcContext>,
    normal_priority: Arc<Semaphore>,
    id: i64,
) -> Result<LeaseKeepAliveResponse, Status> {
    // Before the renewal, so that a lease which is gone at this revision is not reported alive.
    let header = context.header();
    let renewed = match normal_priority.try_acquire() {
        Ok(_permit) => context.node.lease_renew(id).await,
        Err(_) => context.node.lease_renew_with_low_priority(id).await,
    };
    let ttl = match renewed {
        Err(Error::LeaseNotFound) => 0,
        result => result?,
    };
    Ok(LeaseKeepAliveResponse { header, id, ttl })
}

/// Reads a stream's requests, and checks their permissions.
struct RequestReader {
    context: Arc<GrpcContext>,
    credentials: Credentials,
    /// Looked up once: a stream outlives a token, and clients give up when it ends for that.
    identity: Option<Identity>,
    requests: Streaming<LeaseKeepAliveRequest>,
}

impl RequestReader {
    /// The next lease to renew.
    async fn next(mut self) -> Result<Option<(i64, Self)>, Status> {
        let request = next_request(&mut self.requests, "lease-keepalive").await?;
        let Some(LeaseKeepAliveRequest { id }) = request else { return Ok(None) };
        if self.identity.is_none() {
            self.identity = self.context.permit_user(&self.credentials).await?;
        }
        // Root may renew every lease, other users those whose keys they may all write.
        if let Some((identity, auth)) = self.identity.as_ref().zip(self.context.enabled_auth()) {
            let state = auth.view.state();
            let caller = Caller { name: &identity.name, revision: state.revision() };
            apply::permit_lease(&state, &auth.leases, &caller, LeaseId(id))?;
        }
        Ok(Some((id, self)))
    }
}
