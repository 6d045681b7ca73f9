//! An operator's mistakes around `--self-join`: stale names, copied configurations, outdated seeds,
//! and flags that only one host has. A misconfigured process must change nothing, so it makes its
//! decision on the world as it is, and ends.

use super::World;
use super::self_join::{HOST_ADDRESSES, Host, url};
use crate::invariants::Check;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::members::Member;
use rusd_cluster::self_join::{EmptyMember, FoundingFlags, ProbeOutcome, RaftDial, SeedState};

pub(super) const CLUSTER: ClusterId = ClusterId(1);
const FOREIGN_CLUSTER: ClusterId = ClusterId(2);
/// One in this many probes goes to a stale address.
const PROBES_PER_STALE_NAME: u64 = 10;

impl World {
    /// Now and then, the response of another cluster's member in place of a seed's.
    pub(super) fn stale_name(&mut self) -> Option<SeedState> {
        if self.safe || !self.plan.spares_quorum || !self.chance.one_in(PROBES_PER_STALE_NAME) {
            return None;
        }
        self.count("stale name");
        let member = Member { id: 1, name: url(0), peer_urls: vec![url(0)], ..Member::default() };
        Some(SeedState::InCluster(FOREIGN_CLUSTER, vec![member]))
    }

    /// The dials of the members that list an empty host and can reach it.
    pub(super) fn dials_to(&self, host: u64) -> Vec<RaftDial> {
        let dial = |(from, caller): (&u64, &Host)| {
            let Host::Member(id) = *caller else { return None };
            let connects = self.is_awake(id) && self.net.connects(id, HOST_ADDRESSES + host);
            let members = self.process(id).filter(|_| connects)?.members();
            let to = MemberId(members.iter().find(|it| it.peer_urls == [url(host)])?.id);
            let authority = url(host).replace("http://", "");
            Some(RaftDial { cluster: CLUSTER, to, authority, caller_urls: vec![url(*from)] })
        };
        self.hosts.iter().filter_map(dial).collect()
    }

    /// A process whose seeds are from before the cluster grew founds nothing while it is dialled.
    pub(super) fn check_outdated_seeds(&mut self, host: u64) -> Check {
        let dials = self.dials_to(host);
        if dials.is_empty() {
            return Ok(());
        }
        self.count("outdated seeds");
        let mut own =
            EmptyMember::new(&url(host), [(url(host), vec![url(host)])].into(), "", true, 0);
        own.set_dials(dials);
        match own.after_probes(&[]) {
            ProbeOutcome::Found => self.check_second_founding(),
            _ => Ok(()),
        }
    }

    /// A round that leads to a founding does not if only the last host has a snapshot.
    pub(super) fn check_misplaced_snapshot(&self, host: u64, round: &[SeedState]) -> Check {
        let Host::Empty(own) = &self.hosts[&host] else { return Ok(()) };
        let mut own = own.clone();
        for seed in self.hosts.keys() {
            let has_snapshot = *seed == self.plan.founders;
            own.set_flags(&url(*seed), Some(FoundingFlags { has_snapshot, has_password: false }));
        }
        match own.after_probes(round) {
            ProbeOutcome::Found => Err("self-join: a founding ignores a snapshot".to_owned()),
            _ => Ok(()),
        }
    }

    /// A copy of a host, which gets this member list, does not remove the original, up or down.
    pub(super) fn check_copies(&mut self, listed: &[Member]) -> Check {
        self.count("copied host");
        for (host, original) in &self.hosts {
            let Host::Member(id) = original else { continue };
            if !listed.iter().any(|member| member.id == *id) {
                continue;
            }
            let copy = self.new_empty_member(*host, 0);
            let Ok(change) = copy.next_change(listed) else { continue };
            let state = self.respond_to_probe(*host).map(|(_, state)| state);
            let state = state.unwrap_or(SeedState::Silent(String::new()));
            let is_allowed = copy.check_own_urls(&[state], Some(change)).is_ok();
            ensure!(!is_allowed, "self-join: a copy of host {host} removes {id}");
        }
        Ok(())
    }
}
