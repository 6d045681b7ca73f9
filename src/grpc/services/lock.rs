//! The Lock service: a key for each who wants the lock, the oldest one holds it (etcd v3.5.17
//! `server/etcdserver/api/v3lock`, `client/v3/concurrency/mutex.go`).

use super::RpcResult;
use super::local_client::{
    Caller, Gone, by_creation, cancelled, key_of, outliving, prefix_of, row,
};
use crate::grpc::context::GrpcContext;
use bytes::Bytes;
use rpc::range_request::SortOrder;
use rpc::request_op::Request as Op;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::v3lockpb as lockpb;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The caller's key went away, usually with its lease, while it waited.
const SESSION_EXPIRED: &str = "mutex: session is expired";

/// Lock over the other services.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl lockpb::lock_server::Lock for Service {
    async fn lock(&self, request: Request<lockpb::LockRequest>) -> RpcResult<lockpb::LockResponse> {
        let (caller, request) = Caller::of(&self.0, request);
        outliving(|gone| lock(caller, request, gone)).await.map(Response::new)
    }

    async fn unlock(
        &self,
        request: Request<lockpb::UnlockRequest>,
    ) -> RpcResult<lockpb::UnlockResponse> {
        let (caller, request) = Caller::of(&self.0, request);
        let header = caller.delete(request.key).await?;
        Ok(Response::new(lockpb::UnlockResponse { header }))
    }
}

/// Queues the caller's key, and waits until it is the oldest. If the caller goes away while the key
/// is being written, or that write times out, the key stays, as in etcd: by the time that it could
/// be deleted, a retry may hold it. Only a lease that this call has granted is known to nobody
/// else.
async fn lock(
    caller: Caller,
    request: lockpb::LockRequest,
    mut gone: Gone,
) -> Result<lockpb::LockResponse, Status> {
    caller.await_disk().await?;
    let lease = caller.session(request.lease).await?;
    let prefix = prefix_of(&request.name);
    let key = key_of(&prefix, lease);
    let place = tokio::select! {
        biased;
        () = gone.wait(), if request.lease != 0 => return Err(cancelled()),
        place = enter(&caller, &prefix, &key, lease) => place?,
    };
    if place.first && (request.lease != 0 || !gone.already()) {
        return Ok(lockpb::LockResponse { header: Some(place.header), key });
    }
    let wait = caller.through_stalls(|| turn(&caller, &prefix, &key, place.created));
    let header = caller.wait_in_queue((&key, place.created), &mut gone, wait).await?;
    if header.is_err() {
        // If this fails too, the key ends with its lease.
        let _ = caller.release(&key, place.created).await;
    }
    Ok(lockpb::LockResponse { header: Some(header?), key })
}

/// A place among those who want the lock.
struct Turn {
    header: rpc::ResponseHeader,
    /// Revision that created its key.
    created: i64,
    /// Nobody is before it.
    first: bool,
}

/// A session that has the lock or waits for it already goes on with its key.
async fn enter(caller: &Caller, prefix: &[u8], key: &Bytes, lease: i64) -> Result<Turn, Status> {
    let put = rpc::PutRequest { key: key.clone(), lease, ..Default::default() };
    let own = rpc::RangeRequest { key: key.clone(), ..Default::default() };
    let owner = || Op::RequestRange(by_creation(prefix, SortOrder::Ascend));
    let (enter, find) = (vec![Op::RequestPut(put), owner()], vec![Op::RequestRange(own), owner()]);
    let response = caller.txn_if_created(key, 0, enter, find).await?;
    let new = response.succeeded;
    let header = response.header.unwrap_or_default();
    let own = if new { None } else { row(&response, 0)? };
    let created = own.map_or(header.revision, |own| own.create_revision);
    let first = row(&response, 1)?.is_none_or(|owner| owner.create_revision == created);
    Ok(Turn { header, created, first })
}

/// Waits for all who were there before, and makes sure that the own key still is.
async fn turn(
    caller: &Caller,
    prefix: &[u8],
    key: &Bytes,
    created: i64,
) -> Result<rpc::ResponseHeader, Status> {
    caller.wait_deletes(prefix, created - 1).await?;
    let own = rpc::RangeRequest { key: key.clone(), ..Default::default() };
    match caller.first(own).await? {
        (header, Some(_)) => Ok(header),
        (_, None) => Err(Status::unknown(SESSION_EXPIRED)),
    }
}
