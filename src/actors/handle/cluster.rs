//! Changes of the cluster's members: what is refused at once, what goes to raft, and who is asked
//! when this member cannot know (etcd v3.5.17 `etcdserver/server.go` AddMember to configure).

use super::LeaderClient;
use crate::actors::node_state::NodeState;
use rusd_base::error::{Error, Result};
use rusd_base::ids::MemberId;
use rusd_cluster::identity;
use rusd_cluster::members::{self, Member, Members, Rejected};
use rusd_cluster::reconfig::{self, CONNECTED_FOR, Reach};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::ConfChange;
use rusd_rafthttp::Transport;
use rusd_state::apply::Reply;
use std::time::Duration;

/// What of the leader's log a learner must have to become a voter, as a fraction (etcd v3.5.17
/// readyPercent).
const READY: (u128, u128) = (9, 10);

/// Whether a learner whose log matches up to `theirs` may vote when the leader's goes to `own`.
fn is_ready(theirs: u64, own: u64) -> bool {
    u128::from(theirs) * READY.1 >= u128::from(own) * READY.0
}

/// Why a promotion failed, as etcd's server words it inside: in `/members/promote` and in a metric.
pub fn promotion_failure(error: Error) -> &'static str {
    match error {
        Error::MemberNotFound => "membership: ID not found",
        Error::MemberNotLearner => "membership: can only promote a learner member",
        Error::LearnerNotReady | Error::MemberNotEnoughStarted | Error::Timeout => error.text(),
        _ => "other",
    }
}

/// Changes the members of the cluster, and its leader.
#[derive(Clone)]
pub struct ClusterAdmin {
    pub leader: LeaderClient,
    pub transport: Transport,
    /// `--strict-reconfig-check`.
    pub strict_reconfig: bool,
    /// `--max-learners`.
    pub max_learners: usize,
}

/// Changes go through the log, each under the request timeout. The answers hold all members after
/// the change, in ascending id order. While a change is under way the next one waits.
impl ClusterAdmin {
    fn state(&self) -> &NodeState {
        self.leader.raft.state()
    }

    fn reach(&self, id: MemberId) -> Reach {
        if self.state().disk.status().is_down(id) {
            return Reach::Down;
        }
        if id == self.state().member_id {
            return Reach::Connected;
        }
        match self.transport.active_since(id) {
            None => Reach::Down,
            Some(since)
                if self.leader.raft.clock().now().saturating_duration_since(since)
                    > CONNECTED_FOR =>
            {
                Reach::Connected
            }
            Some(_) => Reach::New,
        }
    }

    /// With `--strict-reconfig-check`, refuses what `rule` refuses.
    fn check(&self, what: &str, rule: impl FnOnce(&Members) -> Result<()>) -> Result<()> {
        if !self.strict_reconfig {
            return Ok(());
        }
        let checked = rule(&self.state().store.members());
        if let Err(error) = checked {
            tracing::warn!(
                "local-member-id" = %self.state().member_id,
                ?error,
                "rejecting {what} request; not enough healthy members"
            );
        }
        checked
    }

    /// Has raft take a change, and waits until it has.
    async fn configure(&self, change: ConfChange) -> Result<Vec<rpc::Member>> {
        let (kind, node) = (change.change_type, MemberId(change.node_id));
        let reply = self.leader.raft.change_members(change).await?;
        tracing::info!(
            "local-member-id" = %self.state().member_id,
            "raft-conf-change" = members::change_name(kind),
            "raft-conf-change-node-id" = %node,
            "applied a configuration change through raft"
        );
        match reply {
            Reply::Members(members) => Ok(members),
            other => {
                tracing::error!(?other, "a change of members was answered with something else");
                Err(Error::Stopped)
            }
        }
    }

