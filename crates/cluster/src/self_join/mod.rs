//! The decisions of a member that runs with `--self-join`. docs/decisions/self-join.md says why
//! they are safe.
//!
//! An empty data directory never takes an existing member ID, and silence proves nothing. An
//! [`EmptyMember`] probes the seeds, and then founds a cluster, replaces its former entry by a
//! learner, or waits. Once it has a log, [`JoinPhase::of`] says what remains to be done.

mod diagnosis;
mod evidence;
#[cfg(test)]
mod tests;
mod wait_reason;

pub use evidence::{FoundingFlags, RaftDial, contact_urls};
pub use wait_reason::WaitReason;

use self::evidence::share_url;
use crate::identity;
use crate::members::{Member, Members};
use rusd_base::ids::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The intended members, from `--initial-cluster`: peer URLs by name.
pub type Seeds = BTreeMap<String, Vec<String>>;

/// The response of a member without data to `GET /rusd/empty`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptyReport {
    pub name: String,
    /// A hash of its seeds and its cluster token.
    pub seeds_digest: u64,
    /// Drawn at random by each process.
    pub nonce: u64,
    /// The process has found a cluster at some time, and may be about to get a log.
    pub has_seen_cluster: bool,
}

/// The result of probing another seed's peer port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeedState {
    /// No usable response, and why. The seed may hold the only copy of the data.
    Silent(String),
    Empty(EmptyReport),
    /// It has data. Its member list may be out of date.
    InCluster(ClusterId, Vec<Member>),
}

/// What follows from one round of probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// Found a cluster of one, with new IDs.
    Found,
    /// Get a linearizable member list from one of these, for [`EmptyMember::next_change`].
    Join(ClusterId, Vec<Member>),
    Wait(WaitReason),
}

/// A membership change that a member without data requests for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinChange {
    /// Remove the entry that has this member's peer URLs.
    Remove(MemberId),
    /// Add a learner. Only the response to this very request may give the member its ID.
    AddLearner,
}

/// A process whose data directory is empty.
#[derive(Clone, Debug)]
pub struct EmptyMember {
    seeds: Seeds,
    may_found: bool,
    report: EmptyReport,
    /// The other seeds' nonces, if all were empty in the previous round.
    previous_round: Option<Vec<u64>>,
    /// By the name of the seed, as far as they are known.
    flags: BTreeMap<String, FoundingFlags>,
    dials: Vec<RaftDial>,
}

impl EmptyMember {
    /// The seed called `name`. `may_found` is `--self-join=create`; `nonce` is a random number.
    pub fn new(name: &str, seeds: Seeds, token: &str, may_found: bool, nonce: u64) -> EmptyMember {
        assert!(seeds.contains_key(name), "{name} is not a seed");
        let lines = seeds.iter().map(|(name, urls)| format!("{name}={}\n", urls.join(",")));
        let seeds_digest = identity::member_id(&Vec::from_iter(lines), token).0;
        let name = name.to_owned();
        let report = EmptyReport { name, seeds_digest, nonce, has_seen_cluster: false };
        let (flags, dials) = Default::default();
        EmptyMember { seeds, may_found, report, previous_round: None, flags, dials }
    }

    /// Records the flags of this seed or another. `None` if it has not reported them.
    pub fn set_flags(&mut self, seed: &str, flags: Option<FoundingFlags>) {
        self.flags.remove(seed);
        self.flags.extend(flags.map(|flags| (seed.to_owned(), flags)));
    }

    /// Records the dials that have recently reached this process, in place of earlier ones.
    pub fn set_dials(&mut self, dials: Vec<RaftDial>) {
        self.report.has_seen_cluster |= dials.iter().any(|dial| dial.is_for(self.peer_urls()));
        self.dials = dials;
    }

    /// The response to other seeds' probes. It changes with each round, and with the dials.
    pub fn report(&self) -> &EmptyReport {
        &self.report
    }

    pub fn peer_urls(&self) -> &[String] {
        &self.seeds[&self.report.name]
    }

    /// The seeds to probe, with their peer URLs.
    pub fn other_seeds(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.seeds.iter().filter(|(name, _)| **name != self.report.name)
    }

