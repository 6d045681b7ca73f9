//! `rusd cluster ready`: waits until a rolling restart can begin.

use super::{StepOutcome, members};
use futures_util::future::join_all;
use rusd_client::ConnectOptions;
use rusd_cluster::reconfig::CONNECTED_FOR;
use rusd_pb::etcdserverpb as rpc;
use std::time::Duration;
use tokio::net::TcpStream;

/// How long a member that replaces itself may have no entry: the cluster rejects its addition for
/// [`CONNECTED_FOR`] after another member's start, and it retries every two seconds.
const REPLACEMENT_GAP: Duration = CONNECTED_FOR.saturating_add(Duration::from_secs(3));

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
    check_nobody_joins(options, &all, names).await?;
    let healthy = Vec::from_iter(required.into_iter().map(members::name));
    Ok(StepOutcome::Done(format!("Healthy: {}", healthy.join(", "))))
}

/// Fails while a member is being replaced. It then has no entry at first, and next is a learner
/// without a name, so healthy voters prove nothing.
async fn check_nobody_joins(
    options: &ConnectOptions,
    all: &[rpc::Member],
    names: Option<&[String]>,
) -> Result<(), String> {
    let voters = all.iter().filter(|member| !member.is_learner).count();
    for learner in all.iter().filter(|member| member.is_learner) {
        let is_awaited = match (names, voters) {
            (Some(names), _) => members::may_get_name(learner, all, names),
            // Only a third voter lets the quorum survive a restart.
            (None, ..=2) => voters == 2,
            (None, _) => !members::serves_as_learner(options, learner).await,
        };
        if is_awaited {
            return Err(format!("{} is still a learner", members::name(learner)));
        }
    }
    // One more voter does not help an odd number to survive more failures.
    let missing = members::missing_names(all, names.unwrap_or_default());
    if voters % 2 == 1 || (names.is_some() && missing.is_empty()) {
        return Ok(());
    }
    let is_unlisted =
        |endpoint: &&String| !all.iter().any(|it| members::has_endpoint(it, endpoint));
    for endpoint in options.endpoints.iter().filter(is_unlisted) {
        let name = members::host_label(endpoint);
        let is_third =
            voters == 2 && missing.contains(&name) && is_listening(options, endpoint).await;
        if is_third || members::is_about_to_join(options, endpoint).await {
            return Err(format!("there are {voters} voters, and {name} runs but has not joined"));
        }
    }
    // With no endpoint for a third member, only time tells whether there is one.
    if voters == 2 && options.endpoints.len() <= voters {
        tokio::time::sleep(REPLACEMENT_GAP).await;
        if members::list(options, true).await? != all {
            return Err("the members are changing".to_owned());
        }
    }
    Ok(())
}

async fn is_listening(options: &ConnectOptions, endpoint: &str) -> bool {
    let connect = TcpStream::connect(members::authority(endpoint));
    matches!(tokio::time::timeout(options.dial_timeout, connect).await, Ok(Ok(_)))
}
