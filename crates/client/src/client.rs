//! Calls with a timeout, in the name of a user.

use crate::{ConnectOptions, Login, Members};
use arc_swap::ArcSwapOption;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use rpc::auth_client::AuthClient;
use rpc::cluster_client::ClusterClient;
use rpc::kv_client::KvClient;
use rpc::maintenance_client::MaintenanceClient;
use rpc::watch_client::WatchClient;
use rpc::watch_request::RequestUnion;
use rusd_base::error::Error;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::mvccpb::KeyValue;
use rusd_pb::rusdpb::learner_client::LearnerClient;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Response, Status};

/// Errors after which a new login helps. The member has not executed such a call.
const STALE_TOKEN: [Error; 3] = [Error::InvalidAuthToken, Error::AuthOldRevision, Error::UserEmpty];

/// A key and its value, as trimmed text.
#[derive(Clone, Debug)]
pub struct Stored {
    pub key: String,
    pub value: String,
    /// The key's create revision.
    pub created: i64,
}

/// A client of a cluster. It logs in at the first call, and again when its token has expired. The
/// errors of its typed methods are the messages of gRPC statuses.
pub struct Client {
    members: Members,
    login: Option<Login>,
    /// Where it logs in.
    login_members: Members,
    login_timeout: Duration,
    timeout: Duration,
    /// Empty before the first login. Holds `None` if the cluster has authentication disabled.
    token: ArcSwapOption<Option<AsciiMetadataValue>>,
}

impl Client {
    /// A client without a user. `timeout` applies to each call.
    pub fn new(members: Members, timeout: Duration) -> Client {
        let (login_members, token) = (members.clone(), None.into());
        Client { members, login: None, login_members, login_timeout: timeout, timeout, token }
    }

    /// Starts to connect to `endpoints`, which replace those of `options`. Needs a tokio runtime.
    /// Fails only if the TLS files cannot be used.
    pub fn connect(options: &ConnectOptions, endpoints: &[String]) -> io::Result<Client> {
        Ok(Client {
            login: options.login.clone(),
            login_timeout: options.dial_timeout + options.command_timeout,
            ..Client::new(Members::new(endpoints, options.dialer()?), options.command_timeout)
        })
    }

    /// Makes later calls in the name of a user. `timeout` applies to the login.
    pub fn log_in_as(&mut self, name: &str, password: &str, timeout: Duration) {
        self.login = Some(Login { name: name.to_owned(), password: password.to_owned() });
        self.login_timeout = timeout;
        self.token.store(None);
    }

    /// Has it get its tokens from `voters`, since a learner accepts no login.
    pub fn with_login_at(self, voters: Members) -> Client {
        Client { login_members: voters, ..self }
    }

    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Returns the key, or all keys with this prefix, and the store's revision.
    pub async fn get(&self, key: &str, is_prefix: bool) -> Result<(Vec<Stored>, i64), String> {
        let range_end = if is_prefix { prefix_end(key.as_bytes()) } else { Vec::new() }.into();
        let key = key.to_owned().into();
        let request = rpc::RangeRequest { key, range_end, ..rpc::RangeRequest::default() };
        let range = async |members, request| KvClient::new(members).range(request).await;
        let response = self.unary(self.timeout, request, range).await?;
        let stored = response.kvs.into_iter().map(|row| {
            let kv = KeyValue::decode(row).map_err(|error| error.to_string())?;
            let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
            Ok(Stored { key: text(&kv.key), value: text(&kv.value), created: kv.create_revision })
        });
        let revision = response.header.map_or(0, |header| header.revision);
        Ok((stored.collect::<Result<_, String>>()?, revision))
    }

    pub async fn put(&self, key: &str, value: &str) -> Result<(), String> {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let request = rpc::PutRequest { key, value, ..rpc::PutRequest::default() };
        let put = async |members, request| KvClient::new(members).put(request).await;
        self.unary(self.timeout, request, put).await.map(drop)
    }

