//! `rusd cluster ready`: waits until a rolling restart can begin.

use super::{StepOutcome, members};
use futures_util::future::join_all;
use rusd_client::ConnectOptions;
use rusd_pb::etcdserverpb as rpc;
use tokio::net::TcpStream;

/// Checks the members with these `names`, or all voters.
pub async fn step(
    options: &ConnectOptions,
    names: Option<&[String]>,
) -> Result<StepOutcome, String> {
    let all = members::list(options, true).await?;
    let is_required = |member: &&rpc::Member| {
        names.map_or(!member.is_learner, |names| names.contains(&members::name(member)))
    };
    let required = Vec::from_iter(all.iter().filter(is_required));
    let present = Vec::from_iter(all.iter().map(members::name));
    if required.is_empty() {
        return Err(format!("none of --members is in the cluster of {}", present.join(", ")));
    }
    let health = join_all(required.iter().map(|it| members::check_health(options, it))).await;
    let problems = Vec::from_iter(health.into_iter().filter_map(Result::err));
    if !problems.is_empty() {
        return Err(problems.join("; "));
    }
    // Two voters lose their quorum in a restart, so a third that is on its way is worth the wait.
    if all.iter().filter(|member| !member.is_learner).count() == 2 {
        for name in names.unwrap_or_default().iter().filter(|name| !present.contains(name)) {
            if is_listening(options, name).await {
                return Err(format!("there are two voters, and {name} runs but has not joined"));
            }
        }
    }
    let healthy = Vec::from_iter(required.into_iter().map(members::name));
    Ok(StepOutcome::Done(format!("Healthy: {}", healthy.join(", "))))
}

/// Whether the endpoint whose host has this name accepts connections.
async fn is_listening(options: &ConnectOptions, name: &str) -> bool {
    let endpoint = options.endpoints.iter().find(|it| members::host_label(it) == name);
    let Some(endpoint) = endpoint else { return false };
    let connect = TcpStream::connect(members::authority(endpoint));
    matches!(tokio::time::timeout(options.dial_timeout, connect).await, Ok(Ok(_)))
}
