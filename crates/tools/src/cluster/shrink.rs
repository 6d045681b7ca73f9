//! `rusd cluster shrink`: removes members, one in each step.

use super::{StepOutcome, members};
use futures_util::future::join_all;
use rusd_client::ConnectOptions;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::cluster_client::ClusterClient;
use rusd_pb::etcdserverpb::maintenance_client::MaintenanceClient;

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
        return Ok(StepOutcome::Done(format!("Members: {names}")));
    }
    if !all.iter().any(|member| is_kept(member) && !member.is_learner) {
        let error = format!("none of --keep is a voter; the members are {names}");
        return Ok(StepOutcome::Failure(error));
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
    Ok(StepOutcome::Progress(format!("Removed {name} ({id:x})")))
}