    /// Waits until a key with this prefix has changed after `revision`, or `timeout` has passed.
    pub async fn changed(
        &self,
        prefix: &str,
        revision: i64,
        timeout: Duration,
    ) -> Result<(), String> {
        let requests = || {
            let create = rpc::WatchCreateRequest {
                key: prefix.to_owned().into(),
                range_end: prefix_end(prefix.as_bytes()).into(),
                start_revision: revision + 1,
                ..rpc::WatchCreateRequest::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            stream::iter([rpc::WatchRequest { request_union }]).chain(stream::pending())
        };
        let watch = async |members, requests| {
            let mut responses = WatchClient::new(members).watch(requests).await?.into_inner();
            while let Some(response) = responses.message().await? {
                if response.canceled {
                    return Err(Status::unknown(response.cancel_reason));
                }
                if !response.events.is_empty() {
                    break;
                }
            }
            Ok(())
        };
        match self.call(timeout, requests, watch).await {
            Err(status) if status.message() == Error::DeadlineExceeded.text() => Ok(()),
            result => result.map_err(message),
        }
    }

    /// Tries without a login first, because a learner accepts none.
    pub async fn status(&self) -> Result<rpc::StatusResponse, String> {
        let status = async |members, request| MaintenanceClient::new(members).status(request).await;
        let anonymous = status(self.members.clone(), Request::new(rpc::StatusRequest {}));
        match within(self.timeout, anonymous).await {
            Ok(response) => Ok(response.into_inner()),
            Err(error) if self.login.is_none() => Err(message(error)),
            Err(_) => self.unary(self.timeout, rpc::StatusRequest {}, status).await,
        }
    }

    /// The members as the called member knows them. Works without a leader.
    pub async fn member_list(&self) -> Result<rpc::MemberListResponse, String> {
        let list = async |members, request| ClusterClient::new(members).member_list(request).await;
        self.unary(self.timeout, rpc::MemberListRequest { linearizable: false }, list).await
    }

    /// Has a `timeout` of its own, because the member reads its whole store.
    pub async fn hash_kv(
        &self,
        revision: i64,
        timeout: Duration,
    ) -> Result<rpc::HashKvResponse, String> {
        let hash = async |members, request| MaintenanceClient::new(members).hash_kv(request).await;
        self.unary(timeout, rpc::HashKvRequest { revision }, hash).await
    }

    /// [`Client::hash_kv`] at a learner. Only rusd serves that.
    pub async fn learner_hash_kv(
        &self,
        revision: i64,
        timeout: Duration,
    ) -> Result<rpc::HashKvResponse, String> {
        let hash = async |members, request| LearnerClient::new(members).hash_kv(request).await;
        match self.call(timeout, || rpc::HashKvRequest { revision }, hash).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => {
                Err("etcd and older releases of rusd hash no store as learners".to_owned())
            }
            Err(status) => Err(message(status)),
        }
    }

    /// Makes a call with one request and one response. See [`Client::call`].
    pub async fn unary<Q: Clone, R>(
        &self,
        timeout: Duration,
        request: Q,
        rpc: impl AsyncFn(Members, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, String> {
        self.call(timeout, || request.clone(), rpc).await.map(Response::into_inner).map_err(message)
    }

    /// Makes any call with the user's token, and once more after a new login if the member
    /// rejects that. Each attempt fails with `DeadlineExceeded` after `timeout`.
    pub async fn call<Q, R>(
        &self,
        timeout: Duration,
        request: impl Fn() -> Q,
        rpc: impl AsyncFn(Members, Request<Q>) -> Result<R, Status>,
    ) -> Result<R, Status> {
        let attempt = async || {
            let mut request = Request::new(request());
            if let Some(token) = self.token().await? {
                request.metadata_mut().insert("token", token);
            }
            within(timeout, rpc(self.members.clone(), request)).await
        };
        // The text of a cancelled watch has etcd's error at its end.
        let is_stale =
            |status: &Status| STALE_TOKEN.iter().any(|it| status.message().ends_with(it.text()));
        match attempt().await {
            Err(status) if self.login.is_some() && is_stale(&status) => {
                self.token.store(None);
                attempt().await
            }
            result => result,
        }
    }

    async fn token(&self) -> Result<Option<AsciiMetadataValue>, Status> {
        let Some(Login { name, password }) = self.login.clone() else { return Ok(None) };
        if let Some(token) = self.token.load_full() {
            return Ok(token.as_ref().clone());
        }
        let mut auth = AuthClient::new(self.login_members.clone());
        let login = auth.authenticate(rpc::AuthenticateRequest { name, password });
        let token = match within(self.login_timeout, login).await {
            Ok(response) => {
                let token = response.into_inner().token.parse();
                Some(token.map_err(|_| Status::internal("the token is not ASCII text"))?)
            }
            Err(status) if status.message() == Error::AuthNotEnabled.text() => None,
            Err(status) => return Err(status),
        };
        self.token.store(Some(Arc::new(token.clone())));
        Ok(token)
    }
}

fn message(status: Status) -> String {
    status.message().to_owned()
}

async fn within<R>(
    timeout: Duration,
    response: impl Future<Output = Result<R, Status>>,
) -> Result<R, Status> {
    let late = |_| Status::from(Error::DeadlineExceeded);
    tokio::time::timeout(timeout, response).await.map_err(late)?
}

/// The `range_end` that selects all keys with this prefix.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn prefix_end_carries_over_and_is_open_for_the_highest_keys() {
        assert_eq!(super::prefix_end(b"/a/"), b"/a0");
        assert_eq!(super::prefix_end(b"a\xff"), b"b");
        assert_eq!(super::prefix_end(b"\xff"), b"\0");
        assert_eq!(super::prefix_end(b""), b"\0");
    }
}
