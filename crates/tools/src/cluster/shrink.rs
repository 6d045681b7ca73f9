//! `rusd cluster shrink`: removes members, one in each step.

use super::{StepOutcome, members};
use futures_util::future::join_all;
use rusd_client::ConnectOptions;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::cluster_client::ClusterClient;
use rusd_pb::etcdserverpb::maintenance_client::MaintenanceClient;
use std::time::Duration;

/// How soon an empty process with `--self-join` adds itself to a single voter. It retries every two
/// seconds.
const REJOIN_TIME: Duration = Duration::from_secs(3);

/// Moves the leadership to a member in `keep`, or else removes one of the others.
pub async fn step(options: &ConnectOptions, keep: &[String]) -> Result<StepOutcome, String> {
    let is_kept = |member: &rpc::Member| keep.contains(&members::name(member));
    let all = match members::list(options, true).await {
        Ok(all) => all,
        // With nobody to remove, a lost quorum must not block the deployment that repairs it.
        Err(error) => {
            let local = members::list(options, false).await.ok();
            local.filter(|all| all.iter().all(is_kept)).ok_or(error)?
        }
    };
    let names = Vec::from_iter(all.iter().map(members::name)).join(", ");
    if all.iter().all(is_kept) {
        check_nobody_returns(options, &all, keep, 0).await?;
        return Ok(StepOutcome::Done(format!("Members: {names}")));
    }
    if !all.iter().any(|member| is_kept(member) && !member.is_learner) {
        let error = format!("none of --keep is a voter; the members are {names}");
        return Ok(StepOutcome::Failure(error));
    }
    if let Some(new) = all.iter().find(|it| !is_kept(it) && members::may_get_name(it, &all, keep)) {
        let missing = members::missing_names(&all, keep).join(" or ");
        return Err(format!("{} has not started, and may be {missing}", members::name(new)));
    }

    let health = join_all(all.iter().map(|member| members::check_health(options, member))).await;
    let (mut kept_healthy, mut kept_problems, mut leaving) = (Vec::new(), Vec::new(), Vec::new());
    for (member, health) in all.iter().zip(health) {
        match health {
            _ if !is_kept(member) => leaving.push((member, health)),
            Ok(voter) => kept_healthy.push((member, voter)),
            Err(_) if member.is_learner => {}
            Err(problem) => kept_problems.push(problem),
        }
    }
    // Unhealthy members go first, so if the last membership has a quorum, each one before it has.
    if kept_healthy.len() <= kept_problems.len() {
        return Err(format!("the kept members would have no quorum: {}", kept_problems.join("; ")));
    }
    check_nobody_returns(options, &all, keep, kept_problems.len()).await?;
    leaving.sort_by_key(|(_, health)| health.is_ok());

    let (successor, voter) = &kept_healthy[0];
    if let Some((_, leader)) = leaving.iter().find(|(member, _)| member.id == voter.leader) {
        let name = members::name(successor);
        let request = rpc::MoveLeaderRequest { target_id: successor.id };
        let call = async |channel, it| MaintenanceClient::new(channel).move_leader(it).await;
        let response = leader.as_ref()?.client.unary(options.command_timeout, request, call).await;
        response.map_err(|error| format!("cannot move the leadership to {name}: {error}"))?;
        return Ok(StepOutcome::Progress(format!("Moved the leadership to {name}")));
    }
    let (name, id) = (members::name(leaving[0].0), leaving[0].0.id);
    let request = rpc::MemberRemoveRequest { id };
    let call = async |channel, request| ClusterClient::new(channel).member_remove(request).await;
    let response = voter.client.unary(options.command_timeout, request, call).await;
    response.map_err(|error| format!("cannot remove {name}: {error}"))?;
    // A surplus process that is no endpoint shows only by joining. The next step must see that.
    if leaving.len() == 1 && kept_healthy.len() == 1 {
        tokio::time::sleep(REJOIN_TIME).await;
    }
    Ok(StepOutcome::Progress(format!("Removed {name} ({id:x})")))
}

/// Fails if surplus processes without data will add themselves, and the quorum would then need
/// them. A removal lasts only for a member that has data. `unhealthy` counts kept voters.
async fn check_nobody_returns(
    options: &ConnectOptions,
    all: &[rpc::Member],
    keep: &[String],
    unhealthy: usize,
) -> Result<(), String> {
    let (kept, leaving): (Vec<_>, Vec<_>) =
        all.iter().partition(|member| keep.contains(&members::name(member)));
    let is_surplus = |endpoint: &&String| {
        !keep.iter().any(|name| name == members::host_label(endpoint))
            && !all.iter().any(|member| members::has_endpoint(member, endpoint))
    };
    let endpoints = options.endpoints.iter().filter(is_surplus);
    let urls = leaving.iter().filter_map(|member| member.client_ur_ls.first()).chain(endpoints);
    let checks =
        urls.map(async |url| members::is_about_to_join(options, url).await.then_some(&**url));
    let returning = Vec::from_iter(join_all(checks).await.into_iter().flatten());
    let voters = kept.iter().filter(|member| !member.is_learner).count();
    if returning.is_empty() || voters - unhealthy > unhealthy + returning.len() {
        return Ok(());
    }
    let urls = returning.join(", ");
    Err(format!("{urls} is about to join, and the quorum would need it: let it join, or stop it"))
}