    /// Whether an entry of the member list has exactly this member's peer URLs.
    pub fn is_former_entry(&self, member: &Member) -> bool {
        BTreeSet::from_iter(&member.peer_urls) == BTreeSet::from_iter(self.peer_urls())
    }

    /// Decides after a round, which has one state for each of [`EmptyMember::other_seeds`].
    /// IMPORTANT: a round must begin after the previous one has ended.
    pub fn after_probes(&mut self, round: &[SeedState]) -> ProbeOutcome {
        let round = &self.verified(round);
        let previous_round = self.previous_round.take();
        if let Some(outcome) = self.find_cluster(round) {
            self.report.has_seen_cluster = true;
            return outcome;
        }
        match self.check_founding(round) {
            // Each process was empty before and after the moment between the two rounds, and no
            // process becomes empty again. So all were empty at once.
            Ok(nonces) if nonces.is_empty() || previous_round.as_ref() == Some(&nonces) => {
                ProbeOutcome::Found
            }
            Ok(nonces) => {
                self.previous_round = Some(nonces);
                ProbeOutcome::Wait(WaitReason::Probing)
            }
            Err(reason) => ProbeOutcome::Wait(reason),
        }
    }

    fn verified(&self, round: &[SeedState]) -> Vec<SeedState> {
        assert_eq!(round.len(), self.seeds.len() - 1);
        let states = self.other_seeds().zip(round);
        states.map(|((_, urls), state)| state.clone().verified(urls)).collect()
    }

    /// `None` if no seed reports a cluster.
    fn find_cluster(&self, round: &[SeedState]) -> Option<ProbeOutcome> {
        let (mut clusters, mut contacts) = (Vec::new(), BTreeMap::new());
        for ((name, _), state) in self.other_seeds().zip(round) {
            let SeedState::InCluster(cluster, members) = state else { continue };
            clusters.push((name.clone(), *cluster));
            let is_contact = |it: &&Member| it.is_started() && !it.is_learner;
            let others = members.iter().filter(is_contact).filter(|it| !self.is_former_entry(it));
            // Seeds may disagree on a member's client URLs, and either may be right.
            contacts.extend(others.map(|it| ((it.id, &it.client_urls), it.clone())));
        }
        let (_, cluster) = *clusters.first()?;
        Some(match clusters.iter().all(|(_, other)| *other == cluster) {
            true => ProbeOutcome::Join(cluster, contacts.into_values().collect()),
            false => ProbeOutcome::Wait(WaitReason::ClustersDiffer(clusters)),
        })
    }

    /// Returns the other seeds' nonces, if this round allows this member to found a cluster.
    fn check_founding(&self, round: &[SeedState]) -> Result<Vec<u64>, WaitReason> {
        let (mut reports, mut silent) = (Vec::new(), Vec::new());
        for ((name, _), state) in self.other_seeds().zip(round) {
            match state {
                SeedState::Empty(report) => reports.push((name, report)),
                SeedState::Silent(error) => silent.push((name.clone(), error.clone())),
                SeedState::InCluster(..) => unreachable!("no seed reports a cluster"),
            }
        }
        if !silent.is_empty() {
            return Err(WaitReason::SeedsSilent(silent));
        }
        // Anybody can dial, so a caller is a reason to wait, but is never sent the credentials.
        let is_seed = |urls| self.other_seeds().any(|(_, seed)| share_url(seed, urls));
        if let Some(dial) = self.dials.iter().find(|dial| !is_seed(&dial.caller_urls)) {
            return Err(WaitReason::ClusterOutsideSeeds(dial.clone()));
        }
        for (name, report) in reports.iter().chain([&(&self.report.name, &self.report)]) {
            if report.name != **name || report.seeds_digest != self.report.seeds_digest {
                return Err(WaitReason::SeedsDiffer(name.to_string()));
            }
            if report.has_seen_cluster {
                return Err(WaitReason::ClusterLost(name.to_string()));
            }
        }
        let founder = self.seeds.keys().next().expect("this member is a seed");
        for (seed, flags) in &self.flags {
            if let Some(flag) = self.flags.get(founder).and_then(|it| flags.missing_at(*it)) {
                let (founder, seed) = (founder.clone(), seed.clone());
                return Err(WaitReason::FounderLacksFlag { founder, seed, flag });
            }
        }
        if *founder != self.report.name || !self.may_found {
            return Err(WaitReason::NoCluster(founder.clone()));
        }
        Ok(reports.iter().map(|(_, report)| report.nonce).collect())
    }

