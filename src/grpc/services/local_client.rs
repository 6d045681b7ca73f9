//! The caller of a lock or an election, in whose name other services are asked: etcd's services of
//! this kind go through a client inside the process. What those services check, credentials
//! included, they check for it.

use super::{kv, lease};
use crate::actors::handle::request_timeout;
use crate::actors::handle::watch::{Notice, Watching};
use crate::grpc::activity::current_call;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::credentials;
use bytes::Bytes;
use prost::Message as _;
use rpc::compare::{CompareResult, CompareTarget, TargetUnion};
use rpc::kv_server::Kv as _;
use rpc::lease_server::Lease as _;
use rpc::range_request::{SortOrder, SortTarget};
use rpc::request_op::Request as Op;
use rpc::response_op::Response as OpResponse;
use rusd_base::error::Error;
use rusd_cluster::lifecycle::{Availability, Lifecycle, State};
use rusd_mvcc::{Listed, RangeDelivery, Reader, watch::Spec};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::mvccpb::KeyValue;
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::{Code, Request, Status};

/// TTL in seconds of the lease of a caller that names none (etcd v3.5.17
/// `client/v3/concurrency/session.go` defaultSessionTTL).
const SESSION_TTL: i64 = 60;

pub(super) struct Caller {
    pub(super) context: Arc<GrpcContext>,
    client: kv::Client,
}

/// Says when the caller of [`outliving`] has gone.
pub(super) struct Gone(oneshot::Receiver<()>);

impl Gone {
    /// Resolves then.
    pub(super) async fn wait(&mut self) {
        // Nothing is ever sent: the other end is only dropped.
        if !self.already() {
            let _ = (&mut self.0).await;
        }
    }

    pub(super) fn already(&mut self) -> bool {
        !matches!(self.0.try_recv(), Err(oneshot::error::TryRecvError::Empty))
    }
}

/// The status of a call whose client has gone.
pub(super) fn cancelled() -> Status {
    Status::cancelled("context canceled")
}

