//! `--endpoints-auto-sync-interval`: the proxy asks the members now and then who they are (etcd
//! v3.5.17 `client/v3/client.go` autoSync).

use rpc::cluster_client::ClusterClient;
use rusd_client::members::Members;
use rusd_obs::log::Json;
use rusd_pb::etcdserverpb as rpc;
use std::time::Duration;
use tonic::Status;

/// How long the members may take (etcd: the same).
const TIMEOUT: Duration = Duration::from_secs(5);

/// Asks for ever.
pub(super) async fn run(members: Members, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let told = tokio::time::timeout(TIMEOUT, ask(&members)).await;
        let told = told.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
        match told {
            Ok(endpoints) if endpoints.is_empty() || endpoints == members.endpoints() => {}
            Ok(endpoints) => {
                tracing::info!(
                    endpoints = ?Json(endpoints.clone().into()),
                    "the members have other endpoints"
                );
                members.set_endpoints(&endpoints);
            }
            Err(status) => {
                tracing::info!(error = status.message(), "Auto sync endpoints failed.");
            }
        }
    }
}

async fn ask(members: &Members) -> Result<Vec<String>, Status> {
    let question = rpc::MemberListRequest { linearizable: true };
    let answer = ClusterClient::new(members.clone()).member_list(question).await?.into_inner();
    let started = |member: &rpc::Member| !member.name.is_empty() && !member.is_learner;
    let started = answer.members.into_iter().filter(started);
    Ok(started.flat_map(|member| member.client_ur_ls).collect())
}
