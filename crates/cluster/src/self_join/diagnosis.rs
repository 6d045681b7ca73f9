//! Tells a lost quorum from a cluster that is only out of reach. `--force-new-cluster` can lose
//! writes, so it is advised only on the strength of responses, never of a timeout.

use super::evidence::share_url;
use super::{EmptyMember, SeedState, WaitReason};
use crate::members::Member;
use rusd_base::error::Error;

impl EmptyMember {
    /// The reason why no contact gave a linearizable member list after this round of probes.
    /// `errors` has the error of each call.
    pub fn diagnose(&self, round: &[SeedState], errors: &[String]) -> WaitReason {
        let round = self.verified(round);
        let reasons = round.iter().filter_map(|state| match state {
            SeedState::InCluster(_, members) => Some(self.diagnose_by(members, &round, errors)),
            _ => None,
        });
        // Any of the member lists may be out of date, so the most harmless advice wins.
        let risk = |reason: &WaitReason| match reason {
            WaitReason::NoQuorum(_) => 3,
            WaitReason::AddedAsVoter => 2,
            WaitReason::VotersSilent(_) => 1,
            _ => 0,
        };
        reasons.min_by_key(risk).unwrap_or_else(|| WaitReason::Unreachable(errors.join("; ")))
    }

    fn diagnose_by(
        &self,
        members: &[Member],
        round: &[SeedState],
        errors: &[String],
    ) -> WaitReason {
        let voters = Vec::from_iter(members.iter().filter(|member| !member.is_learner));
        let (mut with_data, mut empty, mut silent) = (0, Vec::new(), Vec::new());
        for voter in &voters {
            let mut seeds = self.other_seeds().zip(round);
            match seeds.find(|((_, urls), _)| share_url(urls, &voter.peer_urls)) {
                Some((_, SeedState::InCluster(..))) => with_data += 1,
                Some(((name, _), SeedState::Empty(report))) if report.name == *name => {
                    empty.push(name.clone());
                }
                Some(((name, _), _)) => silent.push(name.clone()),
                None if self.is_former_entry(voter) => empty.push(self.report.name.clone()),
                None => {}
            }
        }
        let is_quorum = |count: usize| count > voters.len() / 2;
        let is_unstarted = voters.iter().any(|it| self.is_former_entry(it) && !it.is_started());
        let is_blocked = !is_quorum(voters.len() - empty.len() - silent.len());
        let no_leader = errors.iter().find(|error| error.ends_with(Error::NoLeader.text()));
        let no_leader = no_leader.filter(|_| !is_quorum(with_data));
        if is_unstarted && (is_blocked || no_leader.is_some()) {
            WaitReason::AddedAsVoter
        } else if !is_quorum(voters.len() - empty.len()) {
            WaitReason::NoQuorum(format!("voters without data: {}", empty.join(", ")))
        } else if let Some(error) = no_leader {
            WaitReason::NoQuorum(error.clone())
        } else if is_blocked {
            WaitReason::VotersSilent(silent)
        } else {
            WaitReason::Unreachable(errors.join("; "))
        }
    }
}