/// Runs work that has to tidy up after itself when its caller goes away in the middle.
pub(super) async fn outliving<T, F>(work: impl FnOnce(Gone) -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>> + Send + 'static,
    T: Send + 'static,
{
    let (_here, gone) = oneshot::channel();
    let task = tokio::spawn(current_call::inherit(work(Gone(gone))));
    task.await.map_err(|error| Status::internal(error.to_string()))?
}

/// The error as it comes out of etcd's client inside the process: the texts are those of the
/// services, but the errors are no gRPC statuses any more.
fn through_client(status: Status) -> Status {
    // As in etcd, Observe hides its errors from the client. The audit log needs a denial.
    current_call::record(|record| record.step_failed(&status));
    match status.code() {
        Code::Cancelled | Code::DeadlineExceeded | Code::Unknown | Code::Internal => status,
        _ => Status::unknown(status.message()),
    }
}

/// Whether a Lock or Campaign whose key is written has to wait for the member. That includes a
/// stalled one that is also gone: an etcd whose disk hangs notices no other fault.
fn delays(lifecycle: Lifecycle) -> bool {
    lifecycle.availability() == Availability::Slow || lifecycle.is(State::DiskStalled)
}

impl Caller {
    /// The caller of `request`, and its message.
    pub(super) fn of<T>(context: &Arc<GrpcContext>, request: Request<T>) -> (Caller, T) {
        let client = kv::Client { credentials: credentials::of(&request), ..Default::default() };
        (Caller { context: context.clone(), client }, request.into_inner())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(self.client.credentials.clone());
        request
    }

    /// The lease of the caller's session: `lease`, or a new one for 0.
    pub(super) async fn session(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = self.request(rpc::LeaseGrantRequest { ttl: SESSION_TTL, id: 0 });
        let granted = lease::Service(self.context.clone()).lease_grant(request).await;
        Ok(granted.map_err(through_client)?.into_inner().id)
    }

    /// Holds a new Lock or Campaign while the member's disk is behind the others', and fails after
    /// the request timeout. They would commit its key at once, and it would stay if the call then
    /// failed. etcd sends no proposal during an fsync (v3.5.17 `etcdserver/raft.go` start).
    pub(super) async fn await_disk(&self) -> Result<(), Status> {
        let GrpcContext { node, options, .. } = &*self.context;
        let limit = request_timeout(options.election_timeout);
        let waited = tokio::time::timeout(limit, node.state().wait_until_keeping_up()).await;
        waited.map_err(|_| through_client(Error::Timeout.into()))
    }

    /// Runs an idempotent step of a Lock or Campaign, and repeats it once after each stall or
    /// leader change that has failed it. The caller's key is in the queue meanwhile, so the call
    /// must last for as long as its client waits. Not for the write of that key: a client that is
    /// never told of its failure keeps its session, and so a lock that it does not know of.
    pub(super) async fn through_stalls<T, F>(&self, step: impl Fn() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let lifecycle = &self.context.node.state().lifecycle;
        loop {
            match step().await {
                Err(_) if delays(lifecycle.get()) => {}
                Err(status) if status.message() == Error::LeaderChanged.text() => {}
                result => return result,
            }
            lifecycle.wait_for(|now| !delays(now)).await;
        }
    }

    /// Runs `wait` until the caller or the member goes away. It then deletes the caller's key at
    /// once or never, since a retry at another member may soon hold that key. A key that stays ends
    /// with its lease, as after a crash of etcd.
    ///
    /// The outer error is such an interruption, and the inner result that of `wait`.
    pub(super) async fn wait_in_queue<T>(
        &self,
        (key, create_revision): (&[u8], i64),
        gone: &mut Gone,
        wait: impl Future<Output = Result<T, Status>>,
    ) -> Result<Result<T, Status>, Status> {
        let lifecycle = &self.context.node.state().lifecycle;
        let ends_call = |now: Lifecycle| now.availability() == Availability::Gone && !delays(now);
        let shutdown_guard = tokio::select! {
            biased;
            () = gone.wait() => None,
            () = lifecycle.wait_for(ends_call) => return Err(Error::Unhealthy.into()),
            result = wait => return Ok(result),
            guard = lifecycle.stopping() => Some(guard),
        };
        let _ = self.release(key, create_revision).await;
        drop(shutdown_guard);
        // At a shutdown the call ends with its connection.
        gone.wait().await;
        Err(cancelled())
    }

    /// Runs `success` if `key` was created at `create_revision` (0: does not exist), else
    /// `failure`.
    pub(super) async fn txn_if_created(
        &self,
        key: &[u8],
        create_revision: i64,
        success: Vec<Op>,
        failure: Vec<Op>,
    ) -> Result<rpc::TxnResponse, Status> {
        let compare = rpc::Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Create as i32,
            key: Bytes::copy_from_slice(key),
            target_union: Some(TargetUnion::CreateRevision(create_revision)),
            ..Default::default()
        };
        let ops =
            |ops: Vec<Op>| ops.into_iter().map(|op| rpc::RequestOp { request: Some(op) }).collect();
        let (success, failure) = (ops(success), ops(failure));
        let txn = rpc::TxnRequest { compare: vec![compare], success, failure };
        let result = kv::Service(self.context.clone()).execute_txn(&self.client, txn).await;
        Ok(result.map_err(through_client)?.0)
    }

    /// Reads linearizably: the header, and the first row if there is one.
    pub(super) async fn first(
        &self,
        range: rpc::RangeRequest,
    ) -> Result<(rpc::ResponseHeader, Option<KeyValue>), Status> {
        let kv = kv::Service(self.context.clone());
        let read = |reader: &Reader, range: &_| reader.range(range).map(Listed::Whole);
        let result = kv.read_range(&self.client, range, RangeDelivery::Buffered, read).await;
        let (Listed::Whole(response), _) = result.map_err(through_client)? else {
            unreachable!("it was read as a whole");
        };
        Ok((response.header.unwrap_or_default(), first_row(&response)?))
    }

    pub(super) async fn delete(&self, key: Bytes) -> Result<Option<rpc::ResponseHeader>, Status> {
        let request = self.request(rpc::DeleteRangeRequest { key, ..Default::default() });
        let response = kv::Service(self.context.clone()).delete_range(request).await;
        Ok(response.map_err(through_client)?.into_inner().header)
    }

    /// Deletes a key unless it is another one than that created at `create_revision`.
    pub(super) async fn release(
        &self,
        key: &[u8],
        create_revision: i64,
    ) -> Result<Option<rpc::ResponseHeader>, Status> {
        let delete =
            rpc::DeleteRangeRequest { key: Bytes::copy_from_slice(key), ..Default::default() };
        let ops = vec![Op::RequestDeleteRange(delete)];
        Ok(self.txn_if_created(key, create_revision, ops, Vec::new()).await?.header)
    }

    /// Opens a watch from `revision` on. The span was read by this caller a moment ago, so that it
    /// may watch it.
    pub(super) fn watch(&self, key: &[u8], range_end: &[u8], revision: i64) -> Watching {
        let watching = self.open_watch();
        watching.create(0, revision, Spec::new(key, range_end, false, false));
        watching
    }

    fn open_watch(&self) -> Watching {
        let watching = self.context.node.watch();
        current_call::record(|record| watching.set_client(record.client()));
        watching
    }

    /// Whether the caller may still read a key: permissions change while it observes.
    pub(super) async fn may_read(&self, key: &Bytes) -> bool {
        if self.context.enabled_auth().is_none() {
            return true;
        }
        let key = key.clone();
        let range =
            rpc::RangeRequest { key, serializable: true, count_only: true, ..Default::default() };
        self.first(range).await.is_ok()
    }

    /// Returns when no key below `prefix` is left that was created at or before `max`. It waits for
    /// the newest of them, so that one deletion wakes one waiter.
    pub(super) async fn wait_deletes(&self, prefix: &[u8], max: i64) -> Result<(), Status> {
        loop {
            let range = rpc::RangeRequest {
                max_create_revision: max,
                ..by_creation(prefix, SortOrder::Descend)
            };
            let (header, Some(last)) = self.first(range).await? else {
                return Ok(());
            };
            self.wait_delete(&last.key, header.revision).await?;
        }
    }

    async fn wait_delete(&self, key: &[u8], revision: i64) -> Result<(), Status> {
        let mut watching = self.open_watch();
        watching.create(0, revision, Spec::new(key, &[], true, false));
        loop {
            match watching.next().await {
                // After a snapshot from the leader, only another read tells what became of the key.
                Some(Notice::Events(_) | Notice::Compacted { .. }) => return Ok(()),
                Some(_) => {}
                None => return Err(through_client(Status::from(Error::Stopped))),
            }
        }
    }
}

