//! The proxies as members: what they register, and the list that clients get instead of the
//! cluster's own (etcd v3.5.17 `server/proxy/grpcproxy/cluster.go`, `register.go`).

use super::namespace::Namespace;
use bytes::Bytes;
use futures_util::stream;
use prost::Message as _;
use rpc::kv_client::KvClient;
use rpc::lease_client::LeaseClient;
use rusd_client::members::Members;
use rusd_pb::{etcdserverpb as rpc, mvccpb};
use serde::{Deserialize, Serialize};
use std::future::ready;
use std::time::Duration;
use tonic::Status;

/// Pause before a proxy registers again (etcd: registerRetryRate).
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Renewals of a registration in its time to live, as etcd's clients do it.
const RENEWALS_PER_TTL: u64 = 3;

/// What clients are told of the proxies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registration {
    /// `--advertise-client-url`; empty shows clients the members themselves.
    pub advertised: String,
    /// `--resolver-prefix`; empty for a proxy that is alone.
    pub prefix: String,
    /// `--resolver-ttl` in seconds.
    pub ttl: i64,
}

/// A proxy in the store, in the form of etcd's `client/v3/naming/endpoints`.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    #[serde(default)]
    op: u8,
    #[serde(default)]
    addr: String,
    #[serde(default)]
    metadata: serde_json::Value,
}

/// What an endpoint says about its proxy, as a text of its own.
#[derive(Deserialize, Serialize)]
struct About {
    #[serde(default)]
    name: String,
}

pub(super) struct Proxies {
    pub members: Members,
    pub namespace: Namespace,
    pub registration: Registration,
}

fn hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim_end().to_owned()
}

impl Proxies {
    /// The list of members for a client; `None` if it is to come from the members.
    pub async fn list(&self) -> Option<rpc::MemberListResponse> {
        let advertised = &self.registration.advertised;
        if advertised.is_empty() {
            return None;
        }
        let mut members = match self.registration.prefix.is_empty() {
            true => Vec::new(),
            false => self.registered().await.unwrap_or_default(),
        };
        if members.is_empty() {
            members.push(member(hostname(), advertised.clone()));
        }
        Some(rpc::MemberListResponse { header: None, members })
    }

    async fn registered(&self) -> Result<Vec<rpc::Member>, Status> {
        let prefix = format!("{}/", self.registration.prefix);
        // The slash has a next one.
        let end = format!("{}0", self.registration.prefix);
        let (mut key, mut range_end) = (Bytes::from(prefix), Bytes::from(end));
        self.namespace.enter(&mut key, &mut range_end);
        let question =
            rpc::RangeRequest { key, range_end, serializable: true, ..Default::default() };
        let rows = KvClient::new(self.members.clone()).range(question).await?.into_inner().kvs;
        let proxy = |row: Bytes| {
            let row = mvccpb::KeyValue::decode(row).ok()?;
            let endpoint: Endpoint = serde_json::from_slice(&row.value).ok()?;
            let about: About = serde_json::from_str(endpoint.metadata.as_str()?).ok()?;
            Some(member(about.name, endpoint.addr))
        };
        Ok(rows.into_iter().filter_map(proxy).collect())
    }

    /// Keeps this proxy registered, for ever.
    pub async fn register(&self) {
        loop {
            let why = match self.register_once().await {
                Ok(lease) => {
                    let Registration { advertised, ttl, .. } = &self.registration;
                    tracing::info!(
                        addr = advertised,
                        "lease-ttl" = ttl,
                        "registered session with lease"
                    );
                    self.keep(lease).await;
                    "session expired; possible network partition or server restart".to_owned()
                }
                Err(status) => format!("failed to create a session: {}", status.message()),
            };
            tracing::warn!(error = why, "creating a new session to rejoin");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn register_once(&self) -> Result<i64, Status> {
        let Registration { advertised, prefix, ttl } = &self.registration;
        let grant = rpc::LeaseGrantRequest { ttl: *ttl, id: 0 };
        let mut client = LeaseClient::new(self.members.clone());
        let lease = client.lease_grant(grant).await?.into_inner().id;
        let json = |error: serde_json::Error| Status::internal(error.to_string());
        let about = serde_json::to_string(&About { name: hostname() }).map_err(json)?;
        let endpoint = Endpoint { op: 0, addr: advertised.clone(), metadata: about.into() };
        let mut key = Bytes::from(format!("{prefix}/{advertised}"));
        self.namespace.enter(&mut key, &mut Bytes::new());
        let value = serde_json::to_vec(&endpoint).map_err(json)?.into();
        let put = rpc::PutRequest { key, value, lease, ..Default::default() };
        KvClient::new(self.members.clone()).put(put).await?;
        Ok(lease)
    }

    /// Returns when the lease has ended.
    async fn keep(&self, id: i64) {
        let ttl = Duration::from_secs(u64::try_from(self.registration.ttl).unwrap_or_default());
        let period = ttl / u32::try_from(RENEWALS_PER_TTL).unwrap_or(1);
        let mut failures = 0;
        // As many in a row take longer than the lease lives.
        while failures <= RENEWALS_PER_TTL {
            tokio::time::sleep(period).await;
            let question = stream::once(ready(rpc::LeaseKeepAliveRequest { id }));
            let mut client = LeaseClient::new(self.members.clone());
            let renewed =
                async { client.lease_keep_alive(question).await?.into_inner().message().await };
            match tokio::time::timeout(ttl, renewed).await {
                Ok(Ok(Some(renewed))) if renewed.ttl > 0 => failures = 0,
                Ok(Ok(Some(_))) => return,
                _ => failures += 1,
            }
        }
    }
}

fn member(name: String, url: String) -> rpc::Member {
    rpc::Member { name, client_ur_ls: vec![url], ..Default::default() }
}
