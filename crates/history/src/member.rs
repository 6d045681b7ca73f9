//! One member of the cluster, asked as etcdctl would.
//!
//! One, and not any: its version, its raft index and its snapshot must go with its watch.

use super::format::AuthState;
use super::{Error, Result};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, LocalBoxStream};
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

/// The size that a page of keys aims at, and the largest that is accepted. etcd counts all
/// remaining keys for each page, so many small pages would cost it more than a few large ones.
const PAGE_BYTES: usize = 16 << 20;
const PAGE_BYTES_MAX: usize = 256 << 20;
/// Keys in the first page, and the largest factor between the limits of two pages.
const FIRST_PAGE_KEYS: i64 = 64;
const PAGE_GROWTH: i64 = 8;
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

impl From<Status> for Error {
    fn from(status: Status) -> Error {
        Error::Cluster(status.message().to_owned())
    }
}

/// What a watch delivers.
pub(super) enum WatchMessage {
    Response(rpc::WatchResponse),
    /// The next response needs a new watch, with fragments.
    TooLarge,
}

pub(super) type WatchStream = LocalBoxStream<'static, Result<WatchMessage>>;
pub(super) type SnapshotStream = LocalBoxStream<'static, Result<rpc::SnapshotResponse>>;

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

    /// The first member that responds and has a leader, and the ID of its cluster.
    pub async fn connect_to_any(access: &'a Access) -> Result<(Member<'a>, u64)> {
        let mut failures = Vec::new();
        for endpoint in &access.endpoints {
            match Member::connect(access, endpoint).await {
                Ok((member, status)) if status.leader != 0 && !status.is_learner => {
                    return Ok((member, status.header.unwrap_or_default().cluster_id));
                }
                Ok(_) => failures.push(format!("{endpoint}: has no leader, or is a learner")),
                Err(error) => failures.push(format!("{endpoint}: {error}")),
            }
        }
        Err(Error::Cluster(failures.join("; ")))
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

    /// Whether a call has failed because its revision is compacted.
    pub fn is_compaction(error: &Error) -> bool {
        matches!(error, Error::Cluster(text) if text == Etcd::Compacted.text())
    }

    /// The cluster's newest revision, which this member has reached then.
    pub async fn revision(&self) -> Result<i64> {
        Ok(self.count_at(0).await?.header.unwrap_or_default().revision)
    }

    pub async fn is_compacted(&self, revision: i64) -> Result<bool> {
        match self.count_at(revision).await {
            Err(error) if Member::is_compaction(&error) => Ok(true),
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

    /// Reads all keys of a revision in pages, in order. `visit` also gets how many remain.
    pub async fn each_key(
        &self,
        revision: i64,
        mut visit: impl FnMut(KeyValue, u64),
    ) -> Result<()> {
        let (mut key, mut limit) = (LOWEST, FIRST_PAGE_KEYS);
        loop {
            let range_end = LOWEST;
            let page = rpc::RangeRequest { key, range_end, revision, limit, ..Default::default() };
            key = page.key.clone();
            let call = async |members, request| {
                KvClient::new(members)
                    .max_decoding_message_size(PAGE_BYTES_MAX)
                    .range(request)
                    .await
            };
            let page = match self.client.call(PAGE_TIMEOUT, || page.clone(), call).await {
                // The values here are much larger than those before.
                Err(status)
                    if Member::is_too_large(&status)
                        && limit > 1
                        && status.message() != Etcd::Compacted.text() =>
                {
                    limit = (limit / PAGE_GROWTH).max(1);
                    continue;
                }
                page => page?.into_inner(),
            };
            let (count, bytes) = (page.kvs.len(), page.kvs.iter().map(Bytes::len).sum::<usize>());
            for (read, row) in (1..).zip(page.kvs) {
                let kv =
                    KeyValue::decode(row).map_err(|error| Error::Cluster(error.to_string()))?;
                key = kv.key.clone();
                visit(kv, (page.count as u64).saturating_sub(read));
            }
            if !page.more || count == 0 {
                return Ok(());
            }
            key = [&key[..], &LOWEST].concat().into();
            limit = ((PAGE_BYTES * count / bytes.max(1)) as i64).clamp(1, limit * PAGE_GROWTH);
        }
    }

    pub async fn txn(&self, txn: &rpc::TxnRequest) -> Result<rpc::TxnResponse> {
        let call = async |link, asked| KvClient::new(link).txn(asked).await;
        self.ask(self.access.command_timeout, || txn.clone(), call).await
    }

    /// Watches all keys. A response is too large if it exceeds [`WATCH_RESPONSE_BYTES_MAX`], or if
    /// the member cannot send it.
    ///
    /// With `fragment` the member splits its responses. That costs etcd time in proportion to the
    /// square of a response's events (v3.7.4 `v3rpc/watch.go` sendFragments): minutes for the
    /// deletion of 100,000 keys.
    pub async fn watch(&self, start_revision: i64, fragment: bool) -> Result<WatchStream> {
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
        let responses: Streaming<_> =
            self.ask(self.access.command_timeout, questions, call).await?;
        let convert = move |response: std::result::Result<_, Status>| match response {
            Ok(response) => Ok(WatchMessage::Response(response)),
            Err(status) if !fragment && Member::is_too_large(&status) => Ok(WatchMessage::TooLarge),
            Err(status) => Err(status.into()),
        };
        Ok(responses.map(convert).boxed_local())
    }

    /// Whether a call has failed for the size of a response.
    fn is_too_large(status: &Status) -> bool {
        matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted)
    }

    pub async fn snapshot(&self) -> Result<SnapshotStream> {
        let call = async |link, asked| MaintenanceClient::new(link).snapshot(asked).await;
        let chunks = self.ask(SNAPSHOT_SILENCE_MAX, || rpc::SnapshotRequest {}, call).await?;
        Ok(chunks.map(|chunk| Ok(chunk?)).boxed_local())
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

pub(super) fn timed_out(limit: Duration) -> Error {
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