fn first_row(response: &rpc::RangeResponse) -> Result<Option<KeyValue>, Status> {
    let row = response.kvs.first().map(|row| KeyValue::decode(row.clone())).transpose();
    row.map_err(|error| Status::internal(format!("etcdserver: an unreadable row: {error}")))
}

/// The first row of the range that was operation `at` of a transaction.
pub(super) fn row(response: &rpc::TxnResponse, at: usize) -> Result<Option<KeyValue>, Status> {
    match response.responses.get(at).and_then(|op| op.response.as_ref()) {
        Some(OpResponse::ResponseRange(range)) => first_row(range),
        _ => Ok(None),
    }
}

pub(super) fn end_of(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = b'/' + 1;
    }
    end.into()
}

/// The key below a prefix that was created first or last.
pub(super) fn by_creation(prefix: &[u8], order: SortOrder) -> rpc::RangeRequest {
    rpc::RangeRequest {
        key: Bytes::copy_from_slice(prefix),
        range_end: end_of(prefix),
        limit: 1,
        sort_order: order as i32,
        sort_target: SortTarget::Create as i32,
        ..Default::default()
    }
}

/// The keys of `name`: a slash behind it.
pub(super) fn prefix_of(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

/// The key of a lease below a prefix: its id in hexadecimal, signed, as Go writes it.
pub(super) fn key_of(prefix: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_etcds() {
        assert_eq!(prefix_of(b"my"), b"my/");
        assert_eq!(end_of(b"my/"), "my0");
        for (lease, key) in [
            (0x70ac, "my/70ac"),
            (-10, "my/-a"),
            (i64::MAX, "my/7fffffffffffffff"),
            (i64::MIN, "my/-8000000000000000"),
        ] {
            assert_eq!(key_of(b"my/", lease), key);
        }
    }

    #[tokio::test]
    async fn work_goes_on_when_its_caller_goes() {
        let (done, finished) = oneshot::channel();
        let call = outliving(|mut gone| async move {
            assert!(!gone.already());
            gone.wait().await;
            assert!(gone.already());
            let _ = done.send(());
            Ok(())
        });
        let patience = std::time::Duration::from_millis(20);
        assert!(tokio::time::timeout(patience, call).await.is_err());
        finished.await.unwrap();
    }
}