    /// Adds a member with these peer URLs; it, and all. Its id follows from URLs and time.
    pub async fn add_member(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<(rpc::Member, Vec<rpc::Member>)> {
        self.check("member add", |members| {
            reconfig::may_add(members, is_learner, |id| self.reach(id))
        })?;
        let id = identity::later_member_id(&peer_urls, self.leader.raft.clock().unix().as_secs()).0;
        let member = Member { id, peer_urls, is_learner, ..Member::default() };
        let change = members::add_change(&member);
        if self.exceeds_max_learners(&change) {
            // This member's view may be stale; a rejection must not be.
            self.leader.raft.linearizable_read().await?;
            if self.exceeds_max_learners(&change) {
                return Err(Error::TooManyLearners);
            }
        }
        Ok((member.to_wire(), self.configure(change).await?))
    }

    /// Whether apply would reject the change here for `--max-learners`. Such a change is kept out
    /// of the log, where a member with a higher limit would accept it.
    fn exceeds_max_learners(&self, change: &ConfChange) -> bool {
        let mut members = Members::clone(&self.state().store.members());
        members.apply_within(change, self.max_learners) == Err(Rejected::TooManyLearners)
    }

    /// Removes a member for ever.
    pub async fn remove_member(&self, id: MemberId) -> Result<Vec<rpc::Member>> {
        self.check("member remove", |members| {
            reconfig::may_remove(members, id, |id| self.reach(id))
        })?;
        self.configure(members::remove_change(id)).await
    }

    /// Replaces a member's peer URLs.
    pub async fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> Result<Vec<rpc::Member>> {
        // Apply takes from the change whether it is a learner.
        let is_learner =
            self.state().store.members().get(id).is_some_and(|member| member.is_learner);
        let member = Member { id: id.0, peer_urls, is_learner, ..Member::default() };
        self.configure(members::update_change(&member)).await
    }

    /// As the leader. `NotLeader` if this member is not, since only the leader knows how far the
    /// learner is.
    async fn promote_here(&self, id: MemberId) -> Result<Vec<rpc::Member>> {
        let (theirs, own) = self.leader.raft.progress(id)?.await.unwrap_or(Err(Error::Stopped))?;
        if !is_ready(theirs, own) || self.state().disk.status().is_down(id) {
            return Err(Error::LearnerNotReady);
        }
        self.check("member promote", reconfig::may_promote)?;
        self.configure(members::promote_change(id)).await
    }

    /// Makes a learner a voter; followers forward to the leader, with the token of the caller, whom
    /// an etcd that leads asks for. `LearnerNotReady` while the learner's log is shorter than nine
    /// tenths of the leader's.
    pub async fn promote_member(
        &self,
        id: MemberId,
        token: Option<Box<str>>,
    ) -> Result<Vec<rpc::Member>> {
        let promoted = self.promote_here(id).await;
        match &promoted {
            Err(Error::NotLeader) => return self.promote_at_the_leader(id, token).await,
            Ok(_) => metrics().learner_promote_successes.inc(),
            Err(error) => {
                let reason = promotion_failure(*error);
                metrics().learner_promote_failures.with_label_values(&[reason]).inc();
            }
        }
        promoted
    }

    async fn promote_at_the_leader(
        &self,
        id: MemberId,
        token: Option<Box<str>>,
    ) -> Result<Vec<rpc::Member>> {
        let attempt = || async {
            let promoted =
                self.leader.pool.promote(&self.leader.urls()?, id, token.as_deref()).await;
            Some(promoted).filter(|promoted| !matches!(promoted, Err(Error::Timeout)))
        };
        self.leader.retry(attempt).await
    }
}

/// Leadership transfers.
impl ClusterAdmin {
    /// Hands leadership to another voter and waits until it leads (etcd v3.5.17 `server.go`
    /// MoveLeader, which waits as long as its caller does; this gives up after a request timeout).
    pub async fn move_leader(&self, to: MemberId) -> Result<()> {
        if !self.state().raft.status().is_leader {
            return Err(Error::NotLeader);
        }
        let members = self.state().store.members();
        if members.get(to).is_none_or(|member| member.is_learner) {
            return Err(Error::BadLeaderTransferee);
        }
        self.transfer_within(to, self.leader.raft.request_timeout()).await
    }

    async fn transfer_within(&self, to: MemberId, timeout: Duration) -> Result<()> {
        let local = self.state().member_id;
        let begun = self.leader.raft.clock().now();
        tracing::info!(
            "local-member-id" = %local,
            "current-leader-member-id" = %local,
            "transferee-member-id" = %to,
            "leadership transfer starting"
        );
        self.leader.raft.transfer_leadership(to)?;
        while self.state().raft.status().leader != to {
            if self.leader.raft.clock().now().saturating_duration_since(begun) >= timeout {
                return Err(Error::TimeoutLeaderTransfer);
            }
            tokio::time::sleep(self.leader.raft.timing().tick_interval).await;
        }
        tracing::info!(
            "local-member-id" = %local,
            "old-leader-member-id" = %local,
            "new-leader-member-id" = %to,
            took = ?self.leader.raft.clock().now().saturating_duration_since(begun),
            "leadership transfer finished"
        );
        Ok(())
    }

    /// A leader that stops hands over to the voter that has been reachable for longest, so that the
    /// others need no election (etcd v3.5.17 `server.go` TransferLeadership). It waits no longer
    /// than one election, after which raft gives up: a stop may take two in all.
    pub async fn transfer_before_stop(&self) {
        let local = self.state().member_id;
        let standing = self.state().raft.status();
        if !standing.is_leader {
            tracing::info!(
                "local-member-id" = %local,
                "current-leader-member-id" = %standing.leader,
                "skipped leadership transfer; local server is not leader"
            );
            return;
        }
        let voters = self.state().store.members().conf_state().voters;
        if voters.len() < 2 {
            tracing::info!(
                "local-member-id" = %local,
                "current-leader-member-id" = %standing.leader,
                "skipped leadership transfer for single voting member cluster"
            );
            return;
        }
        let disk = self.state().disk.status();
        let others =
            voters.into_iter().map(MemberId).filter(|id| *id != local && !disk.is_down(*id));
        let reachable = others.filter_map(|id| Some((self.transport.active_since(id)?, id)));
        let outcome = match reachable.min() {
            Some((_, to)) => {
                self.transfer_within(to, self.leader.raft.timing().election_timeout).await
            }
            None => Err(Error::Unhealthy),
        };
        if let Err(error) = outcome {
            tracing::warn!("local-member-id" = %local, ?error, "leadership transfer failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_is_ready_at_nine_tenths() {
        assert!(is_ready(90, 100) && !is_ready(89, 100));
        assert!(is_ready(0, 0) && is_ready(9, 10) && !is_ready(8, 9));
        assert!(!is_ready(u64::MAX / 2, u64::MAX) && is_ready(u64::MAX, u64::MAX));
    }
}