    /// Decides on a linearizable member list. The removal comes first: it commits without this
    /// member's vote, which proves that the remaining voters hold every acknowledged write.
    pub fn next_change(&self, members: &[Member]) -> Result<JoinChange, WaitReason> {
        let conflicts = |other: &&Member| {
            let shares_url = share_url(&other.peer_urls, self.peer_urls());
            (shares_url || other.name == self.report.name) && !self.is_former_entry(other)
        };
        if let Some(other) = members.iter().find(conflicts) {
            return Err(WaitReason::Conflict(other.clone()));
        }
        match members.iter().find(|member| self.is_former_entry(member)) {
            // A unit file that was copied with another member's URLs must not evict that member.
            Some(other) if other.is_started() && other.name != self.report.name => {
                Err(WaitReason::Conflict(other.clone()))
            }
            Some(former) => Ok(JoinChange::Remove(MemberId(former.id))),
            None => Ok(JoinChange::AddLearner),
        }
    }

    /// Checks that this process is no copy of a member that lives elsewhere, before it makes
    /// `change` or, with `None`, founds a cluster. `states` has one for each of its own peer URLs.
    pub fn check_own_urls(
        &self,
        states: &[SeedState],
        change: Option<JoinChange>,
    ) -> Result<(), WaitReason> {
        assert_eq!(states.len(), self.peer_urls().len());
        let mut silent = Vec::new();
        for (url, state) in self.peer_urls().iter().zip(states) {
            match state.clone().verified(self.peer_urls()) {
                SeedState::Empty(report) if report.nonce == self.report.nonce => {}
                SeedState::Silent(error) => silent.push((url.clone(), error)),
                _ => return Err(WaitReason::UrlInUse(url.clone())),
            }
        }
        // The original may only be restarting. Behind NAT a process may be unable to reach itself,
        // but it then gets the dials for its former entry.
        let Some(JoinChange::Remove(former)) = change else { return Ok(()) };
        if silent.len() == states.len() && !self.dials.iter().any(|dial| dial.to == former) {
            return Err(WaitReason::UrlUnconfirmed(silent));
        }
        Ok(())
    }
}

/// Whether a new member holds all that was written before it joined, by the members that it has
/// applied. A founder does from the start.
pub fn has_caught_up(own: MemberId, members: &Members) -> bool {
    members.get(own).is_some_and(|own| own.is_started() || !own.is_learner)
}

/// How far a new member is that has a log, but serves no clients yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinPhase {
    /// It has not applied the entry that publishes its name. That entry is newer than the member,
    /// so it proves more than the leader's test for nine tenths of the log.
    CatchingUp,
    /// It is a learner that has caught up, and requests its promotion.
    Promoting,
    /// It votes, but the voters are no majority of the seeds. If it acknowledged a write now, the
    /// loss of a minority of the volumes would leave all seeds empty, to found a second cluster.
    AwaitingVoters,
}

impl JoinPhase {
    /// The phase by the members that `own` has applied. `None` once it may serve clients.
    pub fn of(own: MemberId, members: &Members, seed_count: usize) -> Option<JoinPhase> {
        let voters = members.iter().filter(|member| !member.is_learner).count();
        match members.get(own).filter(|own| own.is_started()) {
            None => Some(JoinPhase::CatchingUp),
            Some(own) if own.is_learner => Some(JoinPhase::Promoting),
            Some(_) => (voters <= seed_count / 2).then_some(JoinPhase::AwaitingVoters),
        }
    }

    /// One sentence for an operator.
    pub fn description(self) -> &'static str {
        match self {
            JoinPhase::CatchingUp => {
                "the new member is catching up, which needs a leader that can reach its peer URLs"
            }
            JoinPhase::Promoting => {
                "the new member is a learner and requests its promotion; its log shows any error"
            }
            JoinPhase::AwaitingVoters => {
                "the new member serves once a majority of --initial-cluster votes: start the \
                 others, or see in their logs why they wait"
            }
        }
    }
}
