//! One member of the cluster, asked as etcdctl would.
//!
//! One, and not any: its version, its raft index and its snapshot must go with its watch.

use super::format::AuthState;
use super::{Error, Result};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use rpc::auth_client::AuthClient;
use rpc::kv_client::KvClient;
use rpc::lease_client::LeaseClient;
use rpc::maintenance_client::MaintenanceClient;
use rpc::watch_client::WatchClient;
use rusd_base::error::Error as Etcd;
use rusd_client::{Client, Members};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::mvccpb::KeyValue;
use std::time::Duration;
use tonic::{Code, Request, Response, Status, Streaming};

pub use rusd_client::{ConnectOptions as Access, Login};

/// The lowest key; as the end of a range, all keys.
const LOWEST: Bytes = Bytes::from_static(b"\0");
/// Largest watch response that is taken whole: the deletion of a million keys of 250 bytes.
const WATCH_RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// How long a member may be silent in a snapshot: it may first go through its whole store.
pub(super) const SNAPSHOT_SILENCE_MAX: Duration = Duration::from_secs(300);

impl From<Status> for Error {
    fn from(status: Status) -> Error {
        Error::Cluster(status.message().to_owned())
    }
}

/// See the module. Every call fails with [`Error::Cluster`] when its time is over.
pub(super) struct Member<'a> {
    access: &'a Access,
    client: Client,
}

impl<'a> Member<'a> {
    /// Connects and logs in; the member, and what it says of itself.
    pub async fn connect(
        access: &'a Access,
        endpoint: &str,
    ) -> Result<(Member<'a>, rpc::StatusResponse)> {
        let client = Client::connect(access, &[endpoint.to_owned()]).map_err(Error::at("TLS"))?;
        let member = Member { access, client };
        match member.status().await {
            Ok(status) => Ok((member, status)),
            Err(error) => {
                let url = member.client.members().urls().concat();
                Err(Error::Cluster(access.explain(&url, &error.to_string()).await))
            }
        }
    }

    pub async fn status(&self) -> Result<rpc::StatusResponse> {
        let call = async |link, asked| MaintenanceClient::new(link).status(asked).await;
        let limit = self.access.dial_timeout + self.access.command_timeout;
        self.ask(limit, || rpc::StatusRequest {}, call).await
    }

    /// Takes an entry of the Raft log.
    pub async fn auth_state(&self) -> Result<AuthState> {
        let call = async |link, request| AuthClient::new(link).auth_status(request).await;
        let status =
            self.ask(self.access.command_timeout, || rpc::AuthStatusRequest {}, call).await?;
        Ok(AuthState { is_enabled: status.enabled, revision: status.auth_revision })
    }

    /// Whether a call has failed because authentication is on and the recorder has no user.
    pub fn is_locked_out(error: &Error) -> bool {
        matches!(error, Error::Cluster(text) if text == Etcd::UserEmpty.text())
    }

    /// The cluster's newest revision, which this member has reached then.
    pub async fn revision(&self) -> Result<i64> {
        Ok(self.count_at(0).await?.header.unwrap_or_default().revision)
    }

    pub async fn is_compacted(&self, revision: i64) -> Result<bool> {
        match self.count_at(revision).await {
            Err(Error::Cluster(why)) if why == Etcd::Compacted.text() => Ok(true),
            answer => answer.map(|_| false),
        }
    }

    /// The seconds that a lease was granted for; 0 if it has ended.
    pub async fn granted_ttl(&self, id: i64) -> Result<i64> {
        let question = || rpc::LeaseTimeToLiveRequest { id, keys: false };
        let call = async |link, asked| LeaseClient::new(link).lease_time_to_live(asked).await;
        Ok(self.ask(self.access.command_timeout, question, call).await?.granted_ttl)
    }

    /// A linearizable read of one key.
    pub async fn get(&self, key: &Bytes) -> Result<Option<KeyValue>> {
        let request = || rpc::RangeRequest { key: key.clone(), ..Default::default() };
        let call = async |members, request| {
            KvClient::new(members).max_decoding_message_size(usize::MAX).range(request).await
        };
        let row = self.ask(self.access.command_timeout, request, call).await?.kvs.pop();
        row.map(KeyValue::decode).transpose().map_err(|error| Error::Cluster(error.to_string()))
    }

    pub async fn txn(&self, txn: &rpc::TxnRequest) -> Result<rpc::TxnResponse> {
        let call = async |link, asked| KvClient::new(link).txn(asked).await;
        self.ask(self.access.command_timeout, || txn.clone(), call).await
    }

    /// Watches all keys. A response of more than [`WATCH_RESPONSE_BYTES_MAX`] fails the stream with
    /// `OutOfRange`, or with `ResourceExhausted` if the member cannot send it.
    ///
    /// With `fragment` the member splits its responses. That costs etcd time in proportion to the
    /// square of a response's events (v3.7.4 `v3rpc/watch.go` sendFragments): minutes for the
    /// deletion of 100,000 keys.
    pub async fn watch(
        &self,
        start_revision: i64,
        fragment: bool,
    ) -> Result<Streaming<rpc::WatchResponse>> {
        let questions = || {
            let create = rpc::WatchCreateRequest {
                key: LOWEST,
                range_end: LOWEST,
                start_revision,
                fragment,
                ..rpc::WatchCreateRequest::default()
            };
            let request_union = Some(rpc::watch_request::RequestUnion::CreateRequest(create));
            stream::iter([rpc::WatchRequest { request_union }]).chain(stream::pending())
        };
        let call = async |link, asked| {
            WatchClient::new(link)
                .max_decoding_message_size(WATCH_RESPONSE_BYTES_MAX)
                .watch(asked)
                .await
        };
        self.ask(self.access.command_timeout, questions, call).await
    }

    /// Whether a watch has failed for the size of a response.
    pub fn is_too_large(status: &Status) -> bool {
        matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted)
    }

    pub async fn snapshot(&self) -> Result<Streaming<rpc::SnapshotResponse>> {
        let call = async |link, asked| MaintenanceClient::new(link).snapshot(asked).await;
        self.ask(SNAPSHOT_SILENCE_MAX, || rpc::SnapshotRequest {}, call).await
    }

    async fn ask<Q, A>(
        &self,
        limit: Duration,
        request: impl Fn() -> Q,
        call: impl AsyncFn(Members, Request<Q>) -> std::result::Result<Response<A>, Status>,
    ) -> Result<A> {
        match self.client.call(limit, request, call).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.code() == Code::DeadlineExceeded => Err(timed_out(limit)),
            Err(status) => Err(status.into()),
        }
    }

    /// The cheapest linearizable read.
    async fn count_at(&self, revision: i64) -> Result<rpc::RangeResponse> {
        let question =
            || rpc::RangeRequest { key: LOWEST, revision, count_only: true, ..Default::default() };
        let call = async |link, asked| KvClient::new(link).range(asked).await;
        self.ask(self.access.command_timeout, question, call).await
    }
}

/// A member's answer, if it comes in time.
pub(super) async fn within<A>(
    limit: Duration,
    answer: impl Future<Output = std::result::Result<A, Status>>,
) -> Result<A> {
    Ok(tokio::time::timeout(limit, answer).await.map_err(|_| timed_out(limit))??)
}

fn timed_out(limit: Duration) -> Error {
    Error::Cluster(format!("no answer within {limit:?}"))
}

/// Runs work with members on this thread, and does not wait for what it leaves behind.
pub(super) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(Error::at("runtime"))?;
    let done = runtime.block_on(work);
    runtime.shutdown_background();
    done
}
