//! Finds out without credentials which cluster responds at a client URL.

use futures_util::{StreamExt as _, stream};
use rpc::maintenance_client::MaintenanceClient;
use rpc::watch_client::WatchClient;
use rpc::watch_request::RequestUnion;
use rusd_client::{Client, Members};
use rusd_pb::etcdserverpb as rpc;
use std::time::Duration;

/// The error of a call that has waited two seconds for a connection which is still being made.
const CONNECTING: &str = "there is no connection available";
/// Calls that may end so. They outlast two name servers that are down.
const CONNECTING_CALLS_MAX: usize = 8;

/// Waits for the connection, and returns the header of a Status. A member that has no leader
/// responds with that error, where a linearizable call would only time out.
pub async fn status_header(
    members: &Members,
    timeout: Duration,
) -> Result<Option<rpc::ResponseHeader>, String> {
    let anonymous = Client::new(members.clone(), timeout);
    for _ in 0..CONNECTING_CALLS_MAX {
        let status =
            anonymous.unary(timeout, rpc::StatusRequest {}, async |members, mut request| {
                request.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
                MaintenanceClient::new(members).status(request).await
            });
        match status.await {
            Err(error) if error == CONNECTING => {}
            result => return result.map(|status| status.header),
        }
    }
    Err("the name lookup or the connection has timed out".to_owned())
}

/// Returns the header of a watch response. Since etcd 3.5.28 Status needs a user, but the denial of
/// a watch still has a header.
pub async fn watch_header(members: &Members, timeout: Duration) -> Option<rpc::ResponseHeader> {
    let create = rpc::WatchCreateRequest { key: "health".into(), ..Default::default() };
    let request = rpc::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let header = async {
        let requests = stream::iter([request]).chain(stream::pending());
        let response = WatchClient::new(members.clone()).watch(requests).await.ok()?;
        response.into_inner().message().await.ok()??.header
    };
    tokio::time::timeout(timeout, header).await.ok()?
}
