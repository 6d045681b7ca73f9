//! Chooses the members that the liveness phase heals.

use super::World;
use crate::member::Process;
use rusd_raft::driver::Change;
use std::collections::BTreeSet;

/// The voters of one membership.
type Voters = Vec<u64>;

fn is_majority(voters: &Voters, is_healthy: impl Fn(&u64) -> bool) -> bool {
    voters.iter().filter(|id| is_healthy(id)).count() > voters.len() / 2
}

/// The membership that a member has applied, and each that the rest of its log would make.
fn memberships(process: &Process) -> Vec<Voters> {
    let mut members = process.members().clone();
    let mut all = vec![members.conf_state().voters];
    for entry in process.ports.log().iter().filter(|entry| entry.index > process.applied()) {
        if let Some(Change::V1(change)) = Change::of(entry)
            && members.apply(&change).is_ok()
        {
            all.push(members.conf_state().voters);
        }
    }
    // One that has just joined knows no voter yet.
    all.retain(|voters| !voters.is_empty());
    all
}

impl World {
    /// Whether a member has all that it has acknowledged, in its log and in its store, and has
    /// finished joining.
    fn is_intact(&self, id: u64) -> bool {
        self.nodes.get(&id).is_some_and(|node| {
            let lost = node.process.as_ref().map_or(node.kept.lost_entry, |it| it.ports.lost_entry);
            !node.gone && !node.is_joining && !node.kept.damaged && lost.is_none()
        })
    }

    /// A smallest quorum of the committed membership and of every pending one, among the intact
    /// members. Half of the time the leader is the first to be left out.
    ///
    /// A member that has not applied a committed change still needs a majority of the membership
    /// before it, so that counts as pending too.
    pub(super) fn choose_quorum(&mut self) -> Option<Vec<u64>> {
        let mut quorum = Vec::from_iter(self.ids().into_iter().filter(|id| self.is_intact(*id)));
        let committed = self.checks.members.newest().1.voters;
        if !is_majority(&committed, |id| quorum.contains(id)) {
            return None;
        }
        let mut candidates = quorum.clone();
        candidates.sort_by_cached_key(|_| self.chance.below(u64::MAX));
        if let Some(leader) = self.leader().filter(|_| self.chance.one_in(2)) {
            candidates.insert(0, leader);
        }
        for candidate in candidates {
            let rest = Vec::from_iter(quorum.iter().copied().filter(|id| *id != candidate));
            let pending = quorum.iter().filter_map(|id| self.process(*id)).flat_map(memberships);
            let mut all = pending.chain([committed.clone()]);
            if all.all(|voters| is_majority(&voters, |id| rest.contains(id))) {
                quorum = rest;
            }
        }
        Some(quorum)
    }

    /// Whether the healthy members are still a majority, and include a voter of `quorum`: a learner
    /// answers no probe. Changes that were in no log yet may have ended that.
    pub(super) fn is_still_quorum(&self, quorum: &[u64], broken: &BTreeSet<u64>) -> bool {
        let is_healthy = |id: &u64| !broken.contains(id) && self.is_intact(*id);
        let members = quorum.iter().filter(|id| self.checks.members.is_one(**id));
        let applied =
            members.filter_map(|id| self.process(*id)).map(|it| it.members().conf_state());
        let committed = self.checks.members.newest().1;
        let has_voter = quorum.iter().any(|id| committed.voters.contains(id));
        let mut all = applied.chain([committed]).map(|it| it.voters);
        has_voter && all.all(|voters| voters.is_empty() || is_majority(&voters, is_healthy))
    }
}
